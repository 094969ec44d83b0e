/* Compresses data files into packs, and reads them back. See pack.h. */
#include "tools/backup/format/pack.h"

#include "base/compress.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"

#include <fnmatch.h>
#include <inttypes.h>
#include <stdio.h>

#define FRAME_HEAD     8
#define FRAME_BYTES    ((size_t)256 << 10)
#define PACK_BYTES     ((size_t)16 << 20)
#define SHARED_BYTES   ((size_t)256 << 10) /* of one database in pack 0 */
#define BUFFERED_BYTES ((size_t)256 << 20) /* of all files that are being written */

/* After so many frames in a row that hardly shrink, only a few are compressed. */
enum { FAILURES = 2, RETRY_EVERY = 16 };

/* How many files all threads are writing that have filled a frame. */
static _Atomic uint32_t large_streams;

static const char *name_pack(uint64_t point, uint64_t set_id, uint64_t pack,
                             char name[STORAGE_NAME])
{
    snprintf(name, STORAGE_NAME, "%010" PRIu64 "-%016" PRIx64 "-%010" PRIx64 ".pack", point, set_id,
             pack);
    return name;
}

uint64_t pack_point_of(const char *name)
{
    return fnmatch("[0-9]*-*-*.pack", name, 0) == 0 ? strtoull(name, NULL, 10) : 0;
}

uint64_t pack_set_id_of(const char *name)
{
    return pack_point_of(name) != 0 ? strtoull(name + strcspn(name, "-") + 1, NULL, 16) : 0;
}

static bool out_of_memory(struct pack_set *set)
{
    return storage_fail(set->storage, "", "", "out of memory");
}

bool pack_add_extent(struct pack_extents *extents, struct pack_extent extent)
{
    if (extents->count == extents->capacity && !ARRAY_GROW(extents->items, extents->capacity, 16))
        return false;
    extents->items[extents->count++] = extent;
    return true;
}

void pack_set_free(struct pack_set *set)
{
    ASSERT(!set->upload.is_running);
    free(set->extents.items);
    buf_free(&set->shared);
    buf_free(&set->overflow);
    buf_free(&set->upload.content);
    *set = (struct pack_set){0};
}

void pack_stream_free(struct pack_stream *s)
{
    large_streams -= s->is_large;
    buf_free(&s->plain);
    buf_free(&s->frames);
    free(s->written.items);
    *s = (struct pack_stream){0};
}

uint64_t pack_stored_bytes(const struct pack_set *set, const struct pack_location *location)
{
    uint64_t bytes = 0;

    for (size_t i = 0; i < location->count; i++)
        bytes += set->extents.items[location->first + i].bytes;
    return bytes;
}

/* Frames. */

bool pack_compress(struct slice plain, bool compresses, struct buf *frames)
{
    while (plain.len > 0) {
        size_t len = min_u64(plain.len, FRAME_BYTES);
        uint8_t *head = buf_reserve(frames, FRAME_HEAD + len);

        if (head == NULL)
            return false;
        size_t stored =
            compresses ? compress_encode(slice_of(plain.data, len), head + FRAME_HEAD, len - 1) : 0;

        if (stored == 0) {
            memcpy(head + FRAME_HEAD, plain.data, len);
            stored = len;
        }
        store_le32(store_le32(head, (uint32_t)len), (uint32_t)stored);
        buf_filled(frames, FRAME_HEAD + stored);
        slice_skip(&plain, len);
    }
    return true;
}

bool pack_decompress(struct buf *frames, struct buf *plain)
{
    if (buf_len(frames) < FRAME_HEAD)
        return false;
    const uint8_t *head = buf_head(frames);
    size_t len = load_le32(head), stored = load_le32(head + 4);

    if (len == 0 || len > FRAME_BYTES || stored > buf_len(frames) - FRAME_HEAD)
        return false;
    uint8_t *to = buf_reserve(plain, len);

    if (to == NULL)
        return false;
    if (stored == len)
        memcpy(to, head + FRAME_HEAD, len);
    else if (compress_decode(slice_of(head + FRAME_HEAD, stored), to, len) != 0)
        return false;
    buf_filled(plain, len);
    buf_consume(frames, FRAME_HEAD + stored);
    return true;
}

/* Writing. */

static void *upload(void *arg)
{
    struct pack_set *set = arg;
    struct pack_upload *u = &set->upload;

    u->ok = storage_put_unique(&u->storage, PACK_FOLDER, u->name, buf_slice(&u->content));
    set->stored += u->ok;
    return NULL;
}

static bool join_upload(struct pack_set *set)
{
    struct pack_upload *u = &set->upload;

    if (!u->is_running)
        return true;
    pthread_join(u->thread, NULL);
    u->is_running = false;
    set->storage->answered_us = u->storage.answered_us;
    if (!u->ok)
        memcpy(set->storage->why, u->storage.why, sizeof u->storage.why);
    return u->ok;
}

bool pack_await(struct pack_set *set)
{
    bool ok = join_upload(set);

    buf_free(&set->upload.content);
    return ok;
}

/* It takes the content, and leaves the empty buffer of the last pack. */
static bool put_pack(struct pack_set *set, uint64_t pack, struct buf *content)
{
    struct pack_upload *u = &set->upload;

    if (!join_upload(set))
        return false;
    if (set->cancelled)
        return storage_fail(set->storage, "", "", "an unfinished copy is no longer needed");
    struct buf spare = u->content;

    *u = (struct pack_upload){.storage = *set->storage, .content = *content};
    *content = spare;
    buf_clear(content);
    name_pack(set->point, set->id, pack, u->name);
    u->storage.guards_uploads = set->is_unattended && set->stored > 0;
    int error = pthread_create(&u->thread, NULL, upload, set);

    u->is_running = error == 0;
    return error == 0 ||
           storage_fail(set->storage, "", "", "cannot start a thread: %s", strerror(error));
}

/* For a pack of several files. Their extents learn its size only now. */
static bool seal_pack(struct pack_set *set, uint64_t pack, struct buf *content)
{
    if (buf_len(content) == 0)
        return true;
    for (size_t i = 0; i < set->extents.count; i++)
        if (set->extents.items[i].pack == pack)
            set->extents.items[i].pack_bytes = buf_len(content);
    return put_pack(set, pack, content);
}

/* The packs of one file are neighbours in a listing, so they are fetched together. */
static uint64_t next_pack(struct pack_set *set, uint32_t part)
{
    return (uint64_t)set->chain << 40 | (uint64_t)part << 32 | ++set->packs;
}

static struct pack_extent extent_of(const struct pack_set *set, const struct pack_stream *s,
                                    uint64_t pack, uint64_t offset)
{
    size_t len = buf_len(&s->frames);

    return (struct pack_extent){
        set->point, set->id, pack, len, offset, len, hash64(buf_head(&s->frames), len)};
}

static bool end_frame(struct pack_set *set, struct pack_stream *s)
{
    size_t before = buf_len(&s->frames);
    bool tries = ++s->failures <= FAILURES || s->failures % RETRY_EVERY == 0;
    bool ok = pack_compress(buf_slice(&s->plain), tries, &s->frames);

    if (buf_len(&s->frames) - before < FRAME_BYTES - FRAME_BYTES / 8)
        s->failures = 0;
    buf_clear(&s->plain);
    return ok || out_of_memory(set);
}

bool pack_write(struct pack_set *set, struct pack_stream *s, uint32_t part, uint32_t parts,
                struct slice bytes)
{
    size_t share = BUFFERED_BYTES / max_u64(parts, large_streams);
    size_t most = clamp_u64(share, 2 * FRAME_BYTES, PACK_BYTES) - FRAME_BYTES - FRAME_HEAD;

    while (bytes.len > 0) {
        size_t len = min_u64(bytes.len, FRAME_BYTES - buf_len(&s->plain));

        if (buf_append(&s->plain, bytes.data, len) != 0)
            return out_of_memory(set);
        slice_skip(&bytes, len);
        if (buf_len(&s->plain) < FRAME_BYTES)
            break;
        large_streams += !s->is_large;
        s->is_large = true;
        if (!end_frame(set, s))
            return false;
        if (buf_len(&s->frames) < most)
            continue;
        uint64_t pack = next_pack(set, part);

        if (!pack_add_extent(&s->written, extent_of(set, s, pack, 0)))
            return out_of_memory(set);
        if (!put_pack(set, pack, &s->frames))
            return false;
    }
    return true;
}

static bool place_last_extent(struct pack_set *set, struct pack_stream *s)
{
    size_t len = buf_len(&s->frames);
    bool is_shared = buf_len(&set->shared) + len <= SHARED_BYTES;
    struct buf *content = is_shared ? &set->shared : &set->overflow;

    if (!is_shared && buf_len(content) + len > PACK_BYTES &&
        !seal_pack(set, set->overflow_pack, content))
        return false;
    if (!is_shared && buf_len(content) == 0)
        set->overflow_pack = next_pack(set, 0);
    struct pack_extent extent =
        extent_of(set, s, is_shared ? 0 : set->overflow_pack, buf_len(content));

    return (pack_add_extent(&s->written, extent) &&
            buf_append(content, buf_head(&s->frames), len) == 0) ||
           out_of_memory(set);
}

bool pack_end_file(struct pack_set *set, struct pack_stream *s, struct pack_location *location)
{
    if (!end_frame(set, s) || (buf_len(&s->frames) > 0 && !place_last_extent(set, s)))
        return false;
    *location = (struct pack_location){set->point, set->extents.count, s->written.count};
    for (size_t i = 0; i < s->written.count; i++)
        if (!pack_add_extent(&set->extents, s->written.items[i]))
            return out_of_memory(set);
    pack_stream_free(s);
    return true;
}

bool pack_end_database(struct pack_set *set)
{
    return seal_pack(set, set->overflow_pack, &set->overflow) && pack_await(set);
}

bool pack_adopt(struct pack_set *set, const struct pack_set *from, struct pack_location *location)
{
    size_t first = set->extents.count;

    ASSERT(buf_len(&from->overflow) == 0 && from->point <= set->point);
    for (size_t i = 0; i < location->count; i++) {
        struct pack_extent extent = from->extents.items[location->first + i];

        if (extent.pack == 0) {
            const uint8_t *bytes = buf_head(&from->shared) + extent.offset;

            extent.point = set->point;
            extent.set_id = set->id;
            extent.offset = buf_len(&set->shared);
            if (buf_append(&set->shared, bytes, extent.bytes) != 0)
                return out_of_memory(set);
        }
        if (!pack_add_extent(&set->extents, extent))
            return out_of_memory(set);
    }
    *location = (struct pack_location){set->point, first, location->count};
    return true;
}

bool pack_end_point(struct pack_set *set)
{
    return seal_pack(set, 0, &set->shared) && pack_await(set);
}

/* Reading. */

static struct storage_file *find_pack(struct pack_set *set, const struct pack_extent *extent)
{
    char name[STORAGE_NAME];
    struct storage_file *file =
        storage_find(set->folder, name_pack(extent->point, extent->set_id, extent->pack, name));

    if (file != NULL && file->bytes == extent->pack_bytes)
        return file;
    if (!storage_confirm_entry(set->folder, name))
        return NULL;
    if (file == NULL)
        storage_fail(set->storage, PACK_FOLDER, name, "the file is missing");
    else
        storage_fail(set->storage, PACK_FOLDER, name,
                     "the file is %s: it has %" PRIu64 " bytes instead of %" PRIu64,
                     file->bytes < extent->pack_bytes ? "truncated" : "too long", file->bytes,
                     extent->pack_bytes);
    return NULL;
}

bool pack_want(struct pack_set *set, const struct pack_location *location)
{
    for (size_t i = 0; i < location->count; i++) {
        struct storage_file *file = find_pack(set, &set->extents.items[location->first + i]);

        if (file == NULL)
            return false;
        file->wanted = true;
        file->reads++;
    }
    return true;
}

void pack_want_none(struct pack_set *set)
{
    for (size_t i = 0; i < set->folder->count; i++) {
        set->folder->files[i].wanted = false;
        set->folder->files[i].reads = 0;
    }
}

static bool has_checksum(struct slice bytes, uint64_t checksum)
{
    return hash64(bytes.data, bytes.len) == checksum;
}

static bool read_extent(struct pack_set *set, struct pack_stream *s,
                        const struct pack_location *location)
{
    const struct pack_extent *extent = &set->extents.items[location->first + s->next_extent++];
    struct storage_file *file = find_pack(set, extent);
    struct storage_range range = {extent->offset, extent->bytes, has_checksum, extent->checksum};

    return file != NULL && storage_read(set->folder, file, range, &s->frames);
}

bool pack_read(struct pack_set *set, struct pack_stream *s, const struct pack_location *location,
               uint8_t *to, size_t len)
{
    while (len > 0) {
        if (buf_len(&s->frames) == 0 && s->next_extent < location->count &&
            !read_extent(set, s, location))
            return false;
        if (buf_len(&s->plain) == 0 && !pack_decompress(&s->frames, &s->plain))
            return storage_fail(set->storage, PACK_FOLDER, "",
                                "cannot decompress a file of point %" PRIu64, location->point);
        size_t n = min_u64(len, buf_len(&s->plain));

        memcpy(to, buf_head(&s->plain), n);
        buf_consume(&s->plain, n);
        to += n;
        len -= n;
    }
    return true;
}
