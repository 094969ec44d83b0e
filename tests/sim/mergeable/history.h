/* What the clients and checkers of database 0 call in a run with mergeable keys. */
#ifndef CLOCKWISE_TESTS_SIM_MERGEABLE_HISTORY_H
#define CLOCKWISE_TESTS_SIM_MERGEABLE_HISTORY_H

#include "tests/sim/sim.h"

/* --- history.c --- */

/* A random write for a mergeable key. NO_WRITE: the key's history is full. */
uint32_t history_draw_write(struct sim *s, unsigned key);
/* Make *put that write. Its slices are valid until the next call. */
void history_fill_put(const struct sim *s, uint32_t write, struct msg_PUT *put);
/* Does it have a removal or a change of the TTL? */
bool history_needs_key(const struct sim *s, uint32_t write);
/* Follows oracle_stored(), while the node still has the old object. */
void history_stored(struct sim *s, unsigned node, unsigned key, struct slice object);
void history_replied(struct sim *s, const struct request *r, const struct coord_reply *reply);
void history_final(struct sim *s);
/* Does a node have a durable patch with all changes of this write? */
bool history_has_patch(struct sim *s, unsigned node, const struct write *w);

/* --- query.c --- */

#define QUERY_TOKEN (1ull << 32) /* is added to the token of the read */
void query_use_tries(void);
void query_add_try(const struct sim *s, const struct request *r, struct msg_GET *get);
void query_check_try(struct sim *s, unsigned node, struct slice object, struct slice reply);
void query_try(struct sim *s, const struct request *r);
void query_replied(struct sim *s, uint64_t token, const struct coord_reply *reply);

#endif
