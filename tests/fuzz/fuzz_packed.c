/* Fuzz target: the rows of packed values, as if their checksums were right. The input serves as a row, as all value pages, as a
 * range and as a state. It also serves as a value, which must survive being packed, as its dictionary, and as a row batch.
 * paged_state.c adds large collections. */
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "store/runs/runs_view.h"
#include "tests/fuzz/paged_state.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { PAGES = 8, STORED_MAX = PAGES * PACKED_PAGE };

static uint8_t pages[PAGES][RUN_PAGE];

static int find_page(struct run_source *s, uint64_t id, const uint8_t **out)
{
    (void)s;
    ASSERT(id >= RUN_VALUE_PAGE);
    *out = pages[id % PAGES];
    return id - RUN_VALUE_PAGE < PAGES ? 0 : -ERR_CORRUPT;
}

static struct runs_view view = {.source.page = find_page};

static void fill_pages(struct slice bytes)
{
    memset(pages, 0, sizeof pages);
    for (size_t at = 0; at < bytes.len; at += PACKED_PAGE)
        memcpy(pages[at / PACKED_PAGE] + PACKED_PAGE_HEAD, bytes.data + at,
               min_u64(bytes.len - at, PACKED_PAGE));
}

/* Such a body is a row of LMDB. */
static bool needs_file(const struct packed_value *p)
{
    return p->body_len > 0 && packed_value_body_pages(p) == 0;
}

static size_t first_byte(struct slice key, struct slice value)
{
    (void)key;
    return value.data[0];
}

static void read_row(struct slice row)
{
    struct packed_value p;
    struct slice value;

    if (packed_value_decode(row, &p) != 0 || needs_file(&p))
        return;
    ASSERT(p.plain_len <= PACKED_VALUE_MAX && packed_value_stored_len(&p) <= p.plain_len);
    fill_pages(row);
    /* The first page also serves as the dictionary. */
    view.state.dictionaries[p.slot] = (struct runs_dictionary){
        .id = dictionary_of(slice_of(pages[0] + PACKED_PAGE_HEAD, PACKED_PAGE)).id,
        .len = PACKED_PAGE};
    for (int omits = 1; omits >= 0; omits--) {
        runs_omit_values(omits ? first_byte : NULL);
        int err = packed_read_value(&view, slice_str("key"), row, &value);

        ASSERT(err == -ERR_CORRUPT || (err == 0 && value.len == p.plain_len));
        ASSERT(!omits || p.summary.len == 0 || (err == 0 && slice_has_prefix(value, p.summary)));
    }
}

static int read_stored(size_t plain_len, struct slice stored, struct slice *value)
{
    uint8_t room[PACKED_ROW_MAX];
    struct packed_value p;

    if (!packed_plan_layout(plain_len, stored, 0, &p) || needs_file(&p))
        return -ERR_NOTFOUND;
    fill_pages(stored);
    p.summary = slice_of(stored.data, stored.len % STORED_PLAIN_PREFIX);
    if (p.is_spilled)
        p.kept.len = p.tail_len * (stored.data[0] % 3) / 2;
    p.tail_address = p.body_len + p.kept.len;
    return packed_read_value(&view, slice_str("key"), packed_value_encode(&p, room), value);
}

static void pack_and_forge(struct slice value)
{
    struct buf scratch = {0};
    struct slice found,
        stored = packed_plan_compress(&(struct packed_history){0}, value, &scratch).bytes;
    int err = read_stored(value.len, stored, &found);

    ASSERT(err == -ERR_NOTFOUND || (err == 0 && slice_equal(found, value)));
    if (err == 0 && stored.len < value.len) {
        buf_head(&scratch)[load_le32(value.data) % stored.len] ^= value.data[4];
        err = read_stored(value.len, stored, &found);
        ASSERT(err == -ERR_CORRUPT || (err == 0 && found.len == value.len));
    }
    buf_free(&scratch);
}

/* A file may adopt any dictionary, and then compresses its own values with it. */
static void use_as_dictionary(struct slice input)
{
    static struct packed_trainer trainer;
    static uint8_t forged[DICTIONARY_MAX] = {0x37, 0xa4, 0x30, 0xec};
    const size_t len = min_u64(input.len, DICTIONARY_MAX - 4), magic = input.data[0] % 2 * 4;
    struct buf scratch = {0}, plain = {0};
    struct slice found;

    memcpy(forged + 4, input.data, len);
    packed_trainer_reset(&trainer);
    packed_trainer_use(&trainer, dictionary_of(slice_of(forged + 4 - magic, len + magic)));
    struct stored_value value =
        packed_plan_store(&(struct packed_history){.trainer = &trainer}, input, 0, &scratch);

    ASSERT(stored_value_expand(&value, &plain, &found) == 0 && slice_equal(found, input));
    buf_free(&scratch);
    buf_free(&plain);
}

/* A batch that opens can be written again, unless a value is forged. */
static void copy_batch(struct slice rows)
{
    struct buf sealed = {0}, copy = {0}, plain = {0};
    struct row_batch_writer w;
    struct stored_value value;
    struct slice key, found;
    struct row_batch b;
    bool is_sound = true;

    ASSERT(buf_append(&sealed, "\1", 1) == 0 && buf_append(&sealed, rows.data, rows.len) == 0 &&
           buf_append_le64(&sealed, hash64(buf_head(&sealed), buf_len(&sealed))) == 0);
    if (row_batch_open(&b, buf_slice(&sealed)) == 0) {
        for (row_batch_begin(&w, &copy); row_batch_next(&b, &key, &value);) {
            is_sound &= stored_value_expand(&value, &plain, &found) == 0;
            row_batch_add(&w, key, &value);
        }
        ASSERT(w.rows == b.rows || !is_sound);
        ASSERT(row_batch_end(&w) != 0 || row_batch_open(&b, buf_slice(&copy)) == 0);
    }
    buf_free(&sealed);
    buf_free(&copy);
    buf_free(&plain);
}

static void read_range_and_state(struct slice bytes)
{
    struct slice key = RUNS_STATE_KEY;
    uint8_t *row = malloc(sizeof(uint64_t) + bytes.len);

    ASSERT(row != NULL);
    memcpy(store_le64(row, hash64_seed(key.data, key.len, hash64(bytes.data, bytes.len))),
           bytes.data, bytes.len);
    runs_range_decode(key, slice_of(row, sizeof(uint64_t) + bytes.len), 0, &(struct runs_range){0});
    runs_state_decode(slice_of(row, sizeof(uint64_t) + bytes.len), &(struct runs_state){0});
    free(row);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice input = slice_of(data, min_u64(size, STORED_MAX));

    if (size == 0)
        return 0;
    read_row(input);
    paged_state_fuzz(input);
    read_range_and_state(input);
    use_as_dictionary(input);
    copy_batch(input);
    if (packed_plan_covers(input.len))
        pack_and_forge(input);
    return 0;
}
