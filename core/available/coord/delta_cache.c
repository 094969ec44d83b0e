/* The versions that serve as bases of deltas. See delta_cache.h. Runs in workers and in the simulator. */
#include "core/available/coord/delta_cache.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/available/coord/delta.h"
#include "core/available/object/object_codec.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/pages/page.h"

enum {
    LENGTH_AT = 4, /* in the head of an object and of a delta */
    CHECKSUM_AT = 8,
    SETTLED_US = 1000000, /* so long after a change, the replicas are assumed to be equal */
    IDLE_US = 60000000
};

struct version {
    size_t users, len;
    uint8_t bytes[];
};

struct peer_versions {
    struct peer_versions *next;
    uint16_t member;
    struct version *sent, *received;
    uint64_t sent_us, received_us;
};

/* Two keys with one ID would share an entry. That only makes for bad bases. */
struct delta_entry {
    struct hashmap_node node;
    struct delta_entry *older, *newer;
    struct version *origin;
    struct peer_versions *peers;
    uint64_t origin_us, replaced_us, used_us;
};

/* ---- Versions. */

static struct slice bytes_of(const struct version *v)
{
    return v != NULL ? slice_of(v->bytes, v->len) : slice_of(NULL, 0);
}

static bool has_checksum(struct slice object, uint64_t checksum)
{
    return object.len >= OBJECT_HEAD && load_le64(object.data + CHECKSUM_AT) == checksum;
}

static struct version *find_version(const struct delta_entry *e, uint64_t checksum)
{
    for (const struct peer_versions *p = e->peers; p != NULL; p = p->next) {
        if (has_checksum(bytes_of(p->sent), checksum))
            return p->sent;
        if (has_checksum(bytes_of(p->received), checksum))
            return p->received;
    }
    return has_checksum(bytes_of(e->origin), checksum) ? e->origin : NULL;
}

static void release(struct delta_cache *d, struct version *v)
{
    if (v == NULL || --v->users > 0)
        return;
    d->bytes -= sizeof *v + v->len;
    free(v);
}

/* Without memory the slot becomes empty. */
static void keep(struct delta_cache *d, const struct delta_entry *e, struct version **slot,
                 struct slice object)
{
    struct version *v = find_version(e, load_le64(object.data + CHECKSUM_AT));

    if (v != NULL && slice_equal(bytes_of(v), object)) {
        v->users++;
    } else if ((v = malloc(sizeof *v + object.len)) != NULL) {
        *v = (struct version){.users = 1, .len = object.len};
        memcpy(v->bytes, object.data, object.len);
        d->bytes += sizeof *v + v->len;
    }
    release(d, *slot);
    *slot = v;
}

/* ---- Entries. */

uint64_t delta_cache_key_id(const struct delta_cache *d, struct slice object)
{
    struct slice key;

    ASSERT(object_peek_key(object, &key) == 0);
    return hash64_seed(key.data, key.len, d->conf.seed) % INT64_MAX + 1;
}

static void unlink_entry(struct delta_cache *d, const struct delta_entry *e)
{
    *(e == d->oldest ? &d->oldest : &e->older->newer) = e->newer;
    *(e == d->newest ? &d->newest : &e->newer->older) = e->older;
}

static void evict_oldest(struct delta_cache *d)
{
    struct delta_entry *e = d->oldest;

    unlink_entry(d, e);
    while (e->peers != NULL) {
        struct peer_versions *p = e->peers;

        e->peers = p->next;
        release(d, p->sent);
        release(d, p->received);
        d->bytes -= sizeof *p;
        free(p);
    }
    release(d, e->origin);
    hashmap_remove(&d->entries, &e->node);
    d->bytes -= sizeof *e;
    free(e);
}

static void trim(struct delta_cache *d)
{
    while (d->oldest != NULL && d->bytes > d->conf.memory_bytes)
        evict_oldest(d);
}

/* The entry of the object's key, as the newest one. NULL without memory. */
static struct delta_entry *use_entry(struct delta_cache *d, struct slice object, uint64_t now_us)
{
    uint64_t id = delta_cache_key_id(d, object);
    struct delta_entry *e = hashmap_find(&d->entries, id);

    ASSERT(delta_cache_takes(d, object));
    if (e != NULL) {
        unlink_entry(d, e);
    } else {
        e = calloc(1, sizeof *e);
        if (e == NULL)
            return NULL;
        hashmap_add(&d->entries, &e->node, id);
        d->bytes += sizeof *e;
    }
    e->older = d->newest;
    e->newer = NULL;
    *(d->newest != NULL ? &d->newest->newer : &d->oldest) = e;
    d->newest = e;
    e->used_us = now_us;
    return e;
}

static struct peer_versions *find_peer(const struct delta_entry *e, uint16_t member)
{
    struct peer_versions *p = e != NULL ? e->peers : NULL;

    while (p != NULL && p->member != member)
        p = p->next;
    return p;
}

static struct peer_versions *use_peer(struct delta_cache *d, struct delta_entry *e, uint16_t member)
{
    struct peer_versions *p = find_peer(e, member);

    if (p == NULL && e != NULL && (p = malloc(sizeof *p)) != NULL) {
        *p = (struct peer_versions){.next = e->peers, .member = member};
        e->peers = p;
        d->bytes += sizeof *p;
    }
    return p;
}

void delta_cache_note_replaced(struct delta_cache *d, struct slice object, uint64_t now_us)
{
    struct delta_entry *e = use_entry(d, object, now_us);

    if (e == NULL)
        return;
    if (e->origin == NULL || now_us >= e->replaced_us + SETTLED_US) {
        keep(d, e, &e->origin, object);
        e->origin_us = now_us;
    }
    e->replaced_us = now_us;
    trim(d);
}

void delta_cache_note_sent(struct delta_cache *d, uint16_t member, struct slice object,
                           uint64_t now_us)
{
    struct delta_entry *e = use_entry(d, object, now_us);
    struct peer_versions *p = use_peer(d, e, member);

    if (p != NULL) {
        keep(d, e, &p->sent, object);
        p->sent_us = now_us;
    }
    trim(d);
}

void delta_cache_note_received(struct delta_cache *d, uint16_t member, struct slice object,
                               uint64_t now_us)
{
    struct delta_entry *e = use_entry(d, object, now_us);
    struct peer_versions *p = use_peer(d, e, member);

    if (p != NULL) {
        keep(d, e, &p->received, object);
        p->received_us = now_us;
    }
    trim(d);
}

struct slice delta_cache_last_sent(const struct delta_cache *d, uint64_t key_id, uint16_t member)
{
    const struct peer_versions *p = find_peer(hashmap_find(&d->entries, key_id), member);

    return bytes_of(p != NULL ? p->sent : NULL);
}

uint64_t delta_cache_expire(struct delta_cache *d, uint64_t now_us)
{
    while (d->oldest != NULL && d->oldest->used_us + IDLE_US <= now_us)
        evict_oldest(d);
    if (d->oldest != NULL)
        return d->oldest->used_us + IDLE_US;
    ASSERT(d->bytes == 0);
    if (d->packed.capacity + d->unpacked.capacity > 0) {
        buf_free(&d->packed);
        buf_free(&d->unpacked);
    }
    return UINT64_MAX;
}

void delta_cache_free(struct delta_cache *d)
{
    delta_cache_expire(d, UINT64_MAX);
    hashmap_free(&d->entries);
}

/* ---- Deltas. */

static const struct version *choose_base(const struct delta_entry *e, uint16_t member)
{
    const struct peer_versions *p = find_peer(e, member);

    if (p == NULL)
        return e->origin;
    /* A peer that is still writing may have dropped the version that came from it last. */
    if (p->received_us > p->sent_us && (e->origin == NULL || p->received_us < e->origin_us))
        return p->received;
    return p->sent != NULL ? p->sent : e->origin;
}

/* Very many edits come from one long command. And new roots have absorbed the edits of the base. */
static bool has_only_new_edits(struct slice object, struct slice base)
{
    struct buf roots = {0}, base_roots = {0};
    struct object o;
    size_t edit_bytes;

    if (object.len <= DELTA_LEAST_BYTES || object_open(&o, object) != 0 ||
        !object_mergeable_is_paged(&o))
        return false;
    bool is_new = object.len > (size_t)16 * PAGE_LEAF_BYTES ||
                  (o.sibling_count == 1 && object_mergeable_trees(&o, &roots, &edit_bytes) == 0 &&
                   edit_bytes > DELTA_LEAST_BYTES && object_open(&o, base) == 0 &&
                   object_mergeable_trees(&o, &base_roots, &edit_bytes) == 0 &&
                   !slice_equal(buf_slice(&roots), buf_slice(&base_roots)));

    buf_free(&roots);
    buf_free(&base_roots);
    return is_new;
}

struct slice delta_cache_pack(struct delta_cache *d, uint16_t member, struct slice object)
{
    const struct delta_entry *e = hashmap_find(&d->entries, delta_cache_key_id(d, object));
    const struct version *base = e != NULL ? choose_base(e, member) : NULL;
    uint8_t head[OBJECT_HEAD] = {DELTA_FORMAT};
    struct slice key;

    if (base == NULL || object_peek_key(object, &key) != 0 ||
        has_only_new_edits(object, bytes_of(base)))
        return object;
    store_le32(head + LENGTH_AT, (uint32_t)object.len);
    store_le64(head + CHECKSUM_AT, load_le64(base->bytes + CHECKSUM_AT));
    /* The replicas of one write usually have the same base. */
    if (d->packed_checksum == load_le64(object.data + CHECKSUM_AT) &&
        slice_has_prefix(buf_slice(&d->packed), slice_of(head, sizeof head)))
        return buf_slice(&d->packed);
    d->packed_checksum = load_le64(object.data + CHECKSUM_AT);
    buf_clear(&d->packed);
    /* A delta that saves little is not worth the risk of a second round trip. */
    d->packed.limit = d->conf.least_bytes > 0 ? object.len - object.len / 4 : 0;
    if (buf_append(&d->packed, head, sizeof head) != 0 || buf_append_string(&d->packed, key) != 0 ||
        delta_encode(bytes_of(base), object, &d->packed) != 0) {
        buf_clear(&d->packed);
        return object;
    }
    return buf_slice(&d->packed);
}

int delta_cache_unpack(struct delta_cache *d, struct slice delta, struct slice stored,
                       struct slice *object)
{
    struct slice key, base = stored;

    if (object_peek_key(delta, &key) != 0 || load_le32(delta.data) != DELTA_FORMAT)
        return -ERR_FORMAT;
    const struct delta_entry *e = hashmap_find(&d->entries, delta_cache_key_id(d, delta));
    uint64_t checksum = load_le64(delta.data + CHECKSUM_AT);
    uint32_t len = load_le32(delta.data + LENGTH_AT);

    if (len > LIMIT_OBJECT)
        return -ERR_FORMAT;
    if (!has_checksum(base, checksum))
        base = bytes_of(e != NULL ? find_version(e, checksum) : NULL);
    if (base.len == 0)
        return DELTA_LACKS_BASE;
    slice_skip(&delta, (size_t)(key.data + key.len - delta.data));
    buf_clear(&d->unpacked);
    int rc = delta_apply(base, delta, len, &d->unpacked);

    if (rc == 0)
        *object = buf_slice(&d->unpacked);
    return rc;
}
