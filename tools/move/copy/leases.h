/* Finds the keys of a Clockwise server that have a lease. A copy leaves them out, as a backup does: the target has no such
 * lease, and would keep them for ever. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_LEASES_H
#define CLOCKWISE_TOOLS_MOVE_COPY_LEASES_H

#include "tools/move/copy/copy.h"

/* Initialize it as {.copy = C, .server = S}, add all names, and then take the results in the same order. It uses the server's
 * lookup connection, and asks for many keys at once. The names must stay valid. */
struct leases {
    struct copy *copy;
    struct server *server;
    struct buf names;   /* struct slice[]: not asked for yet */
    struct buf results; /* one byte each */
};

void leases_add(struct leases *l, struct slice name);

/* COPY_LEASED, COPY_GONE, COPY_STOP or COPY_OK. The last is also the result if the server cannot tell, which prints a note. */
enum copy_result leases_take(struct leases *l);
void leases_free(struct leases *l);

/* The same for one key. */
enum copy_result leases_check(struct copy *c, struct server *s, struct slice name);

/* Scans the server, and counts the matching keys that have no lease. */
uint64_t leases_count_unleased(struct copy *c, struct server *s);

#endif
