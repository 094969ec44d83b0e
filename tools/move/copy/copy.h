/* Copies the keys of one database to another with ordinary commands. DUMP payloads would tie the
 * copy to RDB versions, and could not be split.
 *
 *   batch.c   scans the source and copies small keys, thousands at a time
 *   single.c  copies one key alone: a large one, a stream, or one that needs another attempt
 *   stream.c  reads a stream for single.c
 *   items.c   decodes the elements of a collection, with the TTLs of hash fields
 *   load.c    takes the keys from an RDB file instead
 *   rebuild.c makes the commands that create a value, for scans and files alike
 *   write.c   writes to the target, or through rdb_output.h to a file
 *   marker.c  notices a flush of the target
 *   copy.c    classifies replies, and reports what became of each key
 *
 * A key appears at the target whole or not at all. A string is one SET. Any other value is built
 * under a staging name, which expires if the tool dies, and is then renamed. An available database
 * cannot rename, so there the value is staged in a transaction on the key itself, which is sent
 * only when it is complete. A collection that outgrows the transaction is the exception: it is
 * finished in place, and deleted if that fails.
 *
 * No command is sent twice. If a connection closes with commands in flight, their keys start again,
 * under new staging names. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_COPY_H
#define CLOCKWISE_TOOLS_MOVE_COPY_COPY_H

#include "base/number.h"
#include "core/linearizable/stream/stream_id.h"
#include "tools/lib_progress.h"
#include "tools/move/format/key_type.h"
#include "tools/move/server/server.h"

#include <signal.h>

#define COPY_PIECE_BYTES  ((size_t)1 << 20) /* the aim for one request or reply */
#define COPY_STAGE_BYTES  320
#define COPY_STAGE_TTL_MS "3600000"
#define COPY_STAGE_PREFIX 256 /* bytes of the key that start its staging name, for ACL patterns */
#define COPY_GONE_MS      1   /* the expiry of a hash field that the source no longer has */
#define COPY_KEPT_BYTES   ((size_t)60 << 10) /* of a key that copy.keep may take */
#define COPY_RETRY_US     30000000u

#define COPY_WITHOUT_FOLLOW "pause the writers and import without --follow"

/* The arguments `count, words` for a command, and a number as one of its words. Both last until the end of the block. */
#define WORDS(command, ...)                                                                        \
    sizeof((struct slice[]){{0}, __VA_ARGS__}) / sizeof(struct slice), (const struct slice[])      \
    {                                                                                              \
        slice_str(command), __VA_ARGS__                                                            \
    }

/* The same for XINFO STREAM. Its short form has the first and the last entry, which together can exceed Clockwise's client_output. */
#define STREAM_INFO_WORDS(server, key)                                                             \
    ((server)->clockwise ? 6 : 3), (const struct slice[])                                          \
    {                                                                                              \
        slice_str("XINFO"), slice_str("STREAM"), key, slice_str("FULL"), slice_str("COUNT"),       \
            slice_str("1")                                                                         \
    }
#define NUMBER_WORD(number) number_format_int64(number, (char[NUMBER_INT64_SIZE]){0})

struct key_commands {
    const char *type, *length, *scan, *add;
    unsigned words; /* of one element */
    bool in_database_0;
    const char *fetch[5]; /* reads the whole value; the key goes after the first word */
};

extern const struct key_commands copy_commands[KEY_TYPES];

/* The result of a step, or of a whole key. From COPY_REJECTED on, copy.why has the reason. */
enum copy_result {
    COPY_OK,
    COPY_GONE,      /* the key expired or was deleted at the source */
    COPY_EXISTS,    /* the target has the key */
    COPY_LEASED,    /* the key has a lease, and is left out */
    COPY_REJECTED,  /* this key cannot be moved */
    COPY_TOO_LARGE, /* the reply was too large: ask for less */
    COPY_CHANGED,   /* the key changed under us: start it again */
    COPY_RETRY,     /* a server has a passing problem */
    COPY_STOP       /* the whole copy must end; copy.stop has the reason */
};

/* A copy has the key's changes up to `before`, and none beyond `after`. */
struct key_revisions {
    uint64_t before, after;
};

struct key {
    struct slice name;
    enum key_type type;
    int64_t expires_ms; /* by the target's clock; 0: never */
    uint64_t bytes;     /* of the name and the value */
    bool replace;

    /* Only with a linearizable source. */
    bool is_busy;                   /* it changes too often to be read in parts */
    struct key_revisions revisions; /* `after` is 0 if they are unknown */
};

/* A whole value: a string, or the items of a collection. */
struct copy_value {
    struct slice string;
    const struct item *items;
    size_t count;
};

struct copy {
    struct server source, target;
    struct rdb_output *output; /* not NULL: the target is this file, and has no connection */
    const char *match;         /* NULL: all keys */
    bool replace;              /* overwrite keys that the target has */
    bool check_existing;       /* ask the target for each key before reading its value */
    bool all_databases;        /* so the report names each key's database */
    uint32_t listed_database;  /* which is this one */
    bool sorts;  /* the keys stay in the tool for now, and need no marker (sorted_import.h) */
    bool drains; /* a signal does not stop the copy at once */
    const char *alternative; /* what to do about a write that cannot be followed or replayed */
    uint64_t retry_us;       /* for how long failures may last */
    uint64_t run_id;         /* makes the staging names unique */
    struct throttle throttle;
    struct progress progress;

    /* Optional. It is offered each small key, which then needs no commands if it returns true (sorted_import.h). */
    bool (*keep)(void *arg, const struct key *key, const struct copy_value *value);
    void *keep_arg;

    uint64_t moved[KEY_TYPES], gone, existing, rejected, with_siblings, without_field_ttls;
    uint64_t libraries, followed, different;
    uint64_t leased, indexes; /* keys and search indexes that were left out */
    bool lacks_indexes;       /* those indexes fail the copy */
    uint32_t databases_left;  /* that the target cannot take */
    char why[512];
    bool why_closed;   /* `why` is about a closed connection */
    char stop[1024];   /* why the copy ended early; empty while it runs */
    char doubt[1024];  /* why a copy that has run to its end may lack keys; empty: it does not */
    bool disconnected; /* it ended because a connection failed */

    struct marker *markers; /* one for each database of the target, the latest first */
    bool lacks_marker;      /* the target has refused to write or read one */
    bool needs_comparison;  /* the source may have writes that its replication stream lacks */

    int64_t expiry_requested_ms; /* when copy_request_expiry() was last called */
    struct buf items;            /* struct item[], from items_read() */
    struct buf words;            /* struct slice[]: scratch of rebuild.c */

    struct slice stage; /* the staging name of the current key */
    char stage_bytes[COPY_STAGE_BYTES];
    bool staged; /* the staging key has been created, or the transaction has been begun */

    /* Of the current key in an available database. */
    enum key_type stage_type;
    enum copy_result stage_result; /* after a failure, no more commands are staged */
    uint64_t staged_members, staged_bytes;
    bool outgrown; /* the transaction has ended before the key was complete */
    bool partial;  /* the target may have a part of the key */
};

extern volatile sig_atomic_t copy_interrupted; /* the signal, or 0 */

/* ---- copy.c ---- */

/* Sets c->why, or c->stop for COPY_STOP, and returns `result`. */
enum copy_result copy_fail(struct copy *c, enum copy_result result, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* The copy goes on, but ends with this message and as a failure. The first reason is kept. */
void copy_doubt(struct copy *c, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Prints a line on standard error. */
void copy_note(struct copy *c, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* These stop the copy without memory. The second appends what varint_take_string() reads. */
void copy_append(struct copy *c, struct buf *to, const void *data, size_t len);
void copy_append_name(struct copy *c, struct buf *to, struct slice name);

/* Has the copy been stopped or interrupted? Also shows the progress, and renews the markers. */
bool copy_stopped(struct copy *c);

/* Reads the next reply of one of the four connections, and classifies a failure or an error reply.
 * *reply is always valid afterwards. */
enum copy_result copy_read(struct copy *c, struct pipeline *p, const struct reply **reply);
enum copy_result copy_classify(struct copy *c, const struct pipeline *p, const struct reply *reply);

/* Pauses after COPY_RETRY. *since_us is 0 at the first failure. Stops the copy and returns false if
 * the failures have lasted too long. */
bool copy_back_off(struct copy *c, uint64_t *since_us);

/* Sends a command that may be repeated, until it has no passing problem. No other reply may be pending. */
enum copy_result copy_call(struct copy *c, struct pipeline *p, size_t count,
                           const struct slice *words, const struct reply **reply);

/* Initialize it as {.pipe = P}. */
struct copy_scan {
    struct pipeline *pipe;
    typeof(copy_call) *call; /* in place of copy_call(), or NULL */
    char cursor[64];
};

/* Reads the next array of keys that match. False at the end, or if the copy is stopped. */
bool copy_scan(struct copy *c, struct copy_scan *scan, const struct reply **keys);
bool copy_matches(const struct copy *c, struct slice key);

/* The target's clock minus the source's, or 0 if they nearly agree. */
int64_t copy_clock_shift(const struct copy *c);

/* From the reply to TYPE. KEY_TYPES: Clockwise lacks it. */
enum key_type copy_type_named(struct slice name);

/* These reject a key whose type, name or length the target cannot hold. */
enum copy_result copy_check_key(struct copy *c, const struct key *key);
enum copy_result copy_check_length(struct copy *c, const struct key *key, uint64_t length);

/* Returns how many bytes to move between two pauses: `most`, or less under a low rate limit. */
uint64_t copy_step_bytes(const struct copy *c, uint64_t most);

/* Queues "COMMAND key". */
void copy_request(struct pipeline *p, const char *command, struct slice key);

/* Questions to the source. Each copy_read_*() consumes the replies to one, and rejects a key that the target
 * cannot hold. */
enum copy_result copy_read_type(struct copy *c, struct key *key);
enum copy_result copy_read_length(struct copy *c, const struct key *key, uint64_t *length);
void copy_request_expiry(struct copy *c, const struct key *key);
enum copy_result copy_read_expiry(struct copy *c, struct key *key);

/* These print a line of the report. They shorten a long name. */
void copy_list(struct copy *c, const char *label, struct slice name, const char *reason);
void copy_list_key(struct copy *c, const char *label, struct slice name, const char *reason);

/* Counts a key that is finished, and lists it if it was not moved. */
void copy_report(struct copy *c, const struct key *key, enum copy_result result);
void copy_report_siblings(struct copy *c, const struct key *key);

/* ---- write.c ---- */

/* Rejects a request with these words if it exceeds Clockwise's limits. */
enum copy_result write_check_size(struct copy *c, const struct reply *words, size_t count);

/* Rejects elements, in the order of the source's reply, that the target cannot hold. */
enum copy_result write_check_elements(struct copy *c, const struct key *key,
                                      const struct reply *elements);

/* Makes sure that the target's clock is known. A target that refuses TIME gets a probe key beside `key`. */
enum copy_result write_learn_clock(struct copy *c, const struct key *key);

static inline bool write_keeps(struct copy *c, const struct key *key, struct copy_value value)
{
    return c->keep != NULL && c->keep(c->keep_arg, key, &value);
}

/* Each queues the commands that make the key appear. A collection is either staged, or whole in c->items. */
void write_string(struct copy *c, struct key *key, struct slice value);
void write_collection(struct copy *c, struct key *key, bool is_staged);

/* Reads the replies to these commands. */
enum copy_result write_read_result(struct copy *c, const struct key *key, size_t commands);

/* Reads `count` replies of the target, and returns the first failure. *last is the last reply. */
enum copy_result write_read_replies(struct copy *c, size_t count, const struct reply **last);

/* Staging: name the key, queue commands on c->stage, and call write_stage_sync() after each piece. It
 * waits for the replies and renews the staging key's TTL. */
void write_stage_name(struct copy *c, const struct key *key);
void write_stage_command(struct copy *c, size_t count, const struct slice *words);
void write_stage_items(struct copy *c, const struct key *key);
enum copy_result write_stage_sync(struct copy *c);
void write_stage_discard(struct copy *c);

/* After the last attempt at a key has failed with c->partial. */
void write_remove_partial(struct copy *c, const struct key *key);

/* ---- marker.c ---- */

/* Call this before keys are written, with one of their names. Only the first call for a database has an effect. */
void marker_set(struct copy *c, struct slice key);
void marker_renew_all(struct copy *c); /* if that is due */

/* Deletes the markers. If one is missing, the copy is in doubt. */
void marker_check_all(struct copy *c);

/* ---- items.c ---- */

/* If so, request the TTLs of a hash's fields before items_read(). They arrive on the lookup connection. */
bool items_may_expire(const struct server *s, enum key_type type);
void items_request_ttls(struct server *s, struct slice key, const struct reply *elements);

/* Fills c->items, which point into elements that have been checked, and adds to key->bytes. */
enum copy_result items_read(struct copy *c, struct key *key, const struct reply *elements);

/* ---- functions.c ---- */

struct rdb_file;

enum functions_action { FUNCTIONS_ADD, FUNCTIONS_REPLACE, FUNCTIONS_VERIFY };

bool functions_may_exist(struct copy *c); /* at the target */

/* Each reports the libraries that fail. */
void functions_load(struct copy *c, struct slice code, bool replace);
void functions_from_file(struct copy *c, struct rdb_file *file, enum functions_action action);
void functions_from_server(struct copy *c, enum functions_action action);

/* ---- load.c, verify.c: for the database c->source.database ---- */

void load_database(struct copy *c, struct rdb_file *file);
void verify_file(struct copy *c, struct rdb_file *file);

/* Lists the keys of the source that the target lacks as not moved. */
void verify_presence(struct copy *c);

/* Unless `owners` is NULL, c->source is this primary of a Redis Cluster. */
void verify_server(struct copy *c, const uint16_t *owners, size_t primary);

/* ---- single.c, stream.c, batch.c ---- */

/* Returns how many elements to ask for next, after `count` of them were asked for and took `bytes`. */
int64_t single_next_count(const struct copy *c, int64_t count, uint64_t bytes);

/* Writes one key, and starts again after a passing failure. `queue` calls single_begin(), and then queues the commands that make
 * the key appear. No reply may be pending. */
typedef enum copy_result single_queue_fn(struct copy *c, struct key *key, void *arg);
enum copy_result single_write(struct copy *c, struct key *key, single_queue_fn *queue, void *arg);
enum copy_result single_begin(struct copy *c, const struct key *key);

/* Copies and reports one key. No reply may be pending. */
void single_copy(struct copy *c, struct key *key);

/* Copies one key of a linearizable database, and sets key->revisions. It reports nothing. */
enum copy_result single_copy_with_revisions(struct copy *c, struct key *key);

/* Builds the stream under the staging name. */
enum copy_result stream_stage(struct copy *c, struct key *key);

/* Replaces the groups of the target's stream. After any other result than COPY_OK, the caller must copy the whole key. */
enum copy_result stream_update_groups(struct copy *c, struct key *key);

/* Copies all keys of c->source, unless the copy is stopped. */
void batch_copy_all(struct copy *c);

/* Makes one attempt at each key of an array, and passes the result to `done`. A large key gets COPY_TOO_LARGE.
 * Without `done`, it finishes and reports each key. */
typedef void batch_done_fn(void *arg, const struct key *key, enum copy_result result);
void batch_copy_keys(struct copy *c, const struct reply *keys, batch_done_fn *done, void *arg);

static inline struct stream_id copy_stream_id(const struct reply *reply)
{
    struct stream_id id;

    return reply->type == REPLY_STRING && stream_id_parse(reply->text, &id) ? id : STREAM_ID_MIN;
}

#endif
