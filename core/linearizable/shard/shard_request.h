/* The steps of a transaction across shards, as requests of a control session, and their answers. This is a format on the
 * wire. Pure. Decoders accept any bytes.
 *
 *   request   DATA_REQUEST_SHARD(1) protocol(1), the varints of struct shard_step, a payload
 *   answer    an enum shard_answer(1) and a payload, or a RESP error for the transaction's client
 *
 *   step      payload of the request                       payload of SHARD_DONE
 *   PING                                                   the varints era, commit index and time of the leader
 *   LOCK      the names of keys, as strings                for each key, the `absent_since` of struct data_version
 *                                                          and its head row as a string, or ""; struct shard_grant
 *   FETCH     the rest of the first row's key              for each row, the rest of its key and its value as strings;
 *                                                          then one byte, which is 1 if more rows follow
 *   FETCH     with SHARD_NO_VALUES: shard_list_request,    for each key, its id(16), its type(1) and its name as a string;
 *             then its pattern and its type as strings     then the id(16) of the next key, and 1 if there is one
 *   STAGE     changes of the kind ELEMENT
 *   PREPARE   the intent (shard_intent.h)
 *   COMMIT    a bit for each prepared shard, the intent;
 *             with SHARD_MESSAGES then the messages for
 *             subscribers and their length(4)
 *   AWAIT     for each key, its id(16) and a revision(8)   the id of one that is ready
 *   STATUS                                                 struct shard_status
 *   PAGE                                                   struct shard_page_info, the records and the batch of a page
 *   INGEST    that page                                    struct shard_ingest_info
 *
 * Only COMMIT is sent as a write. Every other step may be executed twice, and a PAGE is then lost. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_REQUEST_H
#define CLOCKWISE_CORE_SHARD_SHARD_REQUEST_H

#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_split.h"

enum shard_op {
    SHARD_NONE,
    SHARD_PING,    /* does the shard answer? */
    SHARD_LOCK,    /* without a ticket, it begins the transaction in this shard */
    SHARD_FETCH,   /* a page of rows that the transaction has locked */
    SHARD_RELEASE, /* confirm the locks of a shard that is not written, and drop them */
    SHARD_PREPARE,
    SHARD_COMMIT,
    SHARD_APPLY,
    SHARD_ABORT,
    SHARD_FORGET,  /* delete the commit record */
    SHARD_RESOLVE, /* SHARD_DONE: it has committed. SHARD_LOST: it never will */
    SHARD_AWAIT,   /* a watcher's request; it belongs to no transaction */
    /* A split. The `id` of PAGE and INGEST names one run of a copy, and `bits` are those after the split. */
    SHARD_STATUS,
    SHARD_PAGE,   /* `number` counts from 0, which begins the run */
    SHARD_INGEST, /* likewise, but a later one without records does not count */
    /* Forced recoveries. The first two have no payloads (shard_inquiry.c). */
    SHARD_REPLICATED, /* do all replicas have `bits`? */
    SHARD_REPAIR,     /* the shard `number` has this `era` and these `bits` */
    SHARD_FREEZE,     /* shard_merge.h, as are the next two */
    SHARD_EXPORT,
    SHARD_IMPORT,
    SHARD_HISTORY, /* shard_history.h, as is the next */
    SHARD_REPORT,
    SHARD_STAGE, /* shard_stage.h; `number` is that of the generations to reserve */
    SHARD_OPS
};

enum shard_answer {
    SHARD_DONE = '+',
    SHARD_WAIT =
        '?', /* for a lock; the ticket follows as a varint. PAGE: until the shard is trimmed */
    SHARD_LOST = '!',    /* the shard has no locks of this transaction any more, or lacks the run */
    SHARD_MOVED = '>',   /* LOCK: the database has more shards than the coordinator knows */
    SHARD_NO_SPACE = '#' /* INGEST */
};

enum shard_step_flags {
    SHARD_EXCLUSIVE = 1,    /* LOCK: for writing */
    SHARD_ALL = 2,          /* LOCK: the whole shard */
    SHARD_CREATES = 4,      /* LOCK: whatever the shard's `bits` are */
    SHARD_WATCHES = 8,      /* LOCK: `absent_since` is needed */
    SHARD_SCRIPTS = 16,     /* LOCK: `script_epoch` is needed. FETCH: stored scripts */
    SHARD_TRACKS = 32,      /* LOCK: the session `number` tracks the keys */
    SHARD_ADDS = 64,        /* STAGE, PREPARE, COMMIT: a full disk refuses it */
    SHARD_CUTS = 128,       /* RELEASE: end the backup `number` here */
    SHARD_NEEDS_KEYS = 256, /* AWAIT: as in struct data_wait */
    SHARD_NO_TOUCH = 512,   /* LOCK: as in struct data_txn */
    /* LOCK: inline values are sent as empty ones. FETCH: list the keys. */
    SHARD_NO_VALUES = 1024,
    SHARD_ORDERED = 2048, /* INGEST: as in the goal */
    /* PING, LOCK, FETCH, RELEASE: the answer may pass uncommitted writes (group_early.h), so a grant's revision may be lost. */
    SHARD_EARLY = 4096,
    SHARD_UNHURRIED = 8192, /* APPLY: no client waits for the answer */
    SHARD_MESSAGES = 32768  /* COMMIT: the leader publishes the transaction's messages */
};

struct shard_id {
    uint64_t coordinator; /* random; one for each worker process */
    uint64_t serial;      /* not 0; a transaction that starts again gets a new one */
};

struct shard_step {
    uint64_t op, flags;
    struct shard_id id;
    uint64_t ticket;
    uint64_t age_ms; /* LOCK, RESOLVE: when the transaction first started */
    uint64_t bits;   /* LOCK: those that the coordinator has routed by */
    /* FETCH: a generation, or 0 for heads. PREPARE: the primary shard. AWAIT: the type. See also the flags. */
    uint64_t number;
    /* FETCH: the most. INGEST: 1 if the page completes the copy. PAGE: see shard_source.h.
     * PREPARE, COMMIT: the bytes that were staged. */
    uint64_t rows;
    uint64_t
        era; /* PREPARE, RESOLVE: the number of the primary shard's era. INGEST: the old shard's */
};

/* What a LOCK tells of its shard. Most numbers are those of struct data_state. The record data_import may follow. */
struct shard_grant {
    uint64_t ticket;
    uint64_t time_ms; /* of the transaction's first lock in this shard */
    uint64_t era;
    uint64_t seed, revision, keys, expiring, bytes, evicted, loading;
    uint64_t expiring_hashes; /* a varint after the record, unless it is 0 and last */
    struct data_config config;
    uint64_t shard_bits, ordered, attempt;
    uint64_t script_epoch;
    uint64_t full;            /* as in struct data_txn */
    uint64_t untracked;       /* the session of SHARD_TRACKS will not learn of changes */
    uint64_t has_leased_keys; /* with SHARD_CREATES, as is the next */
    struct data_split_goal goal;
};

/* Which keys a shard lists. It examines at most the step's `rows`. */
struct shard_list_request {
    struct hash128 from;
    uint64_t bytes; /* after which the answer ends */
    uint64_t has_pattern, has_type;
    uint64_t
        counts; /* a key that does not match is listed too, as DATA_NONE and without its name */
};

struct shard_status {
    uint64_t shard_bits;
    struct data_split_goal goal;
};

/* A shard that has split already, or is being restored, sends no page. */
struct shard_page_info {
    uint64_t shard_bits, loading, revision, flushed_revision, generation;
    uint64_t complete, read_bytes; /* as in struct group_page */
};

/* A shard that is open ingests nothing. */
struct shard_ingest_info {
    uint64_t shard_bits;
    uint64_t epoch, keys, expiring; /* of its copy */
};

/* clang-format off */
#define SHARD_STEP_FIELDS(F) \
    F(op) F(flags) F(id.coordinator) F(id.serial) F(ticket) F(age_ms) F(bits) F(number) F(rows) \
    F(era)
#define SHARD_GRANT_FIELDS(F) \
    F(ticket) F(time_ms) F(era) F(seed) F(revision) F(keys) F(expiring) F(bytes) F(evicted) \
    F(loading) F(config.maxmemory) F(config.policy) F(config.events) F(config.max_staleness_ms) \
    F(shard_bits) F(ordered) F(attempt) F(script_epoch) F(full) F(untracked) F(has_leased_keys) \
    F(goal.bits) F(goal.ordered) F(goal.failure)
#define SHARD_LIST_REQUEST_FIELDS(F) \
    F(from.high) F(from.low) F(bytes) F(has_pattern) F(has_type) F(counts)
#define SHARD_STATUS_FIELDS(F) F(shard_bits) F(goal.bits) F(goal.ordered) F(goal.failure)
#define SHARD_PAGE_INFO_FIELDS(F) \
    F(shard_bits) F(loading) F(revision) F(flushed_revision) F(generation) F(complete) \
    F(read_bytes)
#define SHARD_INGEST_INFO_FIELDS(F) F(shard_bits) F(epoch) F(keys) F(expiring)
/* clang-format on */

VARINT_RECORD(shard_step, SHARD_STEP_FIELDS);
VARINT_RECORD(shard_grant, SHARD_GRANT_FIELDS);
VARINT_RECORD(shard_list_request, SHARD_LIST_REQUEST_FIELDS);
VARINT_RECORD(shard_status, SHARD_STATUS_FIELDS);
VARINT_RECORD(shard_page_info, SHARD_PAGE_INFO_FIELDS);
VARINT_RECORD(shard_ingest_info, SHARD_INGEST_INFO_FIELDS);

#define SHARD_LOCK_KEYS   1024u /* in one LOCK */
#define SHARD_PAGE_ROWS   2048u
#define SHARD_PAGE_BYTES  ((size_t)256 << 10)
#define SHARD_MAP_BYTES   (LIMIT_SHARDS / 8)
#define SHARD_AWAIT_BYTES 24
#define SHARD_ENTRY_BYTES 17 /* an id and one byte, in a listing */

#define SHARD_STEP_MAX (2 + VARINT_RECORD_MAX(shard_step))

/* The request up to its payload. */
static inline struct slice shard_encode_step(const struct shard_step *step,
                                             uint8_t out[SHARD_STEP_MAX])
{
    out[0] = DATA_REQUEST_SHARD;
    out[1] = 2;
    return slice_of(out, 2 + shard_step_pack(step, out + 2).len);
}

/* Begin an answer. */
static inline void shard_answer(struct resp_out *reply, enum shard_answer kind,
                                struct slice payload)
{
    resp_raw(reply, &(uint8_t){kind}, 1);
    resp_raw(reply, payload.data, payload.len);
}

static inline void shard_answer_number(struct resp_out *reply, uint64_t number)
{
    uint8_t bytes[VARINT_MAX];

    resp_raw(reply, bytes, (size_t)(varint_store(bytes, number) - bytes));
}

static inline void shard_answer_string(struct resp_out *reply, struct slice string)
{
    shard_answer_number(reply, string.len);
    resp_raw(reply, string.data, string.len);
}

static inline bool shard_id_equal(struct shard_id a, struct shard_id b)
{
    return a.coordinator == b.coordinator && a.serial == b.serial;
}

#endif
