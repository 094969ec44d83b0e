/* The shards of all linearizable databases, and how gossip spreads them. Pure.
 *
 * A map only grows, except in a failover, and two maps merge in any order (ring_shards_merge()). It describes the groups of one bootstrap
 * (core/member/group_bootstrap.h), and ends with it.
 *
 * A node sends its map to every live node until that node has published one that is no smaller. A new map or a new
 * incarnation of the other node starts this again. A node that learns of shards from its own replicas sends to all at
 * once. The others send to a few at a time. A cluster without shards sends nothing. */
#ifndef CLOCKWISE_CORE_MEMBER_SHARD_MAP_H
#define CLOCKWISE_CORE_MEMBER_SHARD_MAP_H

#include "core/member/member.h"

/* The failover IDs follow the rest, and the rotations follow them. The encoding ends where only zeros are left. */
#define SHARD_MAP_SHORT_BYTES    ((size_t)3 * LIMIT_DATABASES)
#define SHARD_MAP_FAILOVER_BYTES (SHARD_MAP_SHORT_BYTES + LIMIT_DATABASES)
#define SHARD_MAP_BYTES          (SHARD_MAP_FAILOVER_BYTES + sizeof(uint32_t) * LIMIT_DATABASES)

struct shard_map {
    uint64_t founding;
    struct ring_shards databases[LIMIT_DATABASES];
    uint32_t rotation[LIMIT_DATABASES]; /* as in struct ring_view; the greater one wins */
};

/* Has any database more than one announced shard, a failover ID or a rotation? */
bool shard_map_is_sharded(const struct shard_map *map);

/* Both belong to the same bootstrap. Returns whether *into has changed. */
bool shard_map_merge(struct shard_map *into, const struct shard_map *from);

struct slice shard_map_encode(const struct shard_map *map, uint8_t out[SHARD_MAP_BYTES]);

/* -ERR_FORMAT. */
int shard_map_decode(uint64_t founding, struct slice bytes, struct shard_map *out);

struct shard_gossip {
    struct membership *members;
    uint64_t founding;    /* this node's, or 0 */
    struct shard_map map; /* until this node has a founding id, the last map that it has heard of */
    bool published;       /* this node's workers have the map */
    uint64_t version;     /* rises with every change of the map */

    /* By row of the membership: who has published which version. */
    struct shard_gossip_peer {
        struct node_id id;
        uint64_t incarnation, version;
    } peer[LIMIT_MEMBERS];
    uint16_t next_peer;
    uint64_t send_at_us;
    bool send_to_all;
};

/* `members` is borrowed for good, and has at most LIMIT_MEMBERS rows. */
void shard_map_init(struct shard_gossip *s, struct membership *members,
                    const struct shard_map *saved, uint64_t founding);

/* Name this node's published founding id, or 0. The map of any other bootstrap is dropped. */
void shard_map_set_founding(struct shard_gossip *s, uint64_t founding);

/* This node's workers have got this map. */
void shard_map_set_published(struct shard_gossip *s, const struct shard_map *map);

/* Merge what this node's replicas hold. */
void shard_map_report(struct shard_gossip *s, const struct shard_map *map);

/* -ERR_FORMAT for values that no member sends. */
int shard_map_receive(struct shard_gossip *s, const struct node_id *sender,
                      const struct gossip_SHARDS *g);

/* Send the map to this node now, unless it is known to have it. */
void shard_map_send(struct shard_gossip *s, const struct node_id *node);

/* Send what is due, and return when to call again. Also call it after the map or the membership has changed. */
uint64_t shard_map_step(struct shard_gossip *s, uint64_t now_us);

/* Are the workers of this member known to have the map? */
bool shard_map_is_known_to(const struct shard_gossip *s, const struct member_row *row);

#endif
