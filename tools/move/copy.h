/* Copies the keys of one database to another with ordinary commands. DUMP payloads would tie the
 * copy to RDB versions, and could not be split.
 *
 *   batch.c   scans the source and copies small keys, thousands at a time
 *   single.c  copies one key alone: a large one, a stream, or one that needs another attempt
 *   stream.c  reads a stream for single.c
 *   write.c   writes to the target
 *   copy.c    classifies replies, and reports what became of each key
 *
 * A key appears at the target whole or not at all. A string is one SET. Any other value is built
 * under a staging name, which expires if the tool dies, and is then renamed. An available database
 * cannot rename, so there the value is staged in a transaction on the key itself, which is sent
 * only when it is complete.
 *
 * No command is sent twice. If a connection closes with commands in flight, their keys start again,
 * under new staging names. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_H
#define CLOCKWISE_TOOLS_MOVE_COPY_H

#include "tools/lib_progress.h"
#include "tools/move/server.h"

#include <signal.h>

#define COPY_PIECE_BYTES ((size_t)1 << 20) /* the aim for one request or reply */
#define COPY_STAGE_BYTES 320

enum key_type { KEY_STRING, KEY_LIST, KEY_SET, KEY_HASH, KEY_ZSET, KEY_STREAM, KEY_TYPES };

struct key_commands {
    const char *type, *length, *scan, *add;
    unsigned words;       /* of one element */
    const char *fetch[5]; /* reads the whole value; the key goes after the first word */
};

extern const struct key_commands copy_commands[KEY_TYPES];

/* The result of a step, or of a whole key. From COPY_REJECTED on, copy.why has the reason. */
enum copy_result {
    COPY_OK,
    COPY_GONE,      /* the key expired or was deleted at the source */
    COPY_EXISTS,    /* the target has the key */
    COPY_REJECTED,  /* this key cannot be moved */
    COPY_TOO_LARGE, /* the reply was too large: ask for less */
    COPY_CHANGED,   /* the key changed under us: start it again */
    COPY_RETRY,     /* a server has a passing problem */
    COPY_STOP       /* the whole copy must end; copy.stop has the reason */
};

struct key {
    struct slice name;
    enum key_type type;
    int64_t expires_ms; /* by the target's clock; 0: never */
    uint64_t bytes;     /* of the name and the value */
    bool replace;
};

struct copy {
    struct server source, target;
    const char *match;   /* NULL: all keys */
    bool replace;        /* overwrite keys that the target has */
    bool check_existing; /* ask the target for each key before reading its value */
    bool all_databases;  /* so the report names each key's database */
    uint64_t run_id;     /* makes the staging names unique */
    struct throttle throttle;
    struct progress progress;

    uint64_t moved[KEY_TYPES], gone, existing, rejected, with_siblings;
    char why[512];
    bool why_closed;   /* `why` is about a closed connection */
    char stop[1024];   /* why the copy ended early; empty while it runs */
    bool disconnected; /* it ended because a connection failed */

    int64_t expiry_requested_ms; /* when copy_request_expiry() was last called */

    struct slice stage; /* the staging name of the current key */
    char stage_bytes[COPY_STAGE_BYTES];
    bool staged; /* the staging key has been created, or the transaction has been begun */
};

extern volatile sig_atomic_t copy_interrupted;

/* ---- copy.c ---- */

/* Sets c->why, or c->stop for COPY_STOP, and returns `result`. */
enum copy_result copy_fail(struct copy *c, enum copy_result result, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Has the copy been stopped or interrupted? Also shows the progress. */
bool copy_stopped(struct copy *c);

/* Reads the next reply of one of the four connections, and classifies a failure or an error reply.
 * *reply is always valid afterwards. */
enum copy_result copy_read(struct copy *c, struct pipeline *p, const struct reply **reply);
enum copy_result copy_classify(struct copy *c, const struct pipeline *p, const struct reply *reply);

/* Pauses after COPY_RETRY. *since_us is 0 at the first failure. Stops the copy and returns false if
 * the failures have lasted too long. */
bool copy_back_off(struct copy *c, uint64_t *since_us);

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

/* Each queues the commands that make the key appear, and returns their number. `elements` is the
 * whole value, or NULL if the value has been staged. */
size_t write_string(struct copy *c, struct key *key, struct slice value);
size_t write_collection(struct copy *c, struct key *key, const struct reply *elements);

/* Reads the replies to these commands. */
enum copy_result write_read_result(struct copy *c, const struct key *key, size_t commands);

/* Staging: name the key, queue commands on c->stage, and call write_stage_sync() after each piece. It
 * waits for the replies and renews the staging key's TTL. */
void write_stage_name(struct copy *c, const struct key *key);
void write_stage_elements(struct copy *c, struct key *key, const struct reply *elements);
enum copy_result write_stage_sync(struct copy *c);
void write_stage_discard(struct copy *c);

/* ---- single.c, stream.c, batch.c ---- */

/* Returns how many elements to ask for next, after `count` of them were asked for and took `bytes`. */
int64_t single_next_count(const struct copy *c, int64_t count, uint64_t bytes);

/* Copies and reports one key. No reply may be pending. */
void single_copy(struct copy *c, struct key *key);

/* Builds the stream under the staging name. */
enum copy_result stream_stage(struct copy *c, struct key *key);

/* Copies all keys of c->source, unless the copy is stopped. */
void batch_copy_all(struct copy *c);

#endif
