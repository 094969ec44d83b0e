/* Merges and spreads the shard map. The rules are in shard_map.h. */
#include "core/member/shard_map.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"
#include "core/member/member_datacenter.h"

#define SENT_PER_ROUND 8

static bool has_failover(const struct shard_map *map)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (map->databases[db].failover != 0)
            return true;
    return false;
}

static bool has_rotation(const struct shard_map *map)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (map->rotation[db] != 0)
            return true;
    return false;
}

bool shard_map_is_sharded(const struct shard_map *map)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (map->databases[db].announced_bits > 0)
            return true;
    return has_failover(map) || has_rotation(map);
}

bool shard_map_merge(struct shard_map *into, const struct shard_map *from)
{
    bool changed = false;

    ASSERT(into->founding == from->founding);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        changed |= ring_shards_merge(&into->databases[db], from->databases[db]);
        if (from->rotation[db] > into->rotation[db]) {
            into->rotation[db] = from->rotation[db];
            changed = true;
        }
    }
    return changed;
}

struct slice shard_map_encode(const struct shard_map *map, uint8_t out[SHARD_MAP_BYTES])
{
    uint8_t *p = out;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        ASSERT(ring_shards_valid(map->databases[db]));
        *p++ = map->databases[db].bits;
        *p++ = map->databases[db].ordered;
        *p++ = map->databases[db].announced_bits;
        out[SHARD_MAP_SHORT_BYTES + db] = map->databases[db].failover;
        store_le32(out + SHARD_MAP_FAILOVER_BYTES + sizeof(uint32_t) * db, map->rotation[db]);
    }
    if (has_rotation(map))
        return slice_of(out, SHARD_MAP_BYTES);
    return slice_of(out, has_failover(map) ? SHARD_MAP_FAILOVER_BYTES : SHARD_MAP_SHORT_BYTES);
}

int shard_map_decode(uint64_t founding, struct slice bytes, struct shard_map *out)
{
    const uint8_t *p = bytes.data;

    if (founding == 0 || (bytes.len != SHARD_MAP_BYTES && bytes.len != SHARD_MAP_FAILOVER_BYTES &&
                          bytes.len != SHARD_MAP_SHORT_BYTES))
        return -ERR_FORMAT;
    *out = (struct shard_map){.founding = founding};
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++, p += 3) {
        out->databases[db] =
            (struct ring_shards){.bits = p[0], .ordered = p[1], .announced_bits = p[2]};
        if (bytes.len == SHARD_MAP_BYTES)
            out->rotation[db] =
                load_le32(bytes.data + SHARD_MAP_FAILOVER_BYTES + sizeof(uint32_t) * db);
        if (bytes.len >= SHARD_MAP_FAILOVER_BYTES)
            out->databases[db].failover = bytes.data[SHARD_MAP_SHORT_BYTES + db];
        if (!ring_shards_valid(out->databases[db]))
            return -ERR_FORMAT;
    }
    return 0;
}

/* ---- gossip ---- */

static bool is_spreading(const struct shard_gossip *s)
{
    return s->founding != 0 && shard_map_is_sharded(&s->map);
}

static void note_change(struct shard_gossip *s)
{
    s->version++;
    s->published = false;
}

void shard_map_init(struct shard_gossip *s, struct membership *members,
                    const struct shard_map *saved, uint64_t founding)
{
    ASSERT(members->capacity <= LIMIT_MEMBERS);
    *s = (struct shard_gossip){.members = members, .map = *saved};
    note_change(s);
    shard_map_set_founding(s, founding);
}

void shard_map_set_founding(struct shard_gossip *s, uint64_t founding)
{
    if (founding == s->founding)
        return;
    s->founding = founding;
    if (s->map.founding != founding)
        s->map = (struct shard_map){.founding = founding};
    note_change(s);
}

void shard_map_set_published(struct shard_gossip *s, const struct shard_map *map)
{
    struct shard_map merged = *map;

    if (s->published || map->founding != s->map.founding || shard_map_merge(&merged, &s->map))
        return;
    s->published = true;
    s->version++; /* the others are told again */
    s->send_at_us = 0;
}

void shard_map_report(struct shard_gossip *s, const struct shard_map *map)
{
    if (s->founding == 0 || map->founding != s->founding || !shard_map_merge(&s->map, map))
        return;
    note_change(s);
    s->send_to_all = true;
}

static bool can_talk_to(const struct shard_gossip *s, const struct member_row *row)
{
    return row != NULL && row != &s->members->row[0] && !s->members->split.checking;
}

bool shard_map_is_known_to(const struct shard_gossip *s, const struct member_row *row)
{
    const struct shard_gossip_peer *p = &s->peer[row - s->members->row];

    if (!shard_map_is_sharded(&s->map))
        return true;
    if (row == &s->members->row[0])
        return s->published;
    return p->version == s->version && p->incarnation == row->m.incarnation &&
           node_id_equal(&p->id, &row->m.id);
}

static void send_map(struct shard_gossip *s, const struct member_row *to, bool answer)
{
    const struct member_host *host = &s->members->host;
    uint8_t bytes[SHARD_MAP_BYTES];
    const struct gossip m = {
        .kind = GOSSIP_SHARDS,
        .u.SHARDS = {answer, s->map.founding, shard_map_encode(&s->map, bytes), s->published}};

    ASSERT(s->map.founding != 0);
    host->send(host->arg, to->m.address, to->m.gossip_port, &m, 1, 1);
}

/* A data centre may have failed a database over while the others removed it. That must not fence their replicas. */
static bool is_failover_of_outsider(const struct shard_gossip *s, const struct node_id *sender,
                                    const struct shard_map *theirs)
{
    for (uint32_t db = 0; s->members->ring.epoch != 0 && db < LIMIT_DATABASES; db++)
        if (theirs->databases[db].failover > s->map.databases[db].failover)
            return !member_in_any_ring(s->members, sender);
    return false;
}

int shard_map_receive(struct shard_gossip *s, const struct node_id *sender,
                      const struct gossip_SHARDS *g)
{
    const struct member_row *row = member_find(s->members, sender);
    struct shard_map theirs;

    if (shard_map_decode(g->founding, g->map, &theirs) != 0)
        return -ERR_FORMAT;
    if (!can_talk_to(s, row) || (s->founding != 0 && theirs.founding != s->founding) ||
        is_failover_of_outsider(s, sender, &theirs))
        return 0;
    if (theirs.founding != s->map.founding) {
        s->map = theirs;
        note_change(s);
    } else if (shard_map_merge(&s->map, &theirs)) {
        note_change(s);
    }
    if (g->published && !shard_map_merge(&theirs, &s->map))
        s->peer[row - s->members->row] =
            (struct shard_gossip_peer){row->m.id, row->m.incarnation, s->version};
    if (!g->answer && s->founding != 0)
        send_map(s, row, true);
    return 0;
}

static bool lacks_map(const struct shard_gossip *s, const struct member_row *row)
{
    return can_talk_to(s, row) && !shard_map_is_known_to(s, row);
}

void shard_map_send(struct shard_gossip *s, const struct node_id *node)
{
    const struct member_row *row = member_find(s->members, node);

    if (is_spreading(s) && lacks_map(s, row))
        send_map(s, row, false);
}

uint64_t shard_map_step(struct shard_gossip *s, uint64_t now_us)
{
    const struct membership *m = s->members;
    unsigned sent = 0;

    if (!is_spreading(s))
        return UINT64_MAX;
    if (now_us < s->send_at_us && !s->send_to_all)
        return s->send_at_us;
    for (uint16_t k = 0; k < m->count && (sent < SENT_PER_ROUND || s->send_to_all); k++) {
        s->next_peer = (uint16_t)((s->next_peer + 1) % m->count);
        const struct member_row *row = &m->row[s->next_peer];

        if (row->m.state < MEMBER_FAULTY && lacks_map(s, row)) {
            send_map(s, row, false);
            sent++;
        }
    }
    s->send_to_all = false;
    if (sent == 0)
        return now_us + m->conf.probe_interval_us;
    return s->send_at_us = now_us + m->conf.probe_timeout_us;
}
