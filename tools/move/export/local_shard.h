/* The rows of one shard of a backup, in a scratch LMDB file. It answers read commands with the handlers that a leader runs, so the
 * export needs no decoders of its own. Its clock stands still. Its memory does not grow with the rows.
 *
 * The functions return 0 or a negated enum err. */
#ifndef CLOCKWISE_TOOLS_MOVE_EXPORT_LOCAL_SHARD_H
#define CLOCKWISE_TOOLS_MOVE_EXPORT_LOCAL_SHARD_H

#include "core/linearizable/data/data.h"
#include "tools/lib_pipeline.h"

struct local_shard {
    const char *folder;
    struct lmdb_env *env;
    uint64_t now_ms;
    struct data_keyspace keyspace;
    struct data_row_key next_head;
    struct buf words, effects;
    struct resp_out reply;
};

/* Creates the file in `folder`. Call local_shard_close() in either case, which deletes it. */
int local_shard_open(struct local_shard *s, const char *folder, uint64_t seed, uint64_t now_ms);
void local_shard_close(struct local_shard *s);

/* Applies a block of the backup's records. All blocks must be loaded before the first read. */
int local_shard_load(struct local_shard *s, struct slice records);

enum local_key { LOCAL_KEY_LIVE, LOCAL_KEY_EXPIRED, LOCAL_KEY_LEASED };

/* -ERR_NOTFOUND after the last key. *name is valid until the shard is closed. Commands may read only the live keys. */
int local_shard_next_key(struct local_shard *s, struct slice *name, enum local_key *state);

pipeline_serve_fn local_shard_serve;

#endif
