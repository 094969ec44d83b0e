/* A session token: how far a connection has seen the logs of one database. Clients keep these, so this is a format. Pure.
 *
 *   text    "cw1." and the bytes in base64url
 *   bytes   founding id(8), database(1), shard bits(1), entries, checksum(4)
 *   entry   the varints shard, era and index; the shards rise
 *
 * The checksum finds damage. It is no signature: a made-up token can only delay its own connection. */
#ifndef CLOCKWISE_CORE_FOLLOWER_GROUP_TOKEN_H
#define CLOCKWISE_CORE_FOLLOWER_GROUP_TOKEN_H

#include "base/slice.h"
#include "base/varint.h"
#include "core/linearizable/group/group_set.h"

struct group_token {
    uint64_t founding;
    uint8_t database, bits;
    struct group_position seen[LIMIT_SHARDS]; /* only the first 2^bits are set */
};

#define GROUP_TOKEN_BYTES (14 + LIMIT_SHARDS * 3 * VARINT_MAX)
#define GROUP_TOKEN_TEXT  (8 + GROUP_TOKEN_BYTES / 3 * 4)

struct slice group_token_encode(const struct group_token *token, char text[GROUP_TOKEN_TEXT]);

/* Accepts any bytes. False unless group_token_encode() has made them. */
bool group_token_decode(struct slice text, struct group_token *token);

#endif
