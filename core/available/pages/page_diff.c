/* Signatures and diffs of pages. See page_diff.h. */
#include "core/available/pages/page_diff.h"

#include "base/err.h"
#include "base/hash.h"

#define HASH_BYTES 3

/* Where the entries of a page begin, and where the last one ends. */
struct layout {
    uint32_t len;
    size_t at[PAGE_ENTRIES + 1];
};

static void lay_out(struct slice page, struct layout *l)
{
    struct slice rest = page, tag;
    struct page_entry entry;

    l->len = 0;
    l->at[0] = page.len > 0 && slice_take(&rest, 1, &tag);
    while (rest.len > 0 && l->len < PAGE_ENTRIES && page_entry_take(&rest, &entry))
        l->at[++l->len] = page.len - rest.len;
}

static uint64_t hash_entry(struct slice page, const struct layout *l, uint32_t i)
{
    return hash64(page.data + l->at[i], l->at[i + 1] - l->at[i]) >> (64 - 8 * HASH_BYTES);
}

int page_diff_sign(struct slice base, struct buf *out)
{
    uint8_t signature[(size_t)PAGE_ENTRIES * HASH_BYTES + sizeof(uint64_t)] = {0};
    struct layout l;

    lay_out(base, &l);
    for (uint32_t i = 0; i < l.len; i++)
        store_le64(signature + (size_t)i * HASH_BYTES, hash_entry(base, &l, i));
    return buf_append_string(out, slice_of(signature, (size_t)l.len * HASH_BYTES));
}

static bool has_hash(struct slice signature, size_t i, uint64_t hash)
{
    return i < signature.len / HASH_BYTES &&
           load_le(signature.data + i * HASH_BYTES, HASH_BYTES) == hash;
}

static int add_step(struct buf *diff, struct slice literal, uint32_t first, uint32_t count)
{
    int rc = buf_append_string(diff, literal);

    rc = rc != 0 ? rc : buf_append_varint(diff, first);
    return rc != 0 ? rc : buf_append_varint(diff, count);
}

int page_diff_encode(struct slice page, struct slice signature, struct buf *out)
{
    if (signature.len == 0 || signature.len > (size_t)PAGE_ENTRIES * HASH_BYTES)
        return buf_append_string(out, page);
    struct buf diff = {0};
    struct layout l;
    size_t done = 0;
    int rc = buf_append(&diff, "", 1);

    lay_out(page, &l);
    for (uint32_t i = 0, count; rc == 0 && i < l.len; i += count) {
        uint64_t hash = hash_entry(page, &l, i);
        uint32_t first = 0;

        count = 1;
        while (first < signature.len / HASH_BYTES && !has_hash(signature, first, hash))
            first++;
        if (first == signature.len / HASH_BYTES)
            continue;
        while (i + count < l.len &&
               has_hash(signature, first + count, hash_entry(page, &l, i + count)))
            count++;
        rc = add_step(&diff, slice_of(page.data + done, l.at[i] - done), first, count);
        done = l.at[i + count];
    }
    if (rc == 0 && done < page.len)
        rc = add_step(&diff, slice_of(page.data + done, page.len - done), 0, 0);
    if (rc == 0)
        rc = buf_append_string(out, buf_len(&diff) < page.len ? buf_slice(&diff) : page);
    buf_free(&diff);
    return rc;
}

int page_diff_apply(struct slice base, struct slice diff, struct buf *out)
{
    struct slice literal;
    struct layout l;
    uint64_t first, count, copied = 0;
    int rc = 0;

    if (diff.len == 0 || diff.data[0] != 0)
        return buf_append(out, diff.data, diff.len);
    lay_out(base, &l);
    for (slice_skip(&diff, 1); rc == 0 && diff.len > 0; copied += count) {
        if (!varint_take_string(&diff, &literal) || !varint_take(&diff, &first) ||
            !varint_take(&diff, &count) || first > l.len || count > l.len - first ||
            copied > PAGE_ENTRIES)
            return -ERR_CORRUPT;
        rc = buf_append(out, literal.data, literal.len);
        if (rc == 0 && count > 0)
            rc = buf_append(out, base.data + l.at[first], l.at[first + count] - l.at[first]);
    }
    return rc;
}
