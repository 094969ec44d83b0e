/* Loads the rows of a backup into a linearizable database. Pure.
 *
 * BEGIN empties the database and sets `loading` in the state row. Until COMMIT, every command but FLUSHDB
 * fails with LOADING. The change stream ends at BEGIN, without an event. The rows arrive under the next epoch, where no command looks. COMMIT checks them, in as
 * many steps as that takes, and then switches to that epoch.
 *
 *   STATUS                           replies [keys, revision, run, DATA_RESTORE_*, shards, settings, 1 if unused]
 *   BEGIN run seed revision replace  replies a token; fails if there are keys and `replace` is 0
 *   BATCH token step batch           a row batch (base/row_batch.h) of heads and elements, which the leader logs as one effect
 *   LOAD token step records          effects (data_effects.h) on the keys below
 *   EXTEND token step key bytes      appends to a row that does not fit into one command
 *   CHECK token step                 the check alone: replies -1 if it must be sent again, and at last the keys
 *   COMMIT token step keys           replies 0 if it must be sent again, and at last the new revision
 *
 * A sorted import begins in another way. The database must stay empty until COMMIT, but serves meanwhile. It keeps its seed, its era
 * and its settings. Its keys bypass the change stream, which ends at COMMIT. So SEED, FILL and CHECK fail while the stream has a reader.
 *
 *   SEED                             replies the seed; fails if FILL would
 *   FILL run seed                    replies a token
 *   COMMIT token step keys import    fails unless `import` is the token of the active import (data_cmd_import.c), or 0 without one
 *
 * Each shard of a database is restored by itself, and refuses the keys of other shards. CHECK lets the tool open no shard
 * before all have passed.
 *
 * `run` names one restore. It is negative if that restore is selective: it loads only some databases, while the others serve.
 * Steps count from 0, and one out of order fails. So a lost or late command cannot leave a gap. A repeated BATCH, LOAD or EXTEND
 * succeeds and does nothing.
 *
 * A key in a backup is the row key of data_row.h from the table byte on, or DATA_RESTORE_SCRIPT and a script's
 * name. Expiry rows and counts are derived from the heads.
 *
 * The delete of a head may end in two more bytes: the shard bits and the shard of its file. It
 * then deletes only a key of that shard. After a split, a shard also logs deletes of the keys that have moved away.
 *
 * The database's settings (data_config.h) are a put of DATA_RESTORE_CONFIG, followed by its delete. That key is an
 * element of generation 0, which no value has. So a release without settings loads the backup, and keeps nothing.
 *
 * Only an *unused* shard takes those settings: no client has written it, and nobody has set it. A restore that is unfinished, or
 * has ended without keys and settings, does not count as a use. BEGIN takes back the settings of an unfinished restore. */
#ifndef CLOCKWISE_CORE_VALUE_DATA_RESTORE_H
#define CLOCKWISE_CORE_VALUE_DATA_RESTORE_H

#include "core/linearizable/data/data.h"
#include "core/linearizable/data/data_effects.h"

#define DATA_RESTORE_SPACE  6 /* the key of the restore row */
#define DATA_RESTORE_SCRIPT 5
#define DATA_RESTORE_CONFIG slice_of("\3\0\0\0\0\0\0\0\0", 9)

/* A step does not yield, so a batch has at most so many rows, and so many bytes before compression. */
#define DATA_RESTORE_BATCH_ROWS  16384u
#define DATA_RESTORE_BATCH_PLAIN ((size_t)8 << 20)

/* May a batch hold the row with this key? */
static inline bool data_restore_suits_batch(struct slice key)
{
    return key.data[0] == DATA_TABLE_HEAD ||
           (key.data[0] == DATA_TABLE_ELEMENT && !slice_equal(key, DATA_RESTORE_CONFIG));
}

enum data_restore_phase {
    DATA_RESTORE_NONE,
    DATA_RESTORE_LOADING,
    DATA_RESTORE_COMMITTED,
    DATA_RESTORE_FILLING
};

/* Execute one of the commands above, whose name is argv[0]. Writes one reply, or fails the transaction. No
 * argument makes it fail with -ERR_CORRUPT. */
void data_restore_execute(struct data_txn *txn, uint32_t argc, const struct slice *argv,
                          struct resp_out *reply);

/* Does this value of the restore row belong to a selective restore? */
bool data_restore_is_selective(struct slice row);

/* May a backup hold this element row in another form? */
bool data_restore_converts_element(struct slice row_key);

/* Replace the value of an element row, in parts[0], by the form that a backup holds. Returns the number of parts. They
 * may point to *byte. */
size_t data_restore_convert_element(struct slice row_key, struct slice parts[2], uint8_t *byte);

/* Append the two records for settings that data_config_encode() has encoded. 0 or -ERR_NOMEM. */
static inline int data_restore_add_config(struct buf *records, struct slice settings)
{
    struct data_effect added;
    int rc = data_effects_add(records, DATA_EFFECT_PUT, DATA_RESTORE_CONFIG, &settings, 1, &added);

    return rc != 0 ? rc
                   : data_effects_add(records, DATA_EFFECT_DELETE, DATA_RESTORE_CONFIG, NULL, 0,
                                      &added);
}

#endif
