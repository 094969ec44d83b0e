/* What the files of a run with reads from followers share. Its database has families of counters. A write increments all
 * counters of one family, or of two, in one transaction. So a family's counters are always equal, and their value is its
 * version. */
#ifndef CLOCKWISE_TESTS_GROUP_FOLLOWERS_FOLLOWERS_H
#define CLOCKWISE_TESTS_GROUP_FOLLOWERS_FOLLOWERS_H

#include "core/linearizable/follower/group_reader.h"
#include "tests/group/sharded.h"

#define FAMILIES 3
#define COUNTERS 4 /* of a family */

struct follower_session;

/* A session token, and the versions that its connection had seen. */
struct follower_token {
    struct group_token token;
    uint64_t versions[FAMILIES];
};

struct follower_op {
    enum { FOLLOWER_WRITE, FOLLOWER_READ, FOLLOWER_AFTER, FOLLOWER_OTHER } kind;
    struct follower_session *session; /* NULL: its connection has closed */
    struct follower_op *next;         /* of that connection */
    struct group_id group;
    uint32_t families[2], family_count;
    uint64_t versions[FAMILIES]; /* of its reply, or of its token */
    uint32_t epoch;              /* see follower_check_forget() */
    uint64_t submitted_ms;
    bool ended, has_versions;
    int status;
    struct slice reply;
};

static inline uint32_t follower_database(void)
{
    return world.shard_bits > 0 ? world.group_count : world.group_count - 1;
}

/* follower_clients.c */
void follower_clients_start(void);
/* Wait until each open connection has all its replies. */
void follower_clients_await_idle(void);
struct group_id follower_clients_group(uint32_t family);
/* Each of these uses a new connection to this worker, and returns after the outcome. "%s" in `format` stands for the hash
 * tag of family 0. Without GROUP_WRITE, a replica may serve the command. */
const struct follower_op *follower_clients_request(struct worker *w, uint32_t flags,
                                                   const char *format);
const struct follower_op *follower_clients_after(struct worker *w, const struct group_token *seen);
/* Of the last such connection. */
struct group_token follower_clients_token(void);

/* follower_check.c */
/* No replica has a larger bound from now on. */
void follower_check_set_bound(uint64_t bound_ms);
/* Parse a reply as it arrives, and check the prefix and the bound. */
void follower_check_reply(struct follower_op *op);
/* Check the replies of a connection in the order of their requests. `seen` has its versions. */
void follower_check_session(const struct follower_op *op, uint64_t seen[FAMILIES]);
/* A forced recovery may lose writes. Nothing is checked from the first call until the second, which starts a new epoch. */
void follower_check_suspend(void);
void follower_check_forget(void);
/* 0 while nothing is checked. */
uint32_t follower_check_epoch(void);

#endif
