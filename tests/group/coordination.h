/* The clients of leases, locks and the change stream. They share one database with the clients of clients.c. */
#ifndef CLOCKWISE_TESTS_GROUP_COORDINATION_H
#define CLOCKWISE_TESTS_GROUP_COORDINATION_H

#include "tests/group/world.h"

#define COORDINATION_GROUP ((uint32_t)!world.groups.db0_linearizable)

/* One command. */
struct request {
    struct worker *worker;
    void (*done)(struct request *r); /* may be NULL; it must send nothing */
    void *owner;
    uint64_t argument;
    uint64_t sent_ms, waits_ms, ended_ms, waiter;
    uint32_t era; /* when it was sent */
    bool pending, blocks, waits, cancelled;
    struct slice reply; /* empty if there was none */
};

/* coordination.c. The words of a command are separated by spaces. It goes through any worker that is not on
 * world.excused, and returns NULL if that worker does not take it. */
struct request *coordination_send(void (*done)(struct request *r), void *owner, uint32_t flags,
                                  const char *format, ...) __attribute__((format(printf, 4, 5)));
struct request *coordination_send_through(struct worker *w, void (*done)(struct request *r),
                                          uint32_t flags, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
/* In a healthy cluster: send it, and run the world until it has a reply or waits. */
struct request *coordination_request(uint32_t flags, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void coordination_cancel(struct request *r);

static inline bool is_pending(const struct request *r)
{
    return r != NULL && r->pending;
}

static inline bool replied(const struct request *r, const char *prefix)
{
    return r->reply.len >= strlen(prefix) && memcmp(r->reply.data, prefix, strlen(prefix)) == 0;
}

/* Remove an integer, the header of an array, or a bulk string from a reply. */
int64_t reply_number(struct slice *rest);
struct slice reply_string(struct slice *rest);

/* locks.c, changes.c and streams.c: one step of their clients, and the checks after the faults. */
void locks_step(void);
void locks_check(void);
void locks_drill(struct node *leader, bool may_kill);
void changes_step(void);
/* A disk has said that it has lost the segment which ends at this revision. */
void changes_note_lost(uint64_t revision);
void changes_check(void);
void streams_step(void);
void streams_check(void);
void streams_drill(const struct node *leader);
void streams_drill_readers(void);

/* renewals.c. It needs a healthy cluster. */
void renewals_drill(void);

#endif
