/* The shard map, in gossipd. The rules are in core/member/shard_map.h. This module saves the map, and then publishes
 * it in the ring view. So a node remembers every group for which it has created a replica.
 *
 * DATA_DIR/shards exists once a database has had shards, a failover or a rotation:
 *
 *   offset size field (numbers are little-endian)
 *   0      8    "CWSHARD1"
 *   8      8    hash64 of the rest
 *   16     8    the founding id
 *   24     48   the map, as in the message SHARDS; 64 bytes after a failover, 128 after a rotation */
#ifndef CLOCKWISE_GOSSIPD_NODE_SHARDS_H
#define CLOCKWISE_GOSSIPD_NODE_SHARDS_H

#include "core/member/shard_map.h"
#include "gossipd/node/warnings.h"

struct gossipd;
struct control_SHARDS;

/* Load the map, after the founding record. Blocks. */
void shards_open(struct gossipd *g);
void shards_close(struct gossipd *g);

/* Delete the file, without a sync. Blocks. */
int shards_remove_file(const char *data_dir);

/* Do what is due, and return when to call again. */
uint64_t shards_step(struct gossipd *g);

/* A message of another node, and one of a worker. -ERR_FORMAT. */
int shards_receive(struct gossipd *g, const struct node_id *sender, const struct gossip_SHARDS *m);
int shards_report(struct gossipd *g, const struct control_SHARDS *m);

/* Merge a map that this node has made, and tell all others. */
void shards_merge(struct gossipd *g, const struct shard_map *map);

/* See shard_map_send(). */
void shards_send_map(struct gossipd *g, const struct node_id *node);

/* The workers have got this view. */
void shards_published(struct gossipd *g, const struct ring_view *view);

/* Do the workers of this node have the newest map that is known here? */
bool shards_are_known_to(const struct gossipd *g, const struct node_id *node);

/* Fill in view->shards, for view->groups. */
void shards_fill_view(const struct gossipd *g, struct ring_view *view);

#endif
