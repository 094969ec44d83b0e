/* Finds, reads, merges and prunes the manifests of an archive. See timeline.h. */
#include "tools/backup/format/timeline.h"

#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "tools/backup/format/point_hold.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

/* A name is a point's number and one of these. */
#define MANIFEST ".manifest"
#define INDEX    ".index"  /* the group that starts with this number */
#define OLDEST   ".oldest" /* the points before this one are given up */
#define NEWEST   ".newest" /* this point was committed */
#define DIGITS   10

#define CHECKED_FROM 16 /* after the magic and the checksum */
#define HEADER_BYTES 20

static const uint8_t magic[8] = {'C', 'W', 'P', 'O', 'I', 'N', 'T', 'S'};

static const char *name_file(uint64_t number, const char *suffix, char name[STORAGE_NAME])
{
    snprintf(name, STORAGE_NAME, "%0*" PRIu64 "%s", DIGITS, number, suffix);
    return name;
}

static bool parse_name(const struct storage_file *file, const char *suffix, uint64_t *number)
{
    *number = strtoull(file->name, NULL, 10);
    return strspn(file->name, "0123456789") == DIGITS && strcmp(file->name + DIGITS, suffix) == 0;
}

static struct storage_file *find_file(const struct timeline *t, uint64_t number, const char *suffix)
{
    char name[STORAGE_NAME];

    return storage_find(&t->points, name_file(number, suffix, name));
}

static uint64_t group_of(uint64_t number)
{
    return number - number % TIMELINE_GROUP;
}

static bool out_of_memory(struct storage *s)
{
    return storage_fail(s, "", "", "out of memory");
}

/* Files of manifests. */

/* A file has the newest format of its manifests, so that an older tool refuses it. */
static uint32_t format_of(struct slice plain)
{
    uint64_t format = POINT_FORMAT_JOINT;
    struct point p;

    for (struct slice manifest; varint_take_string(&plain, &manifest);)
        if (point_decode(manifest, &p))
            format = max_u64(format, p.format);
    return (uint32_t)format;
}

static bool write_file(struct storage *s, uint64_t number, const char *suffix, struct slice plain)
{
    uint8_t header[HEADER_BYTES] = {0};
    char name[STORAGE_NAME];
    struct buf bytes = {0};

    memcpy(header, magic, sizeof magic);
    store_le32(header + CHECKED_FROM, format_of(plain));
    bool ok = buf_append(&bytes, header, sizeof header) == 0 && pack_compress(plain, true, &bytes);

    if (ok) {
        /* The seed exposes a file that was renamed. */
        store_le64(
            buf_head(&bytes) + sizeof magic,
            hash64_seed(buf_head(&bytes) + CHECKED_FROM, buf_len(&bytes) - CHECKED_FROM, number));
        ok = storage_put(s, TIMELINE_FOLDER, name_file(number, suffix, name), buf_slice(&bytes));
    } else {
        out_of_memory(s);
    }
    buf_free(&bytes);
    return ok;
}

static bool is_sealed(struct slice bytes, uint64_t number)
{
    return bytes.len >= HEADER_BYTES && memcmp(bytes.data, magic, sizeof magic) == 0 &&
           load_le64(bytes.data + sizeof magic) ==
               hash64_seed(bytes.data + CHECKED_FROM, bytes.len - CHECKED_FROM, number);
}

static bool decode_file(struct storage *s, const char *name, struct buf *bytes, struct buf *plain)
{
    const uint8_t *p = buf_head(bytes);

    if (load_le32(p + CHECKED_FROM) > POINT_FORMAT_BATCHES) {
        s->unreachable = true;
        return storage_fail(s, TIMELINE_FOLDER, name,
                            "the file needs a newer version of clockwise");
    }
    buf_consume(bytes, HEADER_BYTES);
    while (buf_len(bytes) > 0)
        if (!pack_decompress(bytes, plain))
            return storage_fail(s, TIMELINE_FOLDER, name, "cannot decompress it");
    return true;
}

/* Append the file's manifests, or nothing. */
static bool read_file(struct timeline *t, struct storage_file *file, struct buf *plain)
{
    size_t before = buf_len(plain);
    struct buf bytes = {0};
    struct storage_range all = {0, file->bytes, is_sealed, strtoull(file->name, NULL, 10)};
    bool ok = storage_read(&t->points, file, all, &bytes) &&
              decode_file(t->storage, file->name, &bytes, plain);

    if (!ok)
        buf_truncate(plain, before);
    buf_free(&bytes);
    return ok;
}

static struct timeline_group *load_group(struct timeline *t, uint64_t first)
{
    struct timeline_group *g = first == group_of(t->newest) ? &t->newest_group : &t->other_group;

    if (g->loaded && g->first == first)
        return g;
    struct storage_file *file = find_file(t, first, INDEX);

    buf_free(&g->bytes);
    *g = (struct timeline_group){.loaded = true, .first = first};
    g->indexed = file != NULL && read_file(t, file, &g->bytes);
    for (uint64_t i = 0; !g->indexed && !t->storage->unreachable && i < TIMELINE_GROUP; i++)
        if ((file = find_file(t, first + i, MANIFEST)) != NULL)
            read_file(t, file, &g->bytes);
    for (struct slice rest = buf_slice(&g->bytes), manifest;
         varint_take_string(&rest, &manifest);) {
        struct slice fields = manifest;
        uint64_t number;

        if (varint_take(&fields, &number) && group_of(number) == first)
            g->manifests[number - first] = manifest;
    }
    return g;
}

/* Say which file is at fault for a point that its group lacks. */
static void explain_gap(struct timeline *t, const struct timeline_group *g, uint64_t number)
{
    struct storage_file *file = find_file(t, number, MANIFEST);
    bool lacks_index = buf_len(&g->bytes) == 0 && g->first + TIMELINE_GROUP < group_of(t->newest);
    char name[STORAGE_NAME];
    struct buf plain = {0};

    if (file == NULL && !g->indexed)
        file = find_file(t, g->first, INDEX);
    if (file == NULL && !(storage_confirm_entry(&t->points, name_file(number, MANIFEST, name)) &&
                          storage_confirm_entry(&t->points, name_file(g->first, INDEX, name))))
        return;
    if (file == NULL)
        storage_fail(t->storage, TIMELINE_FOLDER,
                     lacks_index ? name_file(g->first, INDEX, name)
                                 : name_file(number, MANIFEST, name),
                     "the file is missing");
    else if (read_file(t, file, &plain))
        storage_fail(t->storage, TIMELINE_FOLDER, file->name, "the file is malformed");
    buf_free(&plain);
}

bool timeline_get(struct timeline *t, uint64_t number, struct point *p)
{
    const struct timeline_group *g = load_group(t, group_of(number));

    if (point_decode(g->manifests[number - g->first], p))
        return true;
    t->broken = number;
    if (!t->storage->unreachable)
        explain_gap(t, g, number);
    return false;
}

/* Times rise with the numbers, so a bisection finds the last point that may qualify. It stops at an unreadable one. */
static uint64_t bound_search(struct timeline *t, uint64_t time_ms)
{
    uint64_t low = t->oldest, high = t->newest;
    struct point p;

    while (time_ms != UINT64_MAX && low + TIMELINE_GROUP < high &&
           timeline_get(t, low + (high - low) / 2, &p))
        *(p.time_ms <= time_ms ? &low : &high) = p.number;
    return high;
}

bool timeline_find(struct timeline *t, uint64_t time_ms, struct point *p)
{
    for (uint64_t number = bound_search(t, time_ms);
         number >= t->oldest && !t->storage->unreachable; number--)
        if (timeline_get(t, number, p) && p->time_ms <= time_ms)
            return true;
    return false;
}

/* Opening. */

bool timeline_is_archive(const char *path)
{
    if (storage_is_remote(path))
        return true;
    int dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (dir < 0)
        return false;
    bool found =
        faccessat(dir, TIMELINE_FOLDER, F_OK, 0) == 0 || faccessat(dir, PACK_FOLDER, F_OK, 0) == 0;

    close(dir);
    return found;
}

static void note_file(struct timeline *t, struct storage_file *file)
{
    uint64_t number;

    if (parse_name(file, MANIFEST, &number)) {
        file->wanted = find_file(t, group_of(number), INDEX) == NULL;
    } else if (parse_name(file, INDEX, &number)) {
        file->wanted = true;
        number += TIMELINE_GROUP - 1;
    } else if (parse_name(file, OLDEST, &number)) {
        t->oldest = max_u64(t->oldest, number);
    } else if (!parse_name(file, NEWEST, &number)) {
        return;
    }
    t->newest = max_u64(t->newest, number);
}

static bool list_points(struct timeline *t)
{
    storage_folder_free(&t->points);
    if (!storage_list(t->storage, TIMELINE_FOLDER, &t->points))
        return false;
    for (size_t i = 0; i < t->points.count; i++)
        note_file(t, &t->points.files[i]);
    return true;
}

bool timeline_open(struct timeline *t, struct storage *s)
{
    uint64_t begun = 0;

    *t = (struct timeline){.storage = s, .oldest = 1};
    s->unreachable = false;
    /* In this order, each listed point has its packs listed, even while a writer adds more. */
    if (!list_points(t) || !storage_list(s, PACK_FOLDER, &t->packs))
        return false;
    for (size_t i = 0; i < t->packs.count; i++)
        begun = max_u64(begun, pack_point_of(t->packs.files[i].name));
    /* A pack proves that the point before it was committed. That manifest is either new or lost. */
    if (begun > t->newest + 1) {
        storage_folder_free(&t->packs);
        if (!list_points(t) || !storage_list(s, PACK_FOLDER, &t->packs))
            return false;
        t->newest = max_u64(t->newest, begun - 1);
    }
    t->has_unfinished = begun > t->newest;
    /* Read these now, because the writer will replace them by an index. */
    load_group(t, group_of(t->newest));
    return !s->unreachable;
}

void timeline_close(struct timeline *t)
{
    storage_folder_free(&t->points);
    storage_folder_free(&t->packs);
    buf_free(&t->newest_group.bytes);
    buf_free(&t->other_group.bytes);
}

/* A point as a backup. */

static bool describe(struct timeline *t, const struct point *p, struct archive *a)
{
    archive_close(a);
    *a = (struct archive){.path = t->storage->path,
                          .dir = -1,
                          .id = p->archive_id,
                          .started_ms = p->time_ms,
                          .databases = (uint32_t)p->databases,
                          .db0_linearizable = p->db0_linearizable != 0,
                          .has_field_expiry = p->has_field_expiry != 0,
                          .users_state = (enum archive_users)p->users_state,
                          .point_id = p->id,
                          .object_keys = p->chains[0].keys,
                          .packs = malloc(sizeof *a->packs)};
    if (a->packs == NULL)
        return out_of_memory(t->storage);
    *a->packs = (struct pack_set){.storage = t->storage, .folder = &t->packs};
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        a->times_ms[database] = p->chains[database].time_ms;
    memcpy(a->cluster, p->cluster.data, p->cluster.len);
    return true;
}

static bool add_files(struct timeline *t, struct point *p, uint32_t chains, struct archive *a,
                      size_t *capacity)
{
    char name[STORAGE_NAME];

    t->broken = p->number;
    name_file(p->number, MANIFEST, name);
    if (p->archive_id != a->id)
        return storage_fail(t->storage, TIMELINE_FOLDER, name,
                            "the file and a later manifest belong to different archives");
    while (p->files.len > 0) {
        if (a->count == *capacity && !ARRAY_GROW(a->files, *capacity, 64))
            return out_of_memory(t->storage);
        struct archive_file *file = &a->files[a->count];

        if (!point_take_file(p, &a->packs->extents, file))
            return storage_fail(t->storage, TIMELINE_FOLDER, name, "the file is malformed");
        if (chains & 1u << point_chain_of(file))
            a->count++;
        else
            a->packs->extents.count = file->location.first;
    }
    return true;
}

static int compare_files(const void *left, const void *right)
{
    const struct archive_file *a = left, *b = right;

    if (point_chain_of(a) != point_chain_of(b))
        return point_chain_of(a) < point_chain_of(b) ? -1 : 1;
    /* Extents are numbered in the order in which a point's files were written. */
    if (a->location.point == b->location.point)
        return (a->location.first > b->location.first) - (a->location.first < b->location.first);
    return a->location.point < b->location.point ? -1 : 1;
}

/* Follow all chains back at once, so that each group is decoded once. */
static bool add_chains(struct timeline *t, uint64_t number, uint32_t chains, struct archive *a)
{
    uint64_t next[POINT_CHAINS];
    size_t capacity = 0;
    struct point p;

    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        next[chain] = chains & 1u << chain ? number : 0;
    while (number > 0) {
        uint32_t here = 0;

        if (!timeline_get(t, number, &p))
            return false;
        number = 0;
        for (uint32_t chain = 0; chain < POINT_CHAINS; chain++) {
            if (next[chain] == p.number) {
                here |= 1u << chain;
                next[chain] = p.chains[chain].previous;
            }
            number = max_u64(number, next[chain]);
        }
        if (!add_files(t, &p, here, a, &capacity))
            return false;
    }
    return true;
}

bool timeline_resolve(struct timeline *t, uint64_t number, uint32_t chains, struct archive *a)
{
    struct point p;

    t->broken = number;
    if (!timeline_get(t, number, &p) || !describe(t, &p, a) || !add_chains(t, number, chains, a))
        return false;
    if (a->count > 0)
        qsort(a->files, a->count, sizeof *a->files, compare_files);
    for (uint32_t i = 0; i < a->count; i++) {
        t->broken = a->files[i].location.point;
        if (!pack_want(a->packs, &a->files[i].location))
            return false;
    }
    return true;
}

bool timeline_resolve_own(struct timeline *t, uint64_t number, struct archive *a)
{
    struct point p;

    return timeline_get(t, number, &p) && describe(t, &p, a) &&
           add_files(t, &p, POINT_ALL_CHAINS, a, &(size_t){0});
}

bool timeline_check_kept(struct timeline *t, uint64_t number)
{
    struct timeline now = {.storage = t->storage};
    bool ok = list_points(&now);

    timeline_close(&now);
    return ok &&
           (number >= now.oldest ||
            storage_fail(t->storage, "", "",
                         "--keep has just removed recovery point %" PRIu64 ": choose a later one",
                         number));
}

/* Changes. */

bool timeline_commit(struct storage *s, uint64_t number, struct slice manifest)
{
    struct buf plain = {0};
    bool ok = buf_append_string(&plain, manifest) == 0
                  ? write_file(s, number, MANIFEST, buf_slice(&plain))
                  : out_of_memory(s);

    buf_free(&plain);
    return ok;
}

bool timeline_mark_newest(struct storage *s, uint64_t number)
{
    char name[STORAGE_NAME];

    return storage_put(s, TIMELINE_FOLDER, name_file(number, NEWEST, name), slice_str(""));
}

/* An index must not hide a manifest that is unreadable now, and that somebody may yet repair. */
static bool is_complete(const struct timeline *t, const struct timeline_group *g)
{
    for (uint64_t i = 0; i < TIMELINE_GROUP; i++)
        if (g->manifests[i].len == 0 &&
            (g->first + i >= t->oldest || find_file(t, g->first + i, MANIFEST) != NULL))
            return false;
    return true;
}

bool timeline_compact(struct timeline *t)
{
    uint64_t number, examined = UINT64_MAX, current = group_of(t->newest);

    ASSERT(!t->storage->unreachable);
    for (size_t i = 0; i < t->points.count; i++) {
        if (parse_name(&t->points.files[i], NEWEST, &number))
            t->points.files[i].obsolete = number < t->newest;
        if (!parse_name(&t->points.files[i], MANIFEST, &number) || number >= current)
            continue;
        const struct timeline_group *g = load_group(t, group_of(number));

        if (t->storage->unreachable ||
            (g->first != examined && !g->indexed && is_complete(t, g) &&
             !write_file(t->storage, g->first, INDEX, buf_slice(&g->bytes))))
            return false;
        examined = g->first;
        /* The manifests stay for one more group, for readers whose listing lacks the index. */
        t->points.files[i].obsolete = g->indexed && g->first + TIMELINE_GROUP < current;
        ASSERT(!t->points.files[i].obsolete ||
               (number < t->newest && !find_file(t, g->first, INDEX)->obsolete));
    }
    return storage_delete(&t->points);
}

/* A later point needs nothing from before `oldest` that `oldest` does not need. */
static bool want_only_needed(struct timeline *t, uint64_t oldest)
{
    struct archive a = {.dir = -1};
    struct storage_file *file;

    for (size_t i = 0; i < t->packs.count; i++)
        t->packs.files[i].wanted = false;
    bool ok = timeline_resolve(t, oldest, POINT_ALL_CHAINS, &a);

    for (size_t i = 0; ok && i < t->points.count; i++)
        t->points.files[i].wanted = false;
    for (uint32_t i = 0; ok && i < a.count; i++) {
        if ((file = find_file(t, a.files[i].location.point, MANIFEST)) != NULL)
            file->wanted = true;
        if ((file = find_file(t, group_of(a.files[i].location.point), INDEX)) != NULL)
            file->wanted = true;
    }
    archive_close(&a);
    return ok;
}

/* Nothing that a kept point has written or needs may be deleted. */
static void assert_prunable(const struct timeline *t, uint64_t oldest)
{
    uint64_t number;

    for (size_t i = 0; i < t->packs.count; i++) {
        const struct storage_file *file = &t->packs.files[i];

        ASSERT(!file->obsolete || (!file->wanted && pack_point_of(file->name) < oldest));
    }
    for (size_t i = 0; i < t->points.count; i++) {
        const struct storage_file *file = &t->points.files[i];

        if (!file->obsolete)
            continue;
        ASSERT(!file->wanted && !parse_name(file, NEWEST, &number));
        ASSERT(parse_name(file, INDEX, &number) ? number + TIMELINE_GROUP <= oldest
                                                : number < oldest);
    }
}

/* The marker comes first, so that an interruption leaves no point without its files. It is empty, so that it fits on a full
 * disk. A restore that has not seen it has stored its hold by now. */
static bool give_up_before(struct timeline *t, uint64_t oldest, bool *is_held)
{
    char name[STORAGE_NAME];
    struct storage_folder now = {0};
    bool ok =
        (oldest == t->oldest || storage_put(t->storage, TIMELINE_FOLDER,
                                            name_file(oldest, OLDEST, name), slice_str(""))) &&
        storage_list(t->storage, TIMELINE_FOLDER, &now);

    *is_held = point_hold_find_oldest(&now) < oldest;
    storage_folder_free(&now);
    return ok;
}

bool timeline_prune(struct timeline *t, uint64_t oldest, uint64_t *freed_bytes)
{
    uint64_t number;
    struct point p;
    bool is_held;

    ASSERT(oldest >= t->oldest && oldest <= t->newest);
    *freed_bytes = 0;
    if (!want_only_needed(t, oldest) || !timeline_get(t, oldest, &p) ||
        !give_up_before(t, oldest, &is_held))
        return false;
    if (is_held)
        return true;
    for (size_t i = 0; i < t->packs.count; i++) {
        struct storage_file *file = &t->packs.files[i];

        number = pack_point_of(file->name);
        file->obsolete = !file->wanted && number > 0 && number < min_u64(oldest, p.open_from);
        *freed_bytes += file->obsolete ? file->bytes : 0;
    }
    for (size_t i = 0; i < t->points.count; i++) {
        struct storage_file *file = &t->points.files[i];

        if (parse_name(file, INDEX, &number))
            file->obsolete = !file->wanted && number < group_of(oldest);
        else if (parse_name(file, MANIFEST, &number) || parse_name(file, OLDEST, &number))
            file->obsolete = !file->wanted && number < oldest;
        *freed_bytes += file->obsolete ? file->bytes : 0;
    }
    assert_prunable(t, oldest);
    return storage_delete(&t->packs) && storage_delete(&t->points);
}
