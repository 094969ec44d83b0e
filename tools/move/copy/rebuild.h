/* Turns a key of an RDB file, or of a scan, into the commands that create it. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_REBUILD_H
#define CLOCKWISE_TOOLS_MOVE_COPY_REBUILD_H

#include "tools/move/copy/copy.h"
#include "tools/move/format/rdb_file.h"

#define ID_WORD(id) stream_id_format(id, (char[STREAM_ID_SIZE]){0})

struct rebuild {
    struct copy *copy;
    struct rdb_file *file; /* NULL in a scan */
    int64_t now_ms;        /* keys and fields that have expired by then are left out */
    void (*send)(void *arg, size_t count, const struct slice *words);
    void *arg;

    /* Of a value that is built in parts. */
    struct slice name;
    enum key_type type;
    bool has_sent;
};

/* The callbacks of struct rdb_visitor that a scan feeds too. */
void rebuild_items(void *rebuild, const struct item *items, size_t count);
rdb_stream_entry_fn rebuild_entry;
void rebuild_counters(void *rebuild, struct stream_id last, struct stream_id max_deleted,
                      uint64_t added);

/* Like rebuild_small(), from a string's bytes or another type's DUMP payload. */
void rebuild_whole(const struct rebuild *r, const struct key *key, struct slice value);

/* Fills *key, whose name is valid until the file's next name is read. Rejects a key that the target cannot hold. */
enum copy_result rebuild_describe(const struct rebuild *r, const struct rdb_record *record,
                                  struct key *key);

/* Does one command suffice? */
bool rebuild_is_small(const struct rdb_record *record);

/* Does that command also fit the lowest request_memory? */
bool rebuild_is_light(const struct rdb_record *record);

/* Sends that command, which includes the expiry. Without key->replace, a linearizable database that has the key replies nil
 * or BUSYKEY. */
enum copy_result rebuild_small(const struct rebuild *r, const struct rdb_record *record,
                               const struct key *key);

/* Sends the commands that build the value under a name that does not exist. They set no expiry of the key. */
enum copy_result rebuild_large(const struct rebuild *r, const struct rdb_record *record,
                               struct slice name);

/* Stops the copy if the file has failed. */
enum copy_result rebuild_check_file(const struct rebuild *r);

#endif
