/* The rows of packed values. See packed_value.h. */
#include "store/runs/packed_value.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"

enum {
    COMPRESSED = 1,
    HAS_BODY = 2,
    SPILLED = 4,
    HAS_SUMMARY = 8,
    HAS_DICTIONARY = 16,
    ALL_FLAGS = 31
};

#define PAGES_MAX (UINT64_C(1) << 50) /* so that no address overflows */

struct slice packed_value_encode(const struct packed_value *p, uint8_t out[PACKED_ROW_MAX])
{
    ASSERT(p->tail_len <= PACKED_PAGE && p->plain_len <= PACKED_VALUE_MAX);
    ASSERT(p->summary.len <= STORED_SUMMARY_MAX && p->kept.len <= p->tail_len);
    uint8_t *end = out;

    *end++ = (p->is_compressed ? COMPRESSED : 0) | (p->body_len > 0 ? HAS_BODY : 0) |
             (p->is_spilled ? SPILLED : 0) | (p->summary.len > 0 ? HAS_SUMMARY : 0) |
             (p->has_dictionary ? HAS_DICTIONARY : 0);
    if (p->has_dictionary)
        *end++ = p->slot;
    if (p->is_compressed)
        end = varint_store(end, p->plain_len);
    if (packed_value_has_hash(p))
        end = store_le64(end, p->hash);
    if (p->body_len > 0)
        end = varint_store(end, p->body_len);
    if (packed_value_body_pages(p) > 0)
        end = varint_store(end, p->body_page);
    /* The address has a fixed size, so that a value takes the same bytes in every run. */
    if (p->is_spilled)
        end = store_le64(varint_store(end, p->tail_len), p->tail_address);
    if (p->summary.len > 0)
        end = varint_store_string(end, p->summary);
    if (p->kept.len > 0)
        end = mempcpy(end, p->kept.data, p->kept.len);
    return slice_of(out, (size_t)(end - out));
}

static bool take_length(struct slice *rest, size_t *out)
{
    uint64_t len = 0;
    bool found = varint_take(rest, &len);

    *out = len;
    return found && len > 0 && len <= PACKED_VALUE_MAX;
}

static bool take_fields(struct slice *rest, unsigned flags, struct packed_value *p)
{
    if (flags & HAS_DICTIONARY) {
        if (!p->is_compressed || rest->len == 0 || rest->data[0] >= RUNS_DICTIONARIES)
            return false;
        p->has_dictionary = true;
        p->slot = rest->data[0];
        slice_skip(rest, 1);
    }
    if (p->is_compressed && !take_length(rest, &p->plain_len))
        return false;
    if (flags & (HAS_BODY | SPILLED) && !take_le64(rest, &p->hash))
        return false;
    if (flags & HAS_BODY && !take_length(rest, &p->body_len))
        return false;
    if (packed_value_body_pages(p) > 0 && !varint_take(rest, &p->body_page))
        return false;
    if (p->is_spilled && !(take_length(rest, &p->tail_len) && take_le64(rest, &p->tail_address)))
        return false;
    if (flags & HAS_SUMMARY && !(varint_take_string(rest, &p->summary) && p->summary.len > 0))
        return false;
    if (!p->is_spilled)
        p->tail_len = rest->len;
    return p->summary.len <= min_u64(packed_value_stored_len(p), STORED_SUMMARY_MAX);
}

int packed_value_decode(struct slice row, struct packed_value *out)
{
    unsigned flags = row.len > 0 ? row.data[0] : 0;

    *out =
        (struct packed_value){.is_compressed = flags & COMPRESSED, .is_spilled = flags & SPILLED};
    if (flags == 0 || flags > ALL_FLAGS)
        return flags == 0 ? -ERR_CORRUPT : -ERR_VERSION;
    slice_skip(&row, 1);
    if (!take_fields(&row, flags, out) || out->tail_len > PACKED_PAGE || row.len > out->tail_len ||
        out->body_page >= PAGES_MAX || out->tail_address >= PAGES_MAX * PACKED_PAGE)
        return -ERR_CORRUPT;
    size_t stored = packed_value_stored_len(out);

    out->kept = row;
    if (out->is_compressed)
        return stored > STORED_PLAIN_PREFIX && stored < out->plain_len ? 0 : -ERR_CORRUPT;
    out->plain_len = stored;
    return stored <= PACKED_VALUE_MAX ? 0 : -ERR_CORRUPT;
}

uint64_t packed_value_hash(struct slice stored, uint64_t seed)
{
    return hash64(stored.data, stored.len) ^ seed;
}

int packed_value_copy(struct run_source *s, uint64_t address, size_t len, uint8_t *out)
{
    for (uint64_t end = address + len; address < end;) {
        size_t offset = address % PACKED_PAGE, part = min_u64(end - address, PACKED_PAGE - offset);
        const uint8_t *page;
        int err = s->page(s, RUN_VALUE_PAGE + address / PACKED_PAGE, &page);

        if (err != 0)
            return err;
        /* For a length that it knows to be short, gcc replaces memcpy() by a slower instruction. */
        memmove(out, page + PACKED_PAGE_HEAD + offset, part);
        out += part;
        address += part;
    }
    return 0;
}

int packed_value_copy_tail(struct run_source *s, const struct packed_value *p, uint8_t *out)
{
    memmove(out, p->kept.data, p->kept.len);
    return packed_value_copy(s, p->tail_address, packed_value_rest_len(p), out + p->kept.len);
}
