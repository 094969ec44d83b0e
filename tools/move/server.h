/* One side of a copy: a connection to a database of Clockwise, Redis or Valkey, and what that server
 * can do. */
#ifndef CLOCKWISE_TOOLS_MOVE_SERVER_H
#define CLOCKWISE_TOOLS_MOVE_SERVER_H

#include "tools/lib_pipeline.h"

#define SERVER_VERSION(major, minor) ((major)*100u + (minor))

struct server {
    /* Set by the caller. */
    struct resp_client_conf conf;
    uint32_t database;
    bool clockwise; /* server_open() also sets it */

    struct pipeline pipe;
    struct pipeline lookup; /* for questions while replies are pending on `pipe` */
    bool opened, lookup_opened;

    bool available;      /* Clockwise's leaderless database: no lists, streams or RENAME */
    bool cluster;        /* a node of a Redis Cluster */
    bool stale;          /* a replica that has lost its primary */
    bool expiretime;     /* it has PEXPIRETIME */
    bool field_ttls;     /* some fields of its hashes may have TTLs */
    unsigned version;    /* of Redis, as SERVER_VERSION() */
    int64_t ahead_ms;    /* its clock minus ours */
    uint64_t other_keys; /* in the other databases of a Redis */
};

struct server_address {
    char host[256], port[8];
};

/* The functions below return 0, or an error with its reason in s->pipe.client.why. */

/* Connects, logs in, waits while the server loads its data, and selects the database. -ERR_INVAL:
 * the server answers, but cannot take part in a copy. Call server_close() in every case. */
int server_open(struct server *s);
int server_open_lookup(struct server *s);
void server_close(struct server *s);

/* Fills `out` with one struct server_address for each primary of a Redis Cluster. */
int server_list_primaries(struct server *s, struct buf *out);

/* Returns the number of keys, or 0 if the server does not say. Clockwise may estimate it. */
uint64_t server_count_keys(struct server *s);

/* Returns false if in doubt. */
bool server_is_empty(struct server *s);

int64_t server_now_ms(const struct server *s);

#endif
