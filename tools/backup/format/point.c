/* Encodes and decodes the manifest of a recovery point. Every number is a varint. */
#include "tools/backup/format/point.h"

#include "base/varint.h"

/* Each list expands to a conjunction, in the order of the format. */
#define POINT_FIELDS(X, p, flags)                                                                  \
    (X((p)->number) && X((p)->id) && X((p)->archive_id) && X((p)->time_ms) && X((p)->bytes) &&     \
     X((p)->cluster_id) && X((p)->databases) && X(flags) && X((p)->has_field_expiry) &&            \
     X((p)->users_state))
#define CHAIN_FIELDS(X, c)                                                                         \
    (X((c)->previous) && X((c)->files) && X((c)->keys) && X((c)->base_bytes) &&                    \
     X((c)->change_bytes) && X((c)->change_points))
#define CHAIN_TIME_FIELDS(X, c) (X((c)->time_ms) && X((c)->is_behind) && X((c)->generation))
#define FILE_FIELDS(X, f)                                                                          \
    (X((f)->bytes) && X((f)->checksum) && X((f)->keys) && X((f)->revision) && X((f)->seed))
#define EXTENT_FIELDS(X, e)                                                                        \
    (X((e)->pack) && X((e)->pack_bytes) && X((e)->offset) && X((e)->bytes) && X((e)->checksum))

#define PUT(field)  (buf_append_varint(out, field) == 0)
#define TAKE(field) varint_take(rest, &(field))

uint32_t point_chain_of(const struct archive_file *file)
{
    return file->kind == ARCHIVE_SCRIPTS ? POINT_SCRIPTS
           : file->kind == ARCHIVE_ACL   ? POINT_USERS
                                         : file->database;
}

static bool is_joint(const struct point *p)
{
    return p->format == POINT_FORMAT_JOINT;
}

static bool encode_file(const struct point *p, const struct archive_file *f,
                        const struct pack_extents *extents, struct buf *out)
{
    bool ok = PUT(f->kind) && PUT(f->database) && PUT(f->part) && PUT(f->shard_bits) &&
              FILE_FIELDS(PUT, f) && PUT(f->location.count) && (is_joint(p) || PUT(f->is_change));

    for (size_t i = 0; ok && i < f->location.count; i++) {
        const struct pack_extent *e = &extents->items[f->location.first + i];

        ASSERT(!is_joint(p) || (e->point == p->number && e->set_id == p->id));
        ok = EXTENT_FIELDS(PUT, e) && (is_joint(p) || (PUT(e->point) && PUT(e->set_id)));
    }
    return ok;
}

bool point_encode(const struct point *p, const struct archive *a, struct buf *out)
{
    uint64_t flags = (p->format - 1) << 1 | p->db0_linearizable;
    bool ok = POINT_FIELDS(PUT, p, flags) && buf_append_string(out, p->cluster) == 0 &&
              (is_joint(p) || (PUT(p->open_from) && buf_append_string(out, p->open_sets) == 0));

    for (const struct point_chain *c = p->chains; ok && c < p->chains + POINT_CHAINS; c++)
        ok = CHAIN_FIELDS(PUT, c) && buf_append_string(out, c->position) == 0 &&
             (is_joint(p) || (CHAIN_TIME_FIELDS(PUT, c) && buf_append_string(out, c->lacks) == 0));
    for (uint32_t i = 0; ok && i < a->count; i++)
        ok = encode_file(p, &a->files[i], &a->packs->extents, out);
    return ok;
}

bool point_decode(struct slice bytes, struct point *p)
{
    struct slice *rest = &bytes;
    uint64_t flags;

    if (!POINT_FIELDS(TAKE, p, flags))
        return false;
    p->db0_linearizable = flags & 1;
    p->format = (flags >> 1) + 1;
    p->open_from = p->number + 1;
    p->open_sets = slice_str("");
    bool ok = p->format <= POINT_FORMAT_BATCHES && varint_take_string(rest, &p->cluster) &&
              p->cluster.len < LIMIT_NAME && p->databases <= LIMIT_DATABASES &&
              p->users_state <= ARCHIVE_USERS_ALL &&
              (is_joint(p) || (TAKE(p->open_from) && varint_take_string(rest, &p->open_sets)));

    for (struct point_chain *c = p->chains; ok && c < p->chains + POINT_CHAINS; c++) {
        *c = (struct point_chain){.time_ms = p->time_ms};
        ok = CHAIN_FIELDS(TAKE, c) && varint_take_string(rest, &c->position) &&
             (c->previous == 0 || c->previous < p->number) &&
             (is_joint(p) || (CHAIN_TIME_FIELDS(TAKE, c) && varint_take_string(rest, &c->lacks)));
    }
    p->files = bytes;
    return ok;
}

bool point_take_file(struct point *p, struct pack_extents *extents, struct archive_file *file)
{
    struct slice *rest = &p->files;
    uint64_t kind, database, part, bits, count;

    if (!TAKE(kind) || !TAKE(database) || !TAKE(part) || !TAKE(bits) || kind < ARCHIVE_OBJECTS ||
        kind > ARCHIVE_ACL || database >= p->databases || bits > LIMIT_SHARD_BITS ||
        part >= (kind == ARCHIVE_OBJECTS ? ARCHIVE_PARTS : 1u << bits))
        return false;
    *file = (struct archive_file){.kind = (enum archive_kind)kind,
                                  .database = (uint32_t)database,
                                  .part = (uint32_t)part,
                                  .shard_bits = (uint32_t)bits};
    uint64_t is_change = !point_is_base(p, point_chain_of(file));

    if (!FILE_FIELDS(TAKE, file) || !TAKE(count) || !(is_joint(p) || TAKE(is_change)))
        return false;
    file->is_change = is_change != 0;
    file->location = (struct pack_location){p->number, extents->count, count};
    for (struct pack_extent extent = {.point = p->number, .set_id = p->id}; count > 0; count--)
        if (!EXTENT_FIELDS(TAKE, &extent) || extent.bytes > extent.pack_bytes ||
            !(is_joint(p) || (TAKE(extent.point) && TAKE(extent.set_id))) ||
            !pack_add_extent(extents, extent))
            return false;
    return true;
}
