/* A request to a linearizable database, as the bytes that travel from the client's worker to the leader,
 * and its execution as one transaction. Pure.
 *
 *   request   kind(1) protocol(1) body [user]
 *   COMMAND   command
 *   WATCH     command, whose arguments are the keys
 *   EXEC      count of watches, watches, then commands up to the end
 *   SHARD     a step of a transaction across shards (core/linearizable/shard/shard_request.h)
 *   BATCH     requests of the kinds COMMAND and EXEC, each as length and bytes; only in the available database
 *   command   argc, then each argument as length and bytes
 *   watch     the key as length and bytes, then what WATCH returned for it
 *   user      id(8) is_confined(1), as in struct data_user; only with DATA_REQUEST_USER
 *
 * Numbers are varints. The reply to COMMAND is RESP. The reply to EXEC is a RESP array, or a null array if
 * a watch does not hold. The reply to WATCH is '+' and DATA_WATCH_BYTES for each key. A request of any kind
 * that fails has a RESP error as its reply.
 *
 * The reply to BATCH has '+', length(4) and a reply for each request that was executed. That is at least the first. A batch ends early
 * if the first reply is an error, or once it has done much work or has long replies. A failure of one request fails all. */
#ifndef CLOCKWISE_CORE_DATA_DATA_REQUEST_H
#define CLOCKWISE_CORE_DATA_DATA_REQUEST_H

#include "core/linearizable/data/data.h"

enum data_request_kind {
    DATA_REQUEST_COMMAND = 1,
    DATA_REQUEST_WATCH = 2,
    DATA_REQUEST_EXEC = 3,
    DATA_REQUEST_SHARD = 4,
    DATA_REQUEST_BATCH = 5
};

#define DATA_WATCH_BYTES 9

/* Added to the protocol: only TOUCH counts as a use of a key. */
#define DATA_REQUEST_NO_TOUCH 0x80

/* Likewise: MGET stands for pipelined GETs, and each element is what GET would reply. An integer means that the caller must
 * send that GET itself. So the values stay within DATA_REQUEST_GET_BYTES on average. */
#define DATA_REQUEST_AS_GETS   0x40
#define DATA_REQUEST_GET_BYTES 2048

/* Likewise: if the request has read keys, a trailer follows its RESP reply. The counts thus reach the client's node
 * once, however often and wherever the request was executed.
 *
 *   trailer   hits, misses, then one byte: 0x80 plus the length of those two. RESP never ends in such a byte.
 *             If both are below 8, it is the single byte 0xc0 + 8 * hits + misses. */
#define DATA_REQUEST_COUNTS 0x20

/* Likewise: if the execution was long, the trailer of data_timing.h ends the reply. With both options it always does. */
#define DATA_REQUEST_TIMES_LONG 0x10
#define DATA_REQUEST_TIMES_ALL  0x08

/* Likewise: the request ends with its user. It needs PROTOCOL_LEASE_OWNERS. */
#define DATA_REQUEST_USER 0x04

/* End the request that begins at offset `start` of `out` with its user. Returns 0 or the error of buf_append(). */
[[nodiscard]] int data_request_add_user(struct buf *out, size_t start, struct data_user user);

/* Remove the user from the end of a request, which may be garbage. All zero if the request names none. */
struct data_user data_request_take_user(struct slice *request);

/* Remove the trailer of lookups from a reply. False if it has none. */
bool data_request_take_lookups(struct slice *reply, struct data_lookups *lookups);

/* Remove one request's reply from the reply to a BATCH. False at the end. */
bool data_request_take_batch_reply(struct slice *rest, struct slice *reply);

/* Each of these appends a part of a request, and returns 0 or the error of buf_append().
 * `watches` is ignored unless the kind is EXEC. */
int data_request_begin(struct buf *out, enum data_request_kind kind, uint8_t protocol,
                       uint32_t watches);
int data_request_add_watch(struct buf *out, struct slice key,
                           const uint8_t watch[DATA_WATCH_BYTES]);
int data_request_add_command(struct buf *out, uint32_t argc, const struct slice *argv);
/* The same for a buffer that soon returns its memory to the pool (base/buf_pool.h). */
int data_request_add_pooled(struct buf *out, uint32_t argc, const struct slice *argv);

/* Remove what data_request_add_command() appended from *rest. `argv` is cleared, and receives *argc of
 * struct slice that point into the old *rest. 0, -ERR_FORMAT or -ERR_NOMEM. */
int data_request_take_command(struct slice *rest, struct buf *argv, uint32_t *argc);

/* Up to `most` arguments of a request that are probably keys, for prefetching. The request may be garbage. Returns
 * their number. */
uint32_t data_request_guess_keys(struct slice request, struct slice *keys, uint32_t most);

/* Likewise the argument that is probably a member of the request's collection. With `scored`, a score may precede it. */
bool data_request_guess_member(struct slice request, bool scored, struct slice *member);

/* The score that a ZADD or ZINCRBY of one member gives it, or NaN for other requests. */
double data_request_guess_score(struct slice request, double old_score);

/* Is the request an LPOP or an RPOP of one element? */
bool data_request_guess_pop(struct slice request, bool *right);

/* The index row of a set holds a member of up to so many bytes. */
#define DATA_INDEXED_MEMBER 40

/* Copy the reply to a WATCH into the `count` watches at `offset`, which were added before that reply was
 * known. False if the reply does not fit them. */
bool data_request_fill_watches(struct buf *watches, size_t offset, uint32_t count,
                               struct slice reply);

/* Execute a request, which may be garbage, and write one reply in the request's protocol.
 * `reply` must be empty. Without `may_write`, a command that writes fails the request with -ERR_FORMAT.
 * Returns 0, or a failure as data_end() does, and the caller then undoes the puts and deletes. */
int data_request_execute(const struct data_keyspace *keyspace, struct buf *effects,
                         struct slice request, bool may_write, struct resp_out *reply);

/* The same for a request that may wait. If it is one blocking command, that may fill in *wait. Its
 * reply is then what a timeout would give. The caller frees the buffers of *wait. */
int data_request_execute_waiting(const struct data_keyspace *keyspace, struct buf *effects,
                                 struct slice request, bool may_write, struct resp_out *reply,
                                 struct data_wait *wait);

/* Commands that the host implements. `run` writes one reply, or fails the transaction. It returns false
 * for a command that it does not know either. */
struct data_request_extension {
    void *arg;
    bool (*run)(void *arg, struct data_txn *txn, uint32_t argc, const struct slice *argv,
                struct resp_out *reply);
    /* May the request's user write this key, which the command does not name? NULL allows all. */
    bool (*may_write)(void *arg, uint32_t argc, const struct slice *argv, struct slice key);
    /* Is the user confined to its own leases in this command of a script? NULL: never. */
    bool (*is_confined)(void *arg, uint32_t argc, const struct slice *argv);
    /* May this command show the key's name to the request's user? NULL allows all. */
    bool (*may_list)(void *arg, uint32_t argc, const struct slice *argv, struct slice key);
};

int data_request_execute_with(const struct data_keyspace *keyspace, struct buf *effects,
                              struct slice request, bool may_write, struct resp_out *reply,
                              const struct data_request_extension *extension);

#endif
