/* Reads packed values (packed_value.h) for a view. A value that is compressed or lies in several pages is put together in
 * memory of the reading thread, which holds one such value at a time. */
#include "store/runs/runs_view.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "store/runs/packed_dictionary.h"

#include <pthread.h>
#include <stdlib.h>

enum { SCRATCH_MIN = 16 << 10, SCRATCH_KEPT = 2 << 20 };

struct scratch {
    uint8_t *bytes;
    size_t size;
};

static thread_local struct thread_memory {
    struct scratch stored, plain, padded;
    /* The row whose value is in `plain`, and the version of its reader's view. A request often reads a row twice. */
    const uint8_t *row;
    uint64_t version;
} memory;

static thread_local runs_summary_fn *summary_len_of; /* NULL: the thread reads whole values */

static pthread_key_t exit_key;
static int key_error;

static void free_memory(void *arg)
{
    struct thread_memory *m = arg;

    free(m->stored.bytes);
    free(m->plain.bytes);
    free(m->padded.bytes);
    *m = (struct thread_memory){0};
}

static void create_key(void)
{
    key_error = pthread_key_create(&exit_key, free_memory);
}

/* NULL without memory. */
static uint8_t *reserve(struct scratch *s, size_t len)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    ASSERT(len <= PACKED_VALUE_MAX);
    if (len <= s->size && s->size <= max_u64(2 * len, SCRATCH_KEPT))
        return s->bytes;
    pthread_once(&once, create_key);
    if (key_error != 0 || pthread_setspecific(exit_key, &memory) != 0)
        return NULL;
    free(s->bytes);
    len = max_u64(len, SCRATCH_MIN);
    s->bytes = malloc(len);
    s->size = s->bytes != NULL ? len : 0;
    return s->bytes;
}

/* Find all pages of these bytes, and note the missing ones for one fetch. *bytes is NULL unless they lie in one page. */
static int find_pages(struct run_source *s, uint64_t address, size_t len, const uint8_t **bytes)
{
    const uint64_t first = address / PACKED_PAGE, last = (address + len - 1) / PACKED_PAGE;
    const uint32_t ahead = residency_thread.ahead;
    const uint8_t *page = NULL;
    int err = 0;

    for (uint64_t number = first; number <= last; number++) {
        /* A full window would count as bulk work. */
        s->ahead = (uint32_t)min_u64(last - number, LIMIT_COLD_MISSES - 1);
        /* A read-ahead needs a leaf of LMDB, which may be cold too. Two pages are not worth that. */
        residency_thread.ahead = s->ahead > 1 ? (uint32_t)max_u64(ahead, s->ahead) : ahead;
        int rc = s->page(s, RUN_VALUE_PAGE + number, &page);

        err = rc != 0 ? rc : err;
        if (rc != 0 && (rc != -ERR_COLD || residency_thread.ahead > 0))
            break;
    }
    s->ahead = 0;
    residency_thread.ahead = ahead;
    *bytes = err == 0 && first == last ? page + PACKED_PAGE_HEAD + address % PACKED_PAGE : NULL;
    return err;
}

static int find_body(struct runs_view *v, struct slice key, const struct packed_value *p,
                     const uint8_t **bytes)
{
    struct slice body = {0};

    if (packed_value_body_pages(p) > 0)
        return find_pages(&v->source, p->body_page * PACKED_PAGE, p->body_len, bytes);
    int err = p->body_len > 0 ? runs_view_large(v, key, &body) : 0;

    *bytes = body.data;
    return err == 0 && body.len != p->body_len ? -ERR_CORRUPT : err;
}

/* It allocates and copies nothing before it has found all pages. */
static int load_stored(struct runs_view *v, struct slice key, const struct packed_value *p,
                       const uint8_t **stored)
{
    const uint8_t *body, *tail = p->kept.data;
    int err = find_body(v, key, p, &body);

    if (packed_value_rest_len(p) > 0 && (err == 0 || err == -ERR_COLD)) {
        int rc = find_pages(&v->source, p->tail_address, packed_value_rest_len(p), &tail);

        tail = p->kept.len == 0 ? tail : NULL;
        err = rc != 0 ? rc : err;
    }
    *stored = p->body_len == 0 ? tail : p->tail_len == 0 ? body : NULL;
    if (err != 0 || *stored != NULL)
        return err;
    uint8_t *out = reserve(&memory.stored, packed_value_stored_len(p));

    if (out == NULL)
        return -ERR_NOMEM;
    *stored = out;
    if (body != NULL)
        memmove(out, body, p->body_len);
    else
        err = packed_value_copy(&v->source, p->body_page * PACKED_PAGE, p->body_len, out);
    return err != 0 ? err : packed_value_copy_tail(&v->source, p, out + p->body_len);
}

void runs_omit_values(runs_summary_fn *summary_len)
{
    summary_len_of = summary_len;
}

bool runs_is_omitted(struct slice value)
{
    return value.data != NULL && value.data == memory.padded.bytes;
}

/* Let the value be these bytes, and zeros up to its length. */
static int pad(struct slice first, struct slice *value)
{
    uint8_t *out = reserve(&memory.padded, value->len);

    ASSERT(first.len <= value->len);
    if (out == NULL)
        return -ERR_NOMEM;
    memset(mempcpy(out, first.data, first.len), 0, value->len - first.len);
    value->data = out;
    return 0;
}

/* Does the plain prefix have all that this thread needs? Then it stands for the value. */
static bool take_prefix(struct slice key, const uint8_t *stored, struct slice *value)
{
    if (summary_len_of == NULL || pad(slice_of(stored, STORED_PLAIN_PREFIX), value) != 0)
        return false;
    size_t needed = summary_len_of(key, *value);

    return needed > 0 && needed <= STORED_PLAIN_PREFIX;
}

static int load_verified(struct runs_view *v, struct slice key, const struct packed_value *p,
                         const uint8_t **stored)
{
    int err = load_stored(v, key, p, stored);

    if (err == 0 && packed_value_has_hash(p) &&
        packed_value_hash(slice_of(*stored, packed_value_stored_len(p)), v->state.seed) != p->hash)
        return -ERR_CORRUPT;
    return err;
}

static int add_dictionary(struct runs_view *v, const struct packed_value *p, const uint8_t *stored,
                          struct stored_value *value)
{
    *value = packed_value_stored(p, stored, (struct dictionary){0});
    return p->has_dictionary ? packed_dictionary_load(&v->source, &v->state.dictionaries[p->slot],
                                                      &value->dictionary)
                             : 0;
}

int packed_read_stored(struct runs_view *v, struct slice key, struct slice row,
                       struct stored_value *value)
{
    const uint8_t *stored;
    struct packed_value p;
    int err = packed_value_decode(row, &p);

    if (err == 0 && (err = load_verified(v, key, &p, &stored)) == 0)
        err = add_dictionary(v, &p, stored, value);
    return err;
}

static int load_plain(struct runs_view *v, struct slice key, const struct packed_value *p,
                      struct slice *value)
{
    struct stored_value compressed;
    const uint8_t *stored;
    int err = load_verified(v, key, p, &stored);

    if (err != 0)
        return err;
    value->data = stored;
    if (!p->is_compressed || take_prefix(key, stored, value))
        return 0;
    if ((err = add_dictionary(v, p, stored, &compressed)) != 0)
        return err;
    uint8_t *out = reserve(&memory.plain, p->plain_len);

    value->data = out;
    return out != NULL ? stored_value_decompress(&compressed, out) : -ERR_NOMEM;
}

int packed_read_value(struct runs_view *v, struct slice key, struct slice row, struct slice *value)
{
    const bool is_reader = v->trees != NULL;
    struct packed_value p;
    int err = packed_value_decode(row, &p);

    if (err != 0)
        return err;
    *value = (struct slice){.len = p.plain_len};
    if (is_reader && lmdb_reader_skips_value(v->env, p.plain_len))
        return 0;
    if (summary_len_of != NULL && p.summary.len > 0)
        return pad(p.summary, value);
    if (is_reader && memory.row == row.data && memory.version == v->version) {
        value->data = memory.plain.bytes;
        return 0;
    }
    err = load_plain(v, key, &p, value);
    memory.row = err == 0 && is_reader && value->data == memory.plain.bytes ? row.data : NULL;
    memory.version = v->version;
    return err;
}
