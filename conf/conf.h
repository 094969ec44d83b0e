/* The configuration of one node: plain fields made from conf.def, filled from an INI file.
 *
 * The supervisor loads what the user wrote, resolves what was left open and writes the result, the
 * effective file, into the runtime directory; children load that with the same functions. A loaded
 * struct conf is a value: copy it freely. */
#ifndef CLOCKWISE_CONF_CONF_H
#define CLOCKWISE_CONF_CONF_H

#include "core/limits.h"
#include "core/linearizable/data/data_config.h"
#include "core/protocol.h"

#include <stddef.h>
#include <stdint.h>

#define CONF_PATH         256
#define CONF_RUNTIME_PATH 88 /* leaves room for a socket's name within the 108 bytes of sun_path */
#define CONF_SECRET       128
#define CONF_SOCKET_PATH  108 /* sun_path */
#define CONF_HOST         256 /* bytes of a host name or an address, with the final 0 */
#define CONF_BINDS        8
#define CONF_SEEDS        32
#define CONF_PREFIXES     64
#define CONF_ERROR        512  /* bytes of an error text, with the final 0 */
#define CONF_VALUE        4000 /* bytes of any value as text, with the final 0 */
#define CONF_DEFAULT_PORT 7379
#define CONF_LINE_FLAG    UINT16_MAX /* in place of a line number: a flag has set the key */

/* The write buffers that one worker's engine gets at most, unless write_buffer_total gives each worker more. A restart
 * refills them from the log, which takes a few seconds. */
#define CONF_WORKER_BUFFER (UINT64_C(512) << 20)

/* Exit status for a configuration that cannot be used (EX_CONFIG). */
#define CONF_EXIT 78

/* Starts an entry of a list of hosts that is skipped if the host lacks it. */
#define CONF_OPTIONAL '-'

struct conf_hosts {
    uint32_t count;
    char at[CONF_BINDS][CONF_HOST];
};

struct conf_endpoint {
    char address[CONF_HOST]; /* numeric, or a host name */
    uint16_t port;
};

struct conf_endpoints {
    uint32_t count;
    struct conf_endpoint at[CONF_SEEDS];
};

/* Quorums of the keys that begin with a prefix. What the section does not set is the cluster's. */
struct conf_prefix {
    char prefix[LIMIT_NAME];
    uint32_t n, r, w, pr, pw, dw;
    uint32_t mergeable_types, relaxed; /* 0 or 1 */
};

/* What a [database N] section declares. workers/worker_declared.c stores it in the database. */
struct conf_database {
    uint64_t keys; /* a bit for each enum data_config_key that has a line */
    struct data_config config;
};

enum conf_profile { CONF_PROFILE_DYNAMO, CONF_PROFILE_REDIS };
enum conf_client_pause { CONF_PAUSE_AUTO, CONF_PAUSE_CLUSTER, CONF_PAUSE_NODE };
enum conf_db0_mode { CONF_DB0_AVAILABLE, CONF_DB0_LINEARIZABLE };
enum conf_read_repair { CONF_REPAIR_ASYNC, CONF_REPAIR_BLOCKING };
enum conf_auth_clients { CONF_AUTH_NO, CONF_AUTH_OPTIONAL, CONF_AUTH_YES };
enum conf_tls_version { CONF_TLS_1_2, CONF_TLS_1_3 };
enum conf_tls_plaintext { CONF_PLAINTEXT_NONE, CONF_PLAINTEXT_INCOMING, CONF_PLAINTEXT_BOTH };
enum conf_durability { CONF_DURABILITY_ALWAYS, CONF_DURABILITY_EVERYSEC, CONF_DURABILITY_NEVER };

#define CONF_FIELD_INT(key, max)         uint32_t key
#define CONF_FIELD_AUTO(key, max)        uint32_t key
#define CONF_FIELD_SIZE(key, max)        uint64_t key##_bytes
#define CONF_FIELD_DURATION(key, max)    uint32_t key##_ms
#define CONF_FIELD_BOOL(key, max)        bool key
#define CONF_FIELD_ENUM(key, max)        uint8_t key
#define CONF_FIELD_STRING(key, max)      char key[max]
#define CONF_FIELD_NAME(key, max)        char key[max]
#define CONF_FIELD_PATH(key, max)        char key[max]
#define CONF_FIELD_SECRET_FILE(key, max) char key[max]
#define CONF_FIELD_MODE(key, max)        uint32_t key
#define CONF_FIELD_HOST(key, max)        char key[CONF_HOST]
#define CONF_FIELD_HOSTS(key, max)       struct conf_hosts key
#define CONF_FIELD_ENDPOINTS(key, max)   struct conf_endpoints key

/* The index of each key: CONF_node_port and so on, in the order of conf.def. */
enum conf_key_index {
#define SECTION(name, text)
#define X(section, key, type, def, min, max, reloadable, text) CONF_##section##_##key,
#define END(name)
#include "conf/conf.def"
#undef SECTION
#undef X
#undef END
    CONF_KEYS
};

struct conf {
#define SECTION(name, text)                                    struct {
#define X(section, key, type, def, min, max, reloadable, text) CONF_FIELD_##type(key, max);
#define END(name)                                                                                  \
    }                                                                                              \
    name;
#include "conf/conf.def"
#undef SECTION
#undef X
#undef END
    /* node.bind, with numeric addresses in place of names once the supervisor has resolved them. The
     * effective file has this list as its bind, so in a child the two are equal. */
    struct conf_hosts listen;
    char cluster_address[CONF_HOST]; /* the one of listen that has the ports for other nodes */
    struct conf_hosts http_listen;   /* node.http_bind, resolved; only the supervisor fills it */
    uint32_t
        auto_workers; /* what workers = auto means if the ports leave room; 0: workers is set */
    uint32_t prefix_count;
    struct conf_prefix prefix[CONF_PREFIXES]; /* longest prefix first */
    struct conf_database database[LIMIT_DATABASES];
    uint8_t q_bits;           /* partitions == 1 << q_bits */
    uint16_t line[CONF_KEYS]; /* where the key was set; 0: not in the file */
    /* There are flags and no file, or a redis.conf. Without seeds, the auto ports then stay 0 until the supervisor chooses them. */
    bool flags_only;
};

/* What is known of one key, for tools and documentation. Strings are static. */
struct conf_key {
    const char *section, *key, *type, *text, *def;
    const char *choices; /* "a|b|c" for ENUM, else NULL */
    int64_t min, max;
    bool reloadable;
};

/* Load a file and check it; path NULL: the defaults alone. Resolves everything that may be left open
 * (directories, workers, ports, name). Returns 0, or -ERR_INVAL with a text in error: "file:line:
 * reason", or "file: reason" where no line is to blame. Reads the environment; blocks for the file. */
int conf_load(struct conf *out, const char *path, char error[CONF_ERROR]);

/* Load the file that the user wrote. Beyond conf_load(), read requirepass_file and secret_file, and
 * pass "file:line: warning: text" to warn for each value that is legal but probably a mistake. `flags` may be NULL.
 * Otherwise the file may be a redis.conf, whose settings go into *flags. */
struct conf_flags;
int conf_load_user(struct conf *out, const char *path, struct conf_flags *flags,
                   void (*warn)(const char *text), char error[CONF_ERROR]);

/* Set the numeric addresses that bind resolved to, and check them. `announced` has those of announce,
 * if they are known. 0, or -ERR_INVAL with "key: reason" in error. */
int conf_listen_on(struct conf *c, const struct conf_hosts *listen,
                   const struct conf_hosts *announced, char error[CONF_ERROR]);

/* The protocol versions that the configuration allows. The cluster may have a higher minimum: see struct ring_view. */
struct protocol_range conf_protocol(const struct conf *c);

/* Let workers = auto exceed LIMIT_WORKERS_OLD, unless the configured ports leave no room. */
void conf_use_all_cpus(struct conf *c);

/* If no key asks for a replica port, it is 0 after loading, and the supervisor decides. */
static inline bool conf_replica_port_is_optional(const struct conf *c)
{
    return c->line[CONF_node_replica_port] == 0 && c->node.client_replica_port == 0;
}

/* Give it its default, unless another key has that port, or another node of this host may. */
void conf_use_replica_port(struct conf *c);

/* Is this a host name rather than a numeric address? */
bool conf_host_is_name(const char *host);

/* announce, or its default if it is not set. */
const char *conf_announced(const struct conf *c);

/* Append the configuration to out as canonical INI, with secrets masked. 0 or -ERR_NOMEM. */
struct buf;
int conf_print_masked(const struct conf *c, struct buf *out);

/* The same with the secrets. */
int conf_print(const struct conf *c, struct buf *out);

/* Write a configuration as canonical INI, mode 0600, to a temporary name beside path, then rename it
 * into place. 0 or -ERR_IO or -ERR_DISKFULL. Blocks. */
int conf_write_effective(const struct conf *c, const char *path);

/* Take over from fresh what may change while running. Every other key that differs is passed to
 * ignored (may be NULL) and keeps its value. Returns how many keys were taken over, or -ERR_INVAL
 * with a text in error if the mixture would be wrong; then nothing has changed. */
int conf_take_reloadable(struct conf *current, const struct conf *fresh,
                         void (*ignored)(void *arg, const struct conf_key *key), void *arg,
                         char error[CONF_ERROR]);

/* Give a key that may change while running a new value; "section.key", or the key alone. What it means
 * together with other keys is checked when conf_take_reloadable() takes it over. -ERR_NOTFOUND; -ERR_DENIED:
 * it needs a restart; -ERR_INVAL with a reason. */
int conf_change(struct conf *c, const char *name, const char *text, char reason[CONF_ERROR]);

/* The description of key index (enum conf_key_index). */
const struct conf_key *conf_key_at(unsigned index);

/* The value of a key in the syntax of the file. Secrets are given in clear: mind who reads it. */
void conf_format(const struct conf *c, unsigned index, char out[CONF_VALUE]);

/* Must the default user have a password, because other hosts can reach the node? */
bool conf_needs_password(const struct conf *c);

/* The level for log_setup(). */
int conf_log_level(const struct conf *c);

/* 1 for yes and its synonyms, 0 for no and its synonyms, negative for anything else. */
int conf_parse_bool(const char *text);

/* The most replicas that any key has, by the cluster's n and those of the prefix sections: so many nodes
 * keep a partition. */
uint32_t conf_replicas(const struct conf *c);

/* The quorums that a change of the ring has to keep. */
struct ring_quorum;
void conf_ring_quorum(const struct conf *c, struct ring_quorum *out);

#endif
