/* The list of data centres: merging, and its bytes. See datacenter_list.h. */
#include "core/member/datacenter_list.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"

#include <string.h>

const struct datacenter_entry *datacenter_list_find(const struct datacenter_list *l, uint64_t id)
{
    for (unsigned i = 0; i < l->count; i++)
        if (l->entry[i].id == id)
            return &l->entry[i];
    return NULL;
}

const struct datacenter_entry *datacenter_list_find_name(const struct datacenter_list *l,
                                                         const char *name)
{
    for (unsigned i = 0; i < l->count; i++)
        if (!datacenter_entry_is_gone(&l->entry[i]) && strcmp(l->entry[i].name, name) == 0)
            return &l->entry[i];
    return NULL;
}

unsigned datacenter_list_present(const struct datacenter_list *l)
{
    unsigned count = 0;

    for (unsigned i = 0; i < l->count; i++)
        count += !datacenter_entry_is_gone(&l->entry[i]);
    return count;
}

/* The index of the oldest entry whose state is in this range, or the count. */
static unsigned oldest(const struct datacenter_list *l, uint8_t first, uint8_t last)
{
    unsigned i = 0;

    while (i < l->count && (l->entry[i].state < first || l->entry[i].state > last))
        i++;
    return i;
}

const struct datacenter_entry *datacenter_list_home(const struct datacenter_list *l, uint32_t db)
{
    const struct datacenter_entry *wanted = datacenter_list_find(l, l->place[db].home);
    unsigned i = oldest(l, DATACENTER_ACTIVE, DATACENTER_ACTIVE);

    if (wanted != NULL && wanted->state == DATACENTER_ACTIVE)
        return wanted;
    return i < l->count ? &l->entry[i] : NULL;
}

void datacenter_list_add_standbys(struct datacenter_list *l)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (l->place[db].version == 0)
            l->place[db].replicas_in[0] = DATACENTER_ALL_OTHERS;
}

/* ---- merging ---- */

/* The order in which the versions of one entry replace each other. */
static uint64_t progress(const struct datacenter_entry *e)
{
    return datacenter_entry_is_gone(e) ? (uint64_t)e->state << 48
                                       : (uint64_t)e->generation << 8 | e->state;
}

static bool is_older(const struct datacenter_entry *a, const struct datacenter_entry *b)
{
    return a->rank != b->rank ? a->rank < b->rank : a->id < b->id;
}

static bool merge_entry(struct datacenter_list *l, struct datacenter_entry e)
{
    const struct datacenter_entry *known = datacenter_list_find(l, e.id);
    unsigned at = known != NULL ? (unsigned)(known - l->entry) : l->count;

    if (known != NULL) {
        uint32_t rank = e.rank < known->rank ? e.rank : known->rank;

        if (progress(&e) <= progress(known) && rank == known->rank)
            return false;
        if (progress(&e) <= progress(known))
            e = *known;
        e.rank = rank;
    } else if (l->count == DATACENTER_ENTRIES) {
        return false;
    } else {
        l->count++;
    }
    if (datacenter_entry_is_gone(&e))
        e.generation = 0;
    for (; at > 0 && is_older(&e, &l->entry[at - 1]); at--)
        l->entry[at] = l->entry[at - 1];
    l->entry[at] = e;
    return true;
}

/* Two data centres may be told to leave at once, or the one that stays may be destroyed meanwhile. */
static void keep_one_active(struct datacenter_list *l)
{
    unsigned i = oldest(l, DATACENTER_LEAVING, DATACENTER_DRAINING);

    if (i == l->count || oldest(l, DATACENTER_ACTIVE, DATACENTER_ACTIVE) < l->count)
        return;
    l->entry[i].generation++;
    l->entry[i].state = DATACENTER_ACTIVE;
}

bool datacenter_list_raise(struct datacenter_list *l, const struct datacenter_entry *e)
{
    ASSERT(l->origin != 0 && e->id != 0 && e->state >= DATACENTER_JOINING);
    if (!merge_entry(l, *e))
        return false;
    keep_one_active(l);
    return true;
}

static void encode_place(const struct datacenter_place *p, uint8_t out[DATACENTER_PLACE_BYTES])
{
    store_le64(out, p->version);
    out[8] = p->survive;
    store_le64(out + 9, p->home);
    for (size_t i = 0; i < LIMIT_DATACENTERS; i++)
        store_le64(out + 17 + 8 * i, p->replicas_in[i]);
}

static bool merge_place(struct datacenter_place *into, const struct datacenter_place *from)
{
    uint8_t ours[DATACENTER_PLACE_BYTES], theirs[DATACENTER_PLACE_BYTES];

    encode_place(into, ours);
    encode_place(from, theirs);
    if (from->version != into->version ? from->version < into->version
                                       : memcmp(theirs, ours, sizeof ours) <= 0)
        return false;
    *into = *from;
    return true;
}

bool datacenter_list_merge(struct datacenter_list *into, const struct datacenter_list *from)
{
    bool changed = from->founding > into->founding;

    ASSERT(into->origin == from->origin);
    if (changed) {
        into->founding = from->founding;
        into->databases = from->databases;
    }
    for (unsigned i = 0; i < from->count; i++)
        changed |= merge_entry(into, from->entry[i]);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        changed |= merge_place(&into->place[db], &from->place[db]);
    if (changed)
        keep_one_active(into);
    return changed;
}

/* ---- as bytes ---- */

struct gossip_DATACENTERS datacenter_list_encode(const struct datacenter_list *l,
                                                 struct datacenter_list_bytes *bytes)
{
    for (size_t i = 0; i < l->count; i++) {
        const struct datacenter_entry *e = &l->entry[i];
        uint8_t *at = bytes->entries + i * DATACENTER_ENTRY_BYTES;

        store_le64(at, e->id);
        store_le32(at + 8, e->rank);
        store_le32(at + 12, e->generation);
        at[16] = e->state;
        memset(at + 17, 0, LIMIT_NAME);
        memcpy(at + 17, e->name, strlen(e->name));
    }
    for (size_t db = 0; db < LIMIT_DATABASES; db++)
        encode_place(&l->place[db], bytes->places + db * DATACENTER_PLACE_BYTES);
    return (struct gossip_DATACENTERS){
        .origin = l->origin,
        .founding = l->founding,
        .databases = l->databases,
        .entries = slice_of(bytes->entries, (size_t)l->count * DATACENTER_ENTRY_BYTES),
        .places = slice_of(bytes->places, sizeof bytes->places)};
}

uint64_t datacenter_list_digest(const struct datacenter_list *l)
{
    struct datacenter_list_bytes bytes;

    if (l->origin == 0)
        return 0;
    const struct gossip_DATACENTERS g = datacenter_list_encode(l, &bytes);
    uint64_t hash = hash64_seed(g.entries.data, g.entries.len, l->origin + l->founding);

    return hash64_seed(g.places.data, g.places.len, hash) | 1;
}

static bool decode_entry(const uint8_t *at, struct datacenter_entry *e)
{
    *e = (struct datacenter_entry){.id = load_le64(at),
                                   .rank = load_le32(at + 8),
                                   .generation = load_le32(at + 12),
                                   .state = at[16]};
    memcpy(e->name, at + 17, LIMIT_NAME);
    return e->id != 0 && e->state >= DATACENTER_JOINING && e->state <= DATACENTER_REMOVED &&
           e->rank < UINT32_MAX / 2 && e->generation < UINT16_MAX && e->name[0] != 0 &&
           e->name[LIMIT_NAME - 1] == 0;
}

static bool decode_place(const uint8_t *at, struct datacenter_place *p)
{
    *p = (struct datacenter_place){
        .version = load_le64(at), .survive = at[8], .home = load_le64(at + 9)};
    for (size_t i = 0; i < LIMIT_DATACENTERS; i++)
        p->replicas_in[i] = load_le64(at + 17 + 8 * i);
    return p->version < UINT64_MAX / 2 && p->survive <= RING_SURVIVE_DATACENTER;
}

int datacenter_list_decode(const struct gossip_DATACENTERS *g, struct datacenter_list *out)
{
    size_t count = g->entries.len / DATACENTER_ENTRY_BYTES;

    if (g->origin == 0 || g->entries.len % DATACENTER_ENTRY_BYTES != 0 || count == 0 ||
        count > DATACENTER_ENTRIES || g->databases > LIMIT_DATABASES ||
        g->places.len != (size_t)LIMIT_DATABASES * DATACENTER_PLACE_BYTES)
        return -ERR_FORMAT;
    *out = (struct datacenter_list){
        .origin = g->origin, .founding = g->founding, .databases = g->databases};
    for (size_t i = 0; i < count; i++) {
        struct datacenter_entry e;

        if (!decode_entry(g->entries.data + i * DATACENTER_ENTRY_BYTES, &e) ||
            datacenter_list_find(out, e.id) != NULL)
            return -ERR_FORMAT;
        merge_entry(out, e);
    }
    for (size_t db = 0; db < LIMIT_DATABASES; db++)
        if (!decode_place(g->places.data + db * DATACENTER_PLACE_BYTES, &out->place[db]))
            return -ERR_FORMAT;
    return 0;
}
