/* The flags of command.def, and the index of its names. Pure. */
#ifndef CLOCKWISE_CORE_COMMAND_COMMAND_TABLE_H
#define CLOCKWISE_CORE_COMMAND_COMMAND_TABLE_H

#include "base/slice.h"

/* As COMMAND shows them. */
enum command_flags {
    CMD_WRITE = 1,
    CMD_READONLY = 2,
    CMD_DENYOOM = 4,
    CMD_ADMIN = 8,
    CMD_NOSCRIPT = 16,
    CMD_LOADING = 32,
    CMD_STALE = 64,
    CMD_FAST = 128,
    CMD_NO_AUTH = 256,
    CMD_ALLOW_BUSY = 512,
    CMD_MOVABLE = 1024,
    CMD_NO_ASYNC = 2048,
    CMD_SHOWN = 4095,

    /* COMMAND does not show these. */
    CMD_AT_ONCE = 1 << 12,       /* inside MULTI it runs instead of being queued */
    CMD_NOT_QUEUED = 1 << 13,    /* inside MULTI it is refused */
    CMD_KEYSPACE = 1 << 14,      /* it uses the keys of the database without naming one as a key */
    CMD_ANY_MODE = 1 << 15,      /* its handler serves linearizable databases too */
    CMD_FETCH = 1 << 16,         /* it replies a value for each key, or null */
    CMD_VARIABLE_KEYS = 1 << 17, /* its key flags depend on its options */

    CMD_COORDINATION = 1 << 18, /* by default it runs in shard 0 */
    CMD_FILTERS_KEYS = 1 << 19, /* the leader gets the user's key patterns as its first argument */

    CMD_SCRIPT = 1 << 20, /* the leader's script runner executes it */

    CMD_PUBSUB = 1 << 21,     /* it publishes, subscribes or inspects subscriptions */
    CMD_SUBSCRIBED = 1 << 22, /* a RESP2 client with a subscription may use it */
    CMD_SHARDED = 1 << 23,    /* its channels are shard channels */

    CMD_NUMKEYS_AT_1 = 1 << 24,  /* argument 1 counts the keys that follow it */
    CMD_NUMKEYS_AT_2 = 1 << 25,  /* argument 2 does */
    CMD_SORTS = 1 << 26,         /* it has the options STORE, BY and GET of SORT */
    CMD_TAKES = 1 << 27,         /* it is a write that replies elements */
    CMD_READS_STREAMS = 1 << 28, /* its keys follow the word STREAMS */
    CMD_GEO_STORES = 1 << 29     /* it has the options STORE and STOREDIST of GEORADIUS */
};

/* More flags that COMMAND does not show. They do not fit an enum. */
#define CMD_SENTINEL          (1ull << 30) /* sentinel_port offers it */
#define CMD_LARGE_VALUES      (1ull << 31) /* its arguments may be as long as a string */
#define CMD_DATA              (1ull << 32) /* it has a data handler */
#define CMD_LINEARIZABLE_ONLY (1ull << 33) /* the available database refuses it */
#define CMD_MERGEABLE                                                                              \
    (1ull << 34) /* the available database runs its data handler on mergeable types */
#define CMD_IN_UPDATE     (1ull << 35) /* there, an EXEC on one key runs its data handler too */
#define CMD_FREES         (1ull << 36) /* it only deletes: see GROUP_FREES */
#define CMD_FLUSHES       (1ull << 37) /* it needs allow_flush, and runs during a restore */
#define CMD_ALL_DATABASES (1ull << 38) /* it reads or writes every database */
#define CMD_NEEDS_DATABASE                                                                         \
    (1ull << 39) /* it uses no key, but its user must have access to the database */
#define CMD_SELECTS      (1ull << 40) /* argument 1 becomes the connection's database */
#define CMD_CONTAINER    (1ull << 41) /* it has subcommands */
#define CMD_ENDS_MULTI   (1ull << 42) /* it runs the queued commands; an error discards them */
#define CMD_UNPAUSED     (1ull << 43) /* it runs during CLIENT PAUSE ALL */
#define CMD_BLOCKS       (1ull << 44) /* it waits if it has nothing to return */
#define CMD_BLOCK_OPTION (1ull << 45) /* it may wait with the option BLOCK */
#define CMD_WAIT_OPTION  (1ull << 46) /* it may wait with the option WAIT */
#define CMD_SET_OPTIONS  (1ull << 47) /* it has the options of SET, such as NX, GET, W and CTX */
#define CMD_ZADD_OPTIONS (1ull << 48) /* it has the conditions of ZADD */
#define CMD_COUNTS_KEYS  (1ull << 49) /* it replies how many of its keys exist */
#define CMD_UNROUTED_KEY (1ull << 50) /* argument 1 is a key for the ACL, but not for routing */
#define CMD_NOT_MOVED    (1ull << 51) /* a worker port never redirects it */
#define CMD_CHECKS_KEY                                                                             \
    (1ull << 52) /* its data handler checks the key's length, after the other arguments */
#define CMD_SECRET         (1ull << 53) /* no log or monitor shows its arguments */
#define CMD_SECRET_OPTIONS (1ull << 54) /* MONITOR shows only its first argument */
#define CMD_PUBLISHES      (1ull << 55) /* argument 1 is a channel that it sends to */
#define CMD_SUBSCRIBES     (1ull << 56) /* its arguments are channels that it receives from */
#define CMD_PATTERNS       (1ull << 57) /* its channels are patterns */
#define CMD_BY_SHA         (1ull << 58) /* it names a stored script */
#define CMD_SCRIPT_PING    (1ull << 59) /* in a script, it replies its one argument or PONG */
#define CMD_SCRIPT_INFO    (1ull << 60) /* in a script, it replies INFO */
#define CMD_SCRIPT_TIME    (1ull << 61) /* in a script, it replies the transaction's time */
#define CMD_SCRIPT_WAIT    (1ull << 62) /* in a script, it replies 0 */
#define CMD_SETTINGS       (1ull << 63) /* it runs during a restore */

#define CMD_MAY_BLOCK (CMD_BLOCKS | CMD_BLOCK_OPTION | CMD_WAIT_OPTION)

/* What a command does with a key, as in Redis's key specifications.
 * Without any, a write has RW and UPDATE, and a read has RO and ACCESS. */
#define KEY_RO      1
#define KEY_RW      2
#define KEY_OW      4
#define KEY_RM      8
#define KEY_ACCESS  16
#define KEY_UPDATE  32
#define KEY_INSERT  64
#define KEY_DELETE  128
#define KEY_CHANGES (KEY_UPDATE | KEY_INSERT | KEY_DELETE)
#define KEY_ALL     0xff

/* The flags of the keys after the first, if they differ. */
#define KEY_REST_SHIFT  8
#define KEY_REST(flags) ((flags) << KEY_REST_SHIFT)

/* The keys that a command deletes without naming them. Its user must be allowed to write them. */
#define KEY_DELETES_ALL    (1 << 16)
#define KEY_DELETES_LEASED (1 << 17) /* only the leader knows them */

/* The result has only members of the smallest key, or only those of the first. */
#define KEY_INTERSECTS (1 << 18)
#define KEY_SUBTRACTS  (1 << 19)

/* In the available database, an update of a relaxed key can run its data handler. */
#define KEY_RELAXED (1 << 20)

/* It grants or names a lease, or passes a key's lease on to another key. So the leader must know its user. */
#define KEY_USES_LEASE (1 << 21)

/* It replies the names of keys that it does not name, and shows only those that its user may read. */
#define KEY_LISTS        (1 << 22)
#define KEY_SCAN_OPTIONS (1 << 23) /* it has the options MATCH and COMPLETE of SCAN */

/* A function uses keys with the rights of its caller. So changing a library can affect any key of any database. */
#define KEY_VIA_FUNCTION  (1 << 24) /* argument 1 names the function that gets the keys */
#define KEY_VIA_LIBRARIES (1 << 25) /* it changes libraries */

#define COMMAND_NAME_SIZE 33 /* with the final 0 */

/* The line of command.def with this name, counted from 0, or -1. Case is ignored. "client|id" finds a subcommand. */
int command_table_find(struct slice name);

/* The line of a container's subcommand, or -1. */
int command_table_find_sub(const char *container, struct slice word);

#endif
