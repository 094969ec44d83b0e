/* The run of a seed that has counters, hashes, sets and sorted sets. It is the run of sim.h with other clients, so it has
 * all faults, and oracle.c checks that the siblings of each key keep every acknowledged write.
 *
 *   model.c    the value of an explicit causal history
 *   wire.c     random requests, and how requests, replies and objects look in the product
 *   history.c  the history of each sibling; every stored object, read and reply is compared with it
 *   query.c    reads of large collections
 *   scenes.c   staged faults that new seeds have once found
 *   race.c     concurrent commands in a healthy cluster must be linearizable, and patches must keep their writes */
#ifndef CLOCKWISE_TESTS_SIM_MERGEABLE_MERGEABLE_H
#define CLOCKWISE_TESTS_SIM_MERGEABLE_MERGEABLE_H

#include "tests/sim/mergeable/history.h"
#include "tests/sim/mergeable/model.h"

/* What the requests for one key are like. */
struct wire_mix {
    enum mergeable_type type;
    unsigned members;
    unsigned other_types, expiries, deletes; /* percent */
    uint64_t least_ttl_ms;
};

/* A `large` key is a collection that outgrows the inline form. */
struct wire_mix wire_draw_mix(struct sim *s, bool large);
struct model_request wire_draw_request(struct sim *s, const struct wire_mix *mix);

/* Set the operation, flags, expiry and value of *put as a worker does. The value lies in `bytes`. */
void wire_encode(const struct model_request *request, struct buf *bytes, struct msg_PUT *put);

/* A successful reply, in the form of model_execute(). */
void wire_reply(const struct model_request *request, uint32_t flags, struct slice context,
                char reply[MODEL_TEXT]);

/* What clients see of an encoded object, which may be empty. */
void wire_describe(struct sim *s, unsigned key, struct slice object, uint64_t now_ms,
                   char text[MODEL_TEXT]);

void wire_log(const struct sim *s, unsigned key, const struct model_request *request);

#define WIRE_EVERYTHING UINT32_MAX

/* A bit for each member that an encoded state has without its pages. WIRE_EVERYTHING unless it has a tree or is the patch of one. */
uint32_t wire_edited_members(struct slice state);

/* As history_draw_write(), with these commands. */
uint32_t history_add_write(struct sim *s, unsigned key, struct model_request commands);

void history_of_object(struct sim *s, unsigned key, struct slice object, uint64_t now_ms,
                       struct model *m, const struct model_adds **adds);

/* A read has returned an object. If that is paged, query its members as a worker does. */
void query_after_read(struct sim *s, const struct request *r);

#endif
