/* Merges the journals of a stopped node with its vnodes. See offline_vnodes.h. */
#include "store/offline/offline_vnodes.h"

#include "base/bitflip.h"
#include "base/check.h"
#include "base/err.h"
#include "base/search.h"
#include "core/available/object/horizon.h"
#include "core/available/object/object_mergeable.h"
#include "store/fs/file.h"
#include "store/journal/journal_file.h"
#include "store/journal/journal_read.h"
#include "store/row/bucket.h"
#include "store/vnode/vnode_file.h"
#include "store/vnode/vnode_pages.h"
#include "store/vnode/vnode_salvage.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

/* Where a journal has an object. */
struct entry {
    struct position position;
    uint64_t segment, offset;
    uint32_t len;
    uint16_t worker;
    bool lost;
    bool removes; /* a page */
};

/* The same for the put or removal of a collection page. */
struct page_record {
    struct entry entry;
    uint8_t id[PAGE_KEY_ID];
    uint8_t checksum[8]; /* of the page */
};

struct offline_vnodes {
    const char *data_dir;
    struct journal_replay replay;
    struct index {
        struct entry *entries;
        size_t count, capacity;
    } index[LIMIT_PARTITIONS];
    struct page_index {
        struct page_record *records;
        size_t count, capacity;
        bool is_sorted;
    } pages[LIMIT_PARTITIONS];
    bool has_journal[LIMIT_WORKERS];
    struct journal_copies copies[LIMIT_WORKERS];

    bool lost_writes;
    uint64_t named_records; /* among the current journal's lost ones */
    struct offline_damage damage;
    struct hashmap page_owners; /* during a scan: hashes of the positions that have lost pages */
    struct buf object, bucket, spare;
    struct bucket_reader reader;

    /* The file from which a page was read last. */
    struct page_file {
        struct lmdb_env *env;
        uint32_t partition;
        int error; /* of opening it */
    } file;
    struct buf page;
};

/* The journals. */

/* The entry for what follows the key in the current record. */
static struct entry locate(const struct offline_vnodes *v, struct slice payload, size_t key_len)
{
    struct entry e = {.segment = v->replay.payload_segment,
                      .offset = v->replay.payload_offset + key_len,
                      .len = (uint32_t)(payload.len - key_len),
                      .worker = (uint16_t)v->replay.worker};

    memcpy(e.position.b, payload.data, POSITION_BYTES);
    return e;
}

static int index_page(struct offline_vnodes *v, const struct journal_record *record,
                      struct slice payload)
{
    if (record->partition >= LIMIT_PARTITIONS || payload.len < PAGE_KEY)
        return -ERR_FORMAT;
    struct page_index *index = &v->pages[record->partition];

    if (index->count == index->capacity && !ARRAY_GROW(index->records, index->capacity, 64))
        return -ERR_NOMEM;
    struct page_record *r = &index->records[index->count++];

    r->entry = locate(v, payload, PAGE_KEY);
    r->entry.removes = record->type == JOURNAL_PAGE_REMOVE;
    memcpy(r->id, payload.data + POSITION_BYTES, PAGE_KEY_ID);
    store_le64(r->checksum, hash64(payload.data + PAGE_KEY, r->entry.len));
    return 0;
}

static int index_record(void *arg, const struct journal_record *record, struct slice payload)
{
    struct offline_vnodes *v = arg;

    if (journal_is_page_record(record))
        return index_page(v, record, payload);
    if (record->type != JOURNAL_PUT && record->type != JOURNAL_DROP)
        return 0;
    if (record->partition >= LIMIT_PARTITIONS ||
        (record->type == JOURNAL_PUT && payload.len <= POSITION_BYTES))
        return -ERR_FORMAT;
    struct index *index = &v->index[record->partition];

    if (record->type == JOURNAL_DROP) {
        index->count = v->pages[record->partition].count = 0;
        return 0;
    }
    if (index->count == index->capacity && !ARRAY_GROW(index->entries, index->capacity, 64))
        return -ERR_NOMEM;
    index->entries[index->count++] = locate(v, payload, POSITION_BYTES);
    return 0;
}

static int index_lost_record(void *arg, const struct journal_record *record, struct slice payload)
{
    struct offline_vnodes *v = arg;
    struct slice object = payload, position, key;

    if (record->partition >= LIMIT_PARTITIONS || !slice_take(&object, POSITION_BYTES, &position) ||
        !bucket_peek_key(object, position, &key))
        return 0;
    int err = index_record(v, record, payload);
    struct index *index = &v->index[record->partition];

    if (err == 0)
        index->entries[index->count - 1].lost = true;
    v->named_records++;
    return err;
}

int offline_vnodes_open(const char *data_dir, struct offline_vnodes **out)
{
    struct offline_vnodes *v = *out = calloc(1, sizeof *v);
    struct file_list journals = {.numbered = true};
    bool damaged = false;

    if (v == NULL)
        return -ERR_NOMEM;
    v->data_dir = data_dir;
    v->file.partition = LIMIT_PARTITIONS;
    file_path(journals.folder, "%s/journal", data_dir);
    while (file_list_next(&journals)) {
        unsigned long worker = strtoul(journals.name, NULL, 10);

        if (worker >= LIMIT_WORKERS)
            continue;
        v->replay = (struct journal_replay){.each = index_record,
                                            .lost = index_lost_record,
                                            .arg = v,
                                            .worker = (uint32_t)worker,
                                            .read_only = true};
        journals.err = journal_replay(journals.path, &v->replay);
        damaged |= v->replay.damaged > 0;
        v->lost_writes |=
            v->replay.skipped > v->replay.corrected + v->named_records || v->replay.lost_unknown;
        v->named_records = 0;
        v->has_journal[worker] = v->replay.segment_count > 0;
        v->copies[worker] = v->replay.copies;
        v->replay.copies = (struct journal_copies){0};
        journal_replay_free(&v->replay);
    }
    for (uint32_t partition = 0, worker; partition < LIMIT_PARTITIONS; partition++)
        v->lost_writes |= vnode_peek_worker(data_dir, partition, &worker) == 0 &&
                          worker < LIMIT_WORKERS && !v->has_journal[worker];
    return journals.err == 0 && (damaged || v->lost_writes) ? -ERR_CORRUPT : journals.err;
}

void offline_vnodes_close(struct offline_vnodes *v)
{
    if (v == NULL)
        return;
    for (size_t i = 0; i < LIMIT_PARTITIONS; i++) {
        free(v->index[i].entries);
        free(v->pages[i].records);
    }
    for (size_t i = 0; i < LIMIT_WORKERS; i++)
        journal_member_free(&v->copies[i]);
    lmdb_env_close(v->file.env);
    buf_free(&v->page);
    offline_damage_free(&v->damage);
    buf_free(&v->object);
    buf_free(&v->bucket);
    buf_free(&v->spare);
    free(v);
}

/* By position, and then oldest first. Only one journal has records of a partition. */
static int compare_entries(const void *a, const void *b)
{
    const struct entry *x = a, *y = b;
    int order = position_compare(&x->position, &y->position);

    if (order == 0)
        order = (x->segment > y->segment) - (x->segment < y->segment);
    return order != 0 ? order : (x->offset > y->offset) - (x->offset < y->offset);
}

static int read_bytes(const struct offline_vnodes *v, const struct entry *e, uint8_t *room,
                      struct slice *out)
{
    char dir[FILE_PATH], path[FILE_PATH];

    *out = slice_of(room, 0);
    if (room == NULL)
        return -ERR_NOMEM;
    file_path(dir, "%s/journal/%u", v->data_dir, e->worker);
    journal_file_path(path, dir, e->segment);
    int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0)
        return errno == ENOENT ? -ERR_IO : err_from_errno(errno);
    int err = file_read_at(fd, room, e->len, e->offset, &out->len);

    journal_member_overlay(&v->copies[e->worker], e->segment, e->offset, room, out->len);
    close(fd);
    return err;
}

static int read_entry(struct offline_vnodes *v, const struct entry *e, struct slice *object)
{
    uint8_t *room = buf_reserve(&v->object, e->len);
    int err = read_bytes(v, e, room, object);

    /* The replay has corrected only its own copy. */
    if (err == 0 && !e->lost && !bucket_is_sound(*object, &v->reader) &&
        !bucket_correct(room, object->len, &v->reader))
        return -ERR_IO;
    return err;
}

/* The vnodes. */

/* The caller closes *env in either case. */
static int open_vnode(const char *data_dir, uint32_t partition, struct lmdb_env **env,
                      struct vnode_meta *meta)
{
    char folder[FILE_PATH];

    vnode_folder(folder, data_dir, partition);
    int err = file_find(folder);

    if (err != 0)
        return err;
    err = lmdb_env_open_offline(env, folder);
    err = err != 0 ? err : vnode_read_meta(*env, partition, meta);
    return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
}

uint32_t offline_vnodes_partitions(const char *data_dir)
{
    for (uint32_t partition = 0; partition < LIMIT_PARTITIONS; partition++) {
        struct lmdb_env *env = NULL;
        struct vnode_meta meta;
        int err = open_vnode(data_dir, partition, &env, &meta);

        lmdb_env_close(env);
        if (err == 0)
            return 1u << meta.q_bits;
    }
    return 0;
}

struct scan {
    struct offline_vnodes *vnodes;
    offline_vnodes_fn *each;
    void *arg;
    const struct index *index;
    size_t next; /* of its entries */
};

/* The position of the next entry, or NULL. */
static const struct position *next_position(const struct scan *s)
{
    return s->next < s->index->count ? &s->index->entries[s->next].position : NULL;
}

/* Put the next entry's object into *bucket, which may have other keys too. */
static int apply_entry(struct scan *s, struct slice *bucket)
{
    struct offline_vnodes *v = s->vnodes;
    struct buf previous = v->bucket;
    struct slice object, key;
    const struct entry *e = &s->index->entries[s->next++];
    int err = read_entry(v, e, &object);

    err = err != 0 ? err : object_peek_key(object, &key);
    if (err != 0)
        return err;
    if (e->lost) {
        offline_damage_drop(&v->damage, e->position.b, key);
        *bucket = slice_str("");
        return 0;
    }
    buf_clear(&v->spare);
    err = bucket_replace(*bucket, key, object, &v->reader, &v->spare);
    v->bucket = v->spare;
    v->spare = previous;
    *bucket = buf_slice(&v->bucket);
    return err;
}

static int visit_position(struct scan *s, const struct position *position, struct slice bucket)
{
    struct bucket_reader *reader = &s->vnodes->reader;
    size_t at = 0;
    int rc = 0;

    while (rc == 0 && next_position(s) != NULL && position_compare(next_position(s), position) == 0)
        rc = apply_entry(s, &bucket);
    if (rc != 0)
        return rc;
    if (bucket.len > 0)
        offline_damage_keep(&s->vnodes->damage, position->b);
    while ((rc = bucket_next(bucket, &at, reader)) == 1)
        if (!s->each(s->arg, &reader->object))
            return -ERR_AGAIN;
    return rc;
}

/* Visit the positions that only the journal has: those before `end`, or all if it is NULL. */
static int visit_journal(struct scan *s, const struct position *end)
{
    int err = 0;

    while (err == 0 && next_position(s) != NULL &&
           (end == NULL || position_compare(next_position(s), end) < 0))
        err = visit_position(s, next_position(s), slice_str(""));
    return err;
}

static int visit_row(void *arg, struct slice key, struct slice bucket)
{
    struct position position;

    memcpy(position.b, key.data, POSITION_BYTES);
    int err = visit_journal(arg, &position);

    return err != 0 ? err : visit_position(arg, &position, bucket);
}

static void note_remains(void *arg, struct slice position, struct slice bucket)
{
    struct offline_damage *damage = &((struct scan *)arg)->vnodes->damage;
    struct slice key;

    if (bucket_peek_key(bucket, position, &key))
        offline_damage_drop(damage, position.data, key);
    else
        damage->has_unnamed = true;
}

static int skip_page(void *arg, struct slice key, struct slice page)
{
    (void)arg, (void)key, (void)page;
    return 0;
}

static void note_lost_page(void *arg, struct slice key, struct slice remains)
{
    struct offline_vnodes *v = arg;

    (void)remains;
    if (key.len != PAGE_KEY ||
        offline_find_or_add(&v->page_owners, hash64(key.data, POSITION_BYTES),
                            sizeof(struct hashmap_node)) == NULL)
        v->damage.has_unnamed = true;
}

static bool name_page_owner(void *arg, const struct object *object)
{
    struct offline_vnodes *v = arg;
    const struct position position = position_of(object->key);

    if (hashmap_find(&v->page_owners, hash64(position.b, POSITION_BYTES)) != NULL &&
        object_mergeable_is_paged(object))
        offline_damage_note_incomplete(&v->damage, position.b, object->key);
    return true;
}

static int visit_file(struct scan *s, uint32_t partition, struct vnode_meta *meta)
{
    struct salvage_sink sink = {.row = visit_row, .remains = note_remains, .arg = s};
    struct lmdb_ruin ruin = {0};
    struct lmdb_env *env = NULL;
    char folder[FILE_PATH];

    vnode_folder(folder, s->vnodes->data_dir, partition);
    int err = file_find(folder);

    if (err == 0 && ((err = lmdb_ruin_open(&ruin, folder)) == 0 || err == -ERR_NOTFOUND))
        err = vnode_salvage_rows(&ruin, &sink);
    if (err == 0)
        err = sink.damaged ? -ERR_CORRUPT : offline_damage_check_file(folder);
    sink = (struct salvage_sink){.row = skip_page, .remains = note_lost_page, .arg = s->vnodes};
    if (err == -ERR_CORRUPT && vnode_salvage_pages(&ruin, &sink) != 0)
        err = -ERR_NOMEM;
    lmdb_ruin_close(&ruin);
    err = err != 0 ? err : open_vnode(s->vnodes->data_dir, partition, &env, meta);
    lmdb_env_close(env);
    return err;
}

static int scan_objects(struct offline_vnodes *v, uint32_t partition, offline_vnodes_fn *each,
                        void *arg)
{
    ASSERT(partition < LIMIT_PARTITIONS);
    struct index *index = &v->index[partition];
    struct scan s = {.vnodes = v, .each = each, .arg = arg, .index = index};
    struct vnode_meta meta = {0};

    offline_damage_free(&v->damage);
    if (index->count > 0)
        qsort(index->entries, index->count, sizeof *index->entries, compare_entries);
    int err = visit_file(&s, partition, &meta);

    v->damage.found = err == -ERR_CORRUPT;
    if (err == 0 || v->damage.found)
        err = visit_journal(&s, NULL);
    if (err != 0)
        return err;
    return v->damage.found ? -ERR_CORRUPT : meta.standing != STANDING_WHOLE ? -ERR_NOTWHOLE : 0;
}

int offline_vnodes_scan(struct offline_vnodes *v, uint32_t partition, offline_vnodes_fn *each,
                        void *arg)
{
    int err = scan_objects(v, partition, each, arg);

    /* A page has only the position of its key, so the names take a second scan. */
    if (err == -ERR_CORRUPT && v->page_owners.count > 0) {
        err = scan_objects(v, partition, name_page_owner, v);
        v->damage.has_unnamed |= v->damage.incomplete.count < v->page_owners.count;
    }
    hashmap_free_entries(&v->page_owners);
    return err;
}

const struct offline_damage *offline_vnodes_damage(const struct offline_vnodes *v)
{
    return &v->damage;
}

bool offline_vnodes_lost_writes(const struct offline_vnodes *v)
{
    return v->lost_writes;
}

/* Collection pages. */

static int compare_page_key(const struct page_record *r, const struct position *pos,
                            const uint8_t id[PAGE_KEY_ID])
{
    int order = position_compare(&r->entry.position, pos);

    return order != 0 ? order : memcmp(r->id, id, PAGE_KEY_ID);
}

/* By key, and then newest first. */
static int compare_page_records(const void *a, const void *b)
{
    const struct page_record *x = a, *y = b;
    int order = compare_page_key(x, &y->entry.position, y->id);

    return order != 0 ? order : compare_entries(&y->entry, &x->entry);
}

static const struct page_record *find_page_record(struct page_index *index,
                                                  const struct position *pos,
                                                  const uint8_t id[PAGE_KEY_ID])
{
    if (!index->is_sorted && index->count > 0)
        qsort(index->records, index->count, sizeof *index->records, compare_page_records);
    index->is_sorted = true;
    size_t low = LOWER_BOUND(i, 0, index->count, compare_page_key(&index->records[i], pos, id) < 0);

    return low < index->count && compare_page_key(&index->records[low], pos, id) == 0
               ? &index->records[low]
               : NULL;
}

/* The replay has corrected a flipped bit only in its own copy. */
static int read_page_record(struct offline_vnodes *v, struct page_record r, struct slice *out)
{
    uint8_t *room = buf_reserve(&v->page, r.entry.len + 1);
    int err = read_bytes(v, &r.entry, room, out);

    return err == 0 && !bitflip_correct_hashed(room, out->len, 0, r.checksum) ? -ERR_IO : err;
}

int offline_vnodes_page_get(struct offline_vnodes *v, uint32_t partition,
                            const struct position *pos, const uint8_t id[PAGE_KEY_ID],
                            struct slice *out)
{
    ASSERT(partition < LIMIT_PARTITIONS);
    const struct page_record *r = find_page_record(&v->pages[partition], pos, id);
    struct page_file *file = &v->file;
    uint8_t key[PAGE_KEY];

    if (r != NULL)
        return r->entry.removes ? -ERR_NOTFOUND : read_page_record(v, *r, out);
    if (file->partition != partition) {
        lmdb_env_close(file->env);
        *file = (struct page_file){.partition = partition};
        file->error = open_vnode(v->data_dir, partition, &file->env, &(struct vnode_meta){0});
    }
    page_key_make(pos, id, key);
    return file->error != 0 ? file->error : vnode_pages_get(file->env, key, out);
}
