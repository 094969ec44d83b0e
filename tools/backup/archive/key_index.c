/* The files of a backup's index. See key_index.h. */
#include "tools/backup/archive/key_index.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/rand.h"
#include "core/limits.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

/* Raise it with any change of the files, which are then rebuilt. They are in the machine's byte order. */
#define FORMAT 2

enum { NAME_BYTES = 32, GARBAGE_BYTES = 64 << 10, HEAD_MAX_BYTES = 64 << 20 };

/* The folder. */

/* The index has the names of all keys, so only a private folder will do. */
static int open_folder(struct key_index *x, const char *base, const char *below,
                       uint64_t archive_id)
{
    struct stat status;

    if (base == NULL || base[0] != '/' ||
        snprintf(x->path, sizeof x->path, "%s%s/backup-%016" PRIx64, base, below, archive_id) >=
            FILE_PATH / 2)
        return -ERR_INVAL;
    for (size_t at = strlen(base); x->path[at] != '\0'; at++) {
        if (x->path[at] != '/')
            continue;
        x->path[at] = '\0';
        (void)mkdir(x->path, 0700); /* a failure shows below */
        x->path[at] = '/';
    }
    if (mkdir(x->path, 0700) != 0 && errno != EEXIST)
        return err_from_errno(errno);
    int dir = open(x->path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);

    if (dir < 0)
        return err_from_errno(errno);
    if (fstat(dir, &status) != 0 || status.st_uid != geteuid() || status.st_mode & S_IWOTH ||
        faccessat(dir, ".", W_OK, 0) != 0) {
        close(dir);
        return -ERR_DENIED;
    }
    x->dir = dir;
    return 0;
}

int key_index_open(struct key_index *x, uint64_t archive_id, uint32_t partitions)
{
    char own[NAME_BYTES];
    const char *const places[][2] = {{getenv("CACHE_DIRECTORY"), ""},
                                     {getenv("XDG_CACHE_HOME"), "/clockwise"},
                                     {getenv("HOME"), "/.cache/clockwise"},
                                     {getenv("TMPDIR"), own},
                                     {"/tmp", own}};
    int rc = -ERR_NOTFOUND;

    *x = (struct key_index){.dir = -1, .partitions = calloc(partitions, sizeof *x->partitions)};
    if (x->partitions == NULL)
        return -ERR_NOMEM;
    x->count = partitions;
    snprintf(own, sizeof own, "/clockwise-%u", (unsigned)geteuid());
    for (size_t i = 0; rc != 0 && i < sizeof places / sizeof *places; i++)
        rc = open_folder(x, places[i][0], places[i][1], archive_id);
    if (rc == 0 && flock(x->dir, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        rc = -ERR_BUSY;
    return rc;
}

void key_index_close(struct key_index *x)
{
    for (uint32_t p = 0; p < x->count; p++)
        buf_free(&x->partitions[p].cursors);
    free(x->partitions);
    if (x->dir < 0)
        return;
    /* A child that another thread has forked shares the lock until it executes rclone. */
    (void)flock(x->dir, LOCK_UN);
    close(x->dir);
}

/* A descriptor, or an error. */
static int open_file(const struct key_index *x, const char *name, int flags)
{
    int fd = openat(x->dir, name, flags | O_NOFOLLOW | O_CLOEXEC, 0600);

    return fd >= 0 ? fd : errno == ENOENT ? -ERR_CORRUPT : err_from_errno(errno);
}

int key_index_clear(struct key_index *x)
{
    struct file_list list = {0};

    for (uint32_t p = 0; p < x->count; p++) {
        buf_free(&x->partitions[p].cursors);
        x->partitions[p] = (struct key_index_partition){0};
    }
    x->time_ms = 0;
    file_path(list.folder, "%s", x->path);
    while (file_list_next(&list))
        if (unlinkat(x->dir, list.name, 0) != 0)
            list.err = err_from_errno(errno);
    return list.err;
}

/* The head. */

static const char *head_name(const uint8_t *version)
{
    return version[0] == 0 ? "head.0" : "head.1";
}

static uint64_t head_checksum(const struct key_index *x, const uint8_t *version, struct slice head)
{
    uint64_t seed[] = {FORMAT, x->count, load_le64(version + 1)};

    return hash64_seed(head.data, head.len, hash64(seed, sizeof seed));
}

void key_index_next_version(struct slice version, uint8_t next[KEY_INDEX_VERSION])
{
    next[0] = version.len > 0 && version.data[0] == 0;
    store_le64(next + 1, rand_id());
}

int key_index_save(struct key_index *x, const uint8_t version[KEY_INDEX_VERSION])
{
    struct buf head = {0};
    uint8_t checksum[8];
    int rc = buf_append_varint(&head, x->time_ms);

    for (struct key_index_partition *p = x->partitions; p < x->partitions + x->count; p++) {
        rc = rc != 0 ? rc : buf_append(&head, p->files, sizeof p->files);
        rc = rc != 0 ? rc : buf_append_varint(&head, p->revisit);
        rc = rc != 0 ? rc : buf_append_string(&head, buf_slice(&p->cursors));
    }
    store_le64(checksum, head_checksum(x, version, buf_slice(&head)));
    rc = rc != 0 ? rc : buf_append(&head, checksum, sizeof checksum);
    int fd = rc != 0 ? rc : open_file(x, head_name(version), O_WRONLY | O_CREAT | O_TRUNC);

    rc = fd < 0 ? fd : file_write_at(fd, buf_head(&head), buf_len(&head), 0);
    if (fd >= 0)
        close(fd);
    buf_free(&head);
    return rc;
}

static int decode_head(struct key_index *x, const uint8_t *version, struct slice head)
{
    struct slice rest, file, cursors;

    if (!slice_take(&head, head.len - 8, &rest) ||
        load_le64(head.data) != head_checksum(x, version, rest) || !varint_take(&rest, &x->time_ms))
        return -ERR_CORRUPT;
    for (struct key_index_partition *p = x->partitions; p < x->partitions + x->count; p++) {
        if (!slice_take(&rest, sizeof p->files, &file) || !varint_take(&rest, &p->revisit) ||
            !varint_take_string(&rest, &cursors))
            return -ERR_CORRUPT;
        memcpy(p->files, file.data, file.len);
        if (buf_append(&p->cursors, cursors.data, cursors.len) != 0)
            return -ERR_NOMEM;
    }
    return 0;
}

int key_index_load(struct key_index *x, struct slice version)
{
    char path[FILE_PATH];
    size_t got;

    ASSERT(version.len == KEY_INDEX_VERSION);
    file_path(path, "%s/%s", x->path, head_name(version.data));
    uint64_t bytes = file_size(path);

    if (bytes == 0 || bytes > HEAD_MAX_BYTES)
        return -ERR_CORRUPT;
    uint8_t *head = malloc(bytes + 1);
    int rc = head == NULL ? -ERR_NOMEM
             : file_load(path, head, bytes + 1, &got) != 0
                 ? -ERR_CORRUPT
                 : decode_head(x, version.data, slice_of(head, got));

    free(head);
    return rc;
}

/* The trees. */

static const char *tree_name(uint32_t partition, enum key_index_tree which, bool slot,
                             char name[NAME_BYTES])
{
    snprintf(name, NAME_BYTES, "%u.%s.%d", partition, which == KEY_INDEX_KEYS ? "keys" : "members",
             slot);
    return name;
}

int key_index_visit(const struct key_index *x, uint32_t partition, uint64_t expired_ms,
                    index_visit_fn *each, void *arg)
{
    const struct key_index_file *file = &x->partitions[partition].files[KEY_INDEX_KEYS];
    char name[NAME_BYTES];

    if (file->tree.height == 0 || (expired_ms != 0 && file->tree.expiry_ms == 0))
        return 0;
    int fd = open_file(x, tree_name(partition, KEY_INDEX_KEYS, file->slot, name), O_RDONLY);

    if (fd < 0)
        return fd;
    int rc = index_tree_visit(&file->tree, fd, expired_ms, each, arg);

    close(fd);
    return rc;
}

int key_index_begin(struct key_index *x, uint32_t partition, enum key_index_tree which,
                    struct key_index_edit *e)
{
    const struct key_index_file *file = &x->partitions[partition].files[which];
    char name[NAME_BYTES];

    ASSERT(e->index == NULL);
    (void)unlinkat(x->dir, tree_name(partition, which, !file->slot, name), 0);
    e->fd = open_file(x, tree_name(partition, which, file->slot, name), O_RDWR | O_CREAT);
    if (e->fd < 0)
        return e->fd;
    e->index = x;
    e->partition = partition;
    e->which = which;
    e->passed = (struct position){0};
    e->keys = file->keys;
    index_edit_begin(&e->tree, &file->tree, e->fd);
    return e->tree.error;
}

void key_index_move(struct key_index_edit *e, const struct position *position)
{
    struct index_tree tree;

    if (position_compare(position, &e->passed) <= 0 && index_edit_finish(&e->tree, &tree) == 0) {
        index_edit_free(&e->tree);
        index_edit_begin(&e->tree, &tree, e->fd);
    }
    e->passed = *position;
}

/* All files grow alike. Different thresholds keep one point from compacting them all. */
static bool needs_compaction(const struct index_tree *tree, uint32_t partition)
{
    return tree->file_bytes > (tree->live_bytes + GARBAGE_BYTES) * (64 + partition % 64) / 32;
}

static int compact(const struct key_index_edit *e, struct key_index_file *file)
{
    char name[NAME_BYTES];
    int fd = open_file(e->index, tree_name(e->partition, e->which, !file->slot, name),
                       O_WRONLY | O_CREAT);

    if (fd < 0)
        return fd;
    int rc = index_tree_copy(&file->tree, e->fd, fd, &file->tree);

    if (rc == 0)
        file->slot = !file->slot;
    close(fd);
    return rc;
}

int key_index_commit(struct key_index_edit *e)
{
    if (e->index == NULL)
        return 0;
    struct key_index_file *file = &e->index->partitions[e->partition].files[e->which];
    int rc = index_edit_finish(&e->tree, &file->tree);

    if (rc == 0)
        file->keys = e->keys;
    if (rc == 0 && needs_compaction(&file->tree, e->partition))
        rc = compact(e, file);
    key_index_abort(e);
    return rc;
}

void key_index_abort(struct key_index_edit *e)
{
    if (e->index == NULL)
        return;
    index_edit_free(&e->tree);
    close(e->fd);
    e->index = NULL;
}

/* The value of a key's entry is digest(8), body_hash(8), type(1), varint members, key. */

enum { TYPE_AT = 16 };

struct indexed_key key_index_decode(const struct index_entry *entry)
{
    ASSERT(entry->name.len == POSITION_BYTES && entry->value.len > TYPE_AT);
    struct indexed_key key = {.key = entry->value,
                              .digest = load_le64(entry->value.data),
                              .body_hash = load_le64(entry->value.data + 8),
                              .type = entry->value.data[TYPE_AT],
                              .expiry_ms = entry->expiry_ms};

    slice_skip(&key.key, TYPE_AT + 1);
    ASSERT(varint_take(&key.key, &key.members));
    memcpy(key.position.b, entry->name.data, POSITION_BYTES);
    return key;
}

void key_index_insert(struct key_index_edit *e, const struct indexed_key *key)
{
    static thread_local uint8_t value[TYPE_AT + 1 + VARINT_MAX + LIMIT_KEY];

    ASSERT(key->key.len <= LIMIT_KEY);
    *store_le64(store_le64(value, key->digest), key->body_hash) = key->type;
    uint8_t *end =
        mempcpy(varint_store(value + TYPE_AT + 1, key->members), key->key.data, key->key.len);

    index_edit_insert(&e->tree, &(struct index_entry){slice_of(key->position.b, POSITION_BYTES),
                                                      slice_of(value, (size_t)(end - value)),
                                                      key->expiry_ms});
    e->keys++;
}

bool key_index_take(struct key_index_edit *e, const struct position *first,
                    const struct position *last, struct indexed_key *key)
{
    struct index_entry entry;

    e->passed = *last;
    if (!index_edit_seek(&e->tree, slice_of(first->b, POSITION_BYTES), &entry))
        return false;
    *key = key_index_decode(&entry);
    if (position_compare(&key->position, last) > 0)
        return false;
    index_edit_remove(&e->tree);
    e->keys--;
    return true;
}

bool key_index_remove(struct key_index_edit *e, struct indexed_key *key)
{
    key_index_move(e, &key->position);
    for (struct indexed_key old; key_index_take(e, &key->position, &key->position, &old);) {
        if (slice_equal(old.key, key->key)) {
            old.key = key->key;
            *key = old;
            return true;
        }
        key_index_insert(e, &old);
    }
    return false;
}
