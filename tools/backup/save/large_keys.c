/* Pins the large collections of a partition, and joins their patches. See large_keys.h. */
#include "tools/backup/save/large_keys.h"

#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/available/object/hlc.h"
#include "core/available/object/object_backup.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/object/object_patch.h"
#include "store/fs/file.h"
#include "tools/backup/format/storage.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <unistd.h>

#define MEMORY_BYTES ((size_t)8 << 20)

/* A pin ends if its member restarts or the tool stalls. The key is then read again as it is by then. */
#define ATTEMPTS 3

/* An object of a key, or the content of one of its patches. */
struct note {
    struct position position;
    uint64_t offset, bytes;
    bool is_patch, is_spilled;
};

/* Small collections are read in batches. Each tree comes whole in one reply, so it needs no pin. */
enum { BATCH_KEYS = 32, SMALL_MEMBERS = 1024 };

struct small_key {
    struct buf object, pages; /* without pages, the key is read like a large one */
    struct page_id root;      /* unset for a large key, which then gets no pages */
};

struct reader {
    struct large_keys *keys;
    struct job *job;
    struct key_scan *scan;
    struct offline_vnodes *vnodes;
    size_t sorted; /* notes */
    const struct note *batch;
    size_t batch_len;
    struct small_key small[BATCH_KEYS]; /* one for each note of the batch */

    /* Of the current key. */
    const struct note *first, *end;
    struct buf noted_bytes, patch_bytes, patched_bytes;
    struct buf patches; /* the states of those that its object lacks, as strings */
    struct object noted, fetched, patch, patched;
    struct key_pin pin;
    struct pinned_key key;
};

/* Notes. */

static bool needs_pages(const struct object *object, uint64_t now_ms)
{
    struct sibling winner;

    return object_mergeable_is_paged(object) && object_winner(object, now_ms, &winner, NULL);
}

bool large_keys_wants(const struct object *object, uint64_t now_ms)
{
    return object_is_patch(object) || needs_pages(object, now_ms);
}

/* tmpfile() ignores TMPDIR, and /tmp is read-only in a pod. */
static FILE *open_spill(void)
{
    char path[PATH_MAX];

    snprintf(path, sizeof path, "%s/clockwise-XXXXXX", storage_temporary_directory());
    int fd = mkostemp(path, O_CLOEXEC);

    if (fd < 0)
        return NULL;
    unlink(path);
    FILE *file = fdopen(fd, "w+");

    if (file == NULL)
        close(fd);
    return file;
}

static int add_note(struct large_keys *keys, const struct object *object, bool is_patch)
{
    struct slice bytes = object->encoded;
    struct note note = {position_of(object->key), buf_len(&keys->objects), bytes.len, is_patch,
                        buf_len(&keys->objects) >= MEMORY_BYTES};
    int rc;

    if (!note.is_spilled) {
        rc = buf_append(&keys->objects, bytes.data, bytes.len);
    } else if (keys->spill == NULL && (keys->spill = open_spill()) == NULL) {
        rc = err_from_errno(errno);
    } else {
        note.offset = keys->spill_bytes;
        keys->spill_bytes += bytes.len;
        rc = file_write_at(fileno(keys->spill), bytes.data, bytes.len, note.offset);
    }
    return rc != 0 ? rc : buf_append(&keys->notes, &note, sizeof note);
}

bool large_keys_note(struct large_keys *keys, struct job *job, const struct object *object)
{
    static thread_local struct object content;
    bool is_patch = object_is_patch(object);
    int rc = is_patch ? object_patch_open(object, &content) : 0;

    if (rc != 0)
        return job_fail(job, "database 0: cannot read a hinted write of a large collection: %s",
                        err_text(rc));
    rc = add_note(keys, is_patch ? &content : object, is_patch);
    return rc == 0 ||
           job_fail(job, "database 0: cannot keep the list of large collections in %s: %s",
                    storage_temporary_directory(), err_text(rc));
}

static int open_note(const struct large_keys *keys, const struct note *note, struct buf *room,
                     struct object *object)
{
    size_t got;

    if (!note->is_spilled)
        return object_open(object, slice_of(buf_head(&keys->objects) + note->offset, note->bytes));
    uint8_t *bytes = buf_reserve(room, note->bytes);
    int rc = bytes == NULL
                 ? -ERR_NOMEM
                 : file_read_at(fileno(keys->spill), bytes, note->bytes, note->offset, &got);

    return rc != 0 ? rc : object_open(object, slice_of(bytes, got));
}

void large_keys_free(struct large_keys *keys)
{
    buf_free(&keys->notes);
    buf_free(&keys->objects);
    if (keys->spill != NULL)
        fclose(keys->spill);
    *keys = (struct large_keys){0};
}

/* A key's patches follow its object. */
static int compare_notes(const void *a, const void *b)
{
    const struct note *x = a, *y = b;
    int order = position_compare(&x->position, &y->position);

    return order != 0 ? order : x->is_patch - y->is_patch;
}

static const struct note *sort_notes(struct reader *r)
{
    struct note *notes = (void *)buf_head(&r->keys->notes);

    r->sorted = buf_len(&r->keys->notes) / sizeof *notes;
    qsort(notes, r->sorted, sizeof *notes, compare_notes);
    return notes;
}

static bool note_if_patched(void *arg, const struct object *object)
{
    struct reader *r = arg;
    struct note patch = {.position = position_of(object->key), .is_patch = true};

    return large_keys_wants(object, r->job->started_ms) ||
           bsearch(&patch, buf_head(&r->keys->notes), r->sorted, sizeof patch, compare_notes) ==
               NULL ||
           large_keys_note(r->keys, r->job, object);
}

/* A patch may belong to a small or deleted key. A stopped node has no reads by key, and the first scan has reported any damage. */
static bool note_patched_keys(struct reader *r)
{
    const struct note *notes = sort_notes(r);
    uint32_t partition =
        position_partition(&notes->position, (unsigned)__builtin_ctz(r->job->partitions));

    for (size_t i = 0; i < r->sorted; i++)
        if (notes[i].is_patch)
            return offline_vnodes_scan(r->vnodes, partition, note_if_patched, r) != -ERR_AGAIN;
    return true;
}

/* Patches. */

/* Does every later backup find this write in some replica's object? */
static bool is_settled(struct reader *r, struct dot write)
{
    uint32_t copies = 0;

    for (const struct key_holder *h = r->pin.holders; h < r->pin.holders + r->pin.count; h++)
        copies += h->dc == 0 && object_open(&r->patched, h->object) == 0 &&
                  causal_covers(&r->patched.causal, write);
    return copies >= r->pin.write_quorum;
}

/* As a primary does, so that the rules for the expiries of siblings apply. */
static int add_as_sibling(struct reader *r, const struct note *note)
{
    struct causal nothing;
    int rc = open_note(r->keys, note, &r->patch_bytes, &r->patch);
    const struct sibling *s = &r->patch.first;
    struct object_write w = {.dot = {rand_id(), 1},
                             .seen = &nothing,
                             .time = s->time,
                             .expiry_ms = s->expiry_ms,
                             .tombstone = s->flags & SIBLING_TOMBSTONE,
                             .mergeable = true,
                             .value = s->value,
                             .sibling_limit = LIMIT_SIBLINGS};

    causal_clear(&nothing);
    buf_clear(&r->patched_bytes);
    rc = rc != 0 ? rc : object_put(r->key.object, &w, &r->patched_bytes, NULL);
    r->key.object = &r->patched;
    return rc != 0 ? rc : object_open(&r->patched, buf_slice(&r->patched_bytes));
}

/* There may be more patches than an object can have siblings, so only the newest becomes one. */
static int collect_patches(struct reader *r)
{
    const struct sibling *s = &r->patch.first;
    const struct note *newest = NULL;
    uint64_t newest_time = 0;
    int rc = 0;

    buf_clear(&r->patches);
    for (const struct note *note = r->first; rc == 0 && note < r->end; note++) {
        if (!note->is_patch || (rc = open_note(r->keys, note, &r->patch_bytes, &r->patch)) != 0)
            continue;
        /* Behind the watermark, the key may have been deleted and purged since. */
        if (!slice_equal(r->patch.key, r->noted.key) ||
            object_patch_is_dead(r->key.object, &r->patch, r->pin.horizon_ms))
            continue;
        r->key.needs_patches = r->key.needs_patches || !is_settled(r, s->dot);
        if (causal_covers(&r->key.object->causal, s->dot))
            continue;
        rc = buf_append_string(&r->patches, s->value);
        newest = s->time >= newest_time ? note : newest;
        newest_time = max_u64(newest_time, s->time);
    }
    return rc != 0 || newest == NULL ? rc : add_as_sibling(r, newest);
}

/* One key. */

static int load_key(struct reader *r)
{
    struct pinned_key *k = &r->key;
    struct mergeable *state = &k->state;
    uint64_t now_ms = r->job->started_ms;
    struct slice rest = buf_slice(&r->patches), patch;

    if (rest.len == 0 && !needs_pages(k->object, now_ms))
        return object_backup_encode(k->object, now_ms, &k->siblings);
    int rc = object_mergeable_load(k->object, now_ms, state);

    while (rc == 0 && varint_take_string(&rest, &patch))
        mergeable_join(state, patch);
    if (state->error != 0 || (state->expiry_ms != 0 && state->expiry_ms <= now_ms))
        return state->error;
    state->store = &k->fetch.store;
    k->resolver = (struct mergeable_resolver){.state = state, .now_ms = now_ms};
    do
        rc = mergeable_resolve_type(&k->resolver);
    while (page_fetch_retry(&k->fetch, &rc) || rc == 0);
    if (rc < 0)
        return rc;
    k->is_collection = state->type > MERGEABLE_STRING;
    return state->type == MERGEABLE_STRING
               ? object_backup_encode_state(k->object, state, now_ms, &k->siblings)
               : 0;
}

static int attempt_key(struct reader *r, bool is_repeated, pinned_key_fn *each, void *arg)
{
    struct pinned_key *k = &r->key;
    const struct small_key *small = &r->small[r->first - r->batch];
    /* Judging a patch needs the object of each holder. */
    bool is_fetched = !is_repeated && !r->end[-1].is_patch && buf_len(&small->pages) > 0 &&
                      object_open(&r->fetched, buf_slice(&small->object)) == 0 &&
                      slice_equal(r->fetched.key, r->noted.key);

    r->pin.count = 0;
    r->pin.object = &r->fetched;
    if (r->scan != NULL && !is_fetched && !key_scan_pin(r->scan, r->noted.key, &r->pin))
        return -ERR_CLOSED;
    *k = (struct pinned_key){.position = r->first->position,
                             .object = r->scan != NULL ? r->pin.object : &r->noted,
                             .is_repeated = is_repeated,
                             .may_lose_pages =
                                 r->job->allow_partial && (is_repeated || r->scan == NULL)};
    page_fetch_open(&k->fetch, r->job, &k->position, &r->pin, r->vnodes);
    int rc = collect_patches(r);

    for (struct slice rest = buf_slice(&small->pages), id, page;
         rc == 0 && slice_take(&rest, PAGE_ID_BYTES, &id) && varint_take_string(&rest, &page);)
        rc = page_fetch_keep(&k->fetch, (const struct page_id *)id.data, page);
    /* The files of a stopped node do not change, so the scan has saved any other key. */
    if (rc == 0 &&
        (r->scan != NULL || buf_len(&r->patches) > 0 ||
         needs_pages(k->object, r->job->started_ms)) &&
        (rc = load_key(r)) == 0)
        rc = each(arg, k);
    if (rc != -ERR_CLOSED && !page_fetch_release(&k->fetch))
        rc = -ERR_CLOSED;
    mergeable_resolve_free(&k->resolver);
    mergeable_free(&k->state);
    buf_free(&k->siblings);
    page_fetch_close(&k->fetch);
    return rc;
}

static bool report(struct reader *r, int rc)
{
    char name[81] = "";

    for (size_t i = 0; i < min_u64(r->noted.key.len, sizeof name - 1); i++)
        name[i] = (char)(isprint(r->noted.key.data[i]) ? r->noted.key.data[i] : '?');
    if (rc != -ERR_CORRUPT)
        return job_fail(r->job, "database 0: cannot save the key %s: %s", name, err_text(rc));
    if (r->job->allow_partial)
        return job_note_missing(r->job, "it lacks members of the key %s in database 0", name);
    return job_fail(r->job,
                    "database 0: some members of the key %s cannot be read from any replica: "
                    "a backup with --allow-partial copies the rest",
                    name);
}

static bool read_key(struct reader *r, pinned_key_fn *each, void *arg)
{
    int rc = open_note(r->keys, r->first, &r->noted_bytes, &r->noted);

    if (rc != 0)
        return job_fail(r->job, "database 0: cannot read the list of large collections: %s",
                        err_text(rc));
    if (r->first->is_patch)
        object_empty(&r->noted, r->noted.key);
    rc = attempt_key(r, false, each, arg);
    for (int attempt = 1; rc == -ERR_CORRUPT && r->scan != NULL && attempt < ATTEMPTS; attempt++)
        rc = attempt_key(r, true, each, arg);
    if (rc == 0 && r->key.has_lost_pages)
        rc = -ERR_CORRUPT;
    return rc == 0 || (rc != -ERR_CLOSED && report(r, rc));
}

static bool keep_if_small(void *arg, const struct object *object)
{
    struct reader *r = arg;
    struct note wanted = {.position = position_of(object->key)};
    const struct note *n = bsearch(&wanted, r->batch, r->batch_len, sizeof *n, compare_notes);
    struct mergeable s = {0};

    if (n != NULL && object->sibling_count == 1 && object->encoded.len <= BACKUP_TREE_BYTES &&
        object_mergeable_load(object, 0, &s) == 0 && s.paged != NULL && s.size <= SMALL_MEMBERS &&
        buf_append(&r->small[n - r->batch].object, object->encoded.data, object->encoded.len) == 0)
        r->small[n - r->batch].root = s.paged->parts->members.root;
    mergeable_free(&s);
    return true;
}

static void free_batch(struct reader *r)
{
    for (struct small_key *k = r->small; k < r->small + r->batch_len; k++) {
        buf_free(&k->object);
        buf_free(&k->pages);
        k->root = (struct page_id){0};
    }
}

/* As a pin does, it reads the objects again, because a patch may have been handed off since the scan. */
static bool read_batch(struct reader *r, const struct note *end)
{
    struct position_range ranges[BATCH_KEYS];
    const struct reply *reply;
    size_t count = 0;
    int member = -1;

    free_batch(r);
    r->batch = r->first;
    r->batch_len = min_u64((size_t)(end - r->first), BATCH_KEYS);
    for (const struct note *n = r->batch; n < r->batch + r->batch_len; n++)
        if (count == 0 || position_compare(&n->position, &n[-1].position) != 0)
            ranges[count++] = (struct position_range){n->position, n->position};
    bool ok = r->scan == NULL || key_scan_again(r->scan, ranges, count, keep_if_small, r, &member);

    for (size_t i = 0; member >= 0 && i < r->batch_len; i++)
        key_scan_request(r->job, BACKUP_TREE, 0, (uint16_t)member, &r->batch[i].position,
                         slice_of(r->small[i].root.b, PAGE_ID_BYTES));
    for (size_t i = 0; member >= 0 && ok && i < r->batch_len; i++) {
        ok = job_read(r->job, &r->job->node, &reply);
        struct slice pages = ok && reply->type == REPLY_STRING ? reply->text : slice_str("");

        if (object_page_take(&pages, &(struct object_page){0}) && pages.len > 0)
            buf_append(&r->small[i].pages, pages.data, pages.len);
    }
    return ok;
}

static bool read_keys(struct reader *r, pinned_key_fn *each, void *arg)
{
    const struct note *notes = sort_notes(r), *end = notes + r->sorted;

    for (r->first = r->end = notes; r->first < end; r->first++) {
        if ((r->first - notes) % BATCH_KEYS == 0 && !read_batch(r, end))
            return false;
        if (r->first < r->end && r->first->is_patch)
            continue;
        while (r->end < end && position_compare(&r->end->position, &r->first->position) == 0)
            r->end++;
        if (!read_key(r, each, arg))
            return false;
    }
    return true;
}

bool large_keys_read(struct large_keys *keys, struct job *job, struct key_scan *scan,
                     struct offline_vnodes *vnodes, pinned_key_fn *each, void *arg)
{
    if (buf_len(&keys->notes) == 0)
        return true;
    struct reader *r = calloc(1, sizeof *r);

    if (r == NULL)
        return job_fail(job, "out of memory");
    r->keys = keys;
    r->job = job;
    r->scan = scan;
    r->vnodes = vnodes;
    bool ok = (scan != NULL || note_patched_keys(r)) && read_keys(r, each, arg);

    buf_free(&r->noted_bytes);
    buf_free(&r->patch_bytes);
    buf_free(&r->patched_bytes);
    buf_free(&r->patches);
    free_batch(r);
    free(r);
    large_keys_free(keys);
    return ok;
}
