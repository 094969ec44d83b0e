/* Reads of large collections. A quorum read returns only the object, and the members stay on the replicas. So the commands
 * then run at a replica whose object covers that one. This node is asked first if it is a primary. */
#ifndef CLOCKWISE_CORE_COORD_COORD_QUERY_H
#define CLOCKWISE_CORE_COORD_COORD_QUERY_H

#include "core/available/coord/coord.h"

struct resp_out;

/* Try the request of coord_query() on `object` itself. Pages are immutable, so whichever replica has them gives the same reply.
 * False: the reply is void, and coord_query() is needed. It may be called within a reply, whose slices it invalidates. So `object`
 * must be a copy. */
bool coord_query_try(struct coord *c, const struct object *object, struct slice request,
                     uint64_t wall_ms, struct resp_out *reply);

/* Run a request of core/linearizable/data/data_request.h that only reads. `object` is the result of coord_get() for its only
 * key. The reply's `context` is the request's reply. Otherwise as coord_get(). Do not call it from within a reply. */
int coord_query(struct coord *c, uint64_t token, const struct object *object, struct slice request,
                uint64_t now_us, uint64_t wall_ms);

/* The rest is for core/available/coord. */

struct asker;
struct place;
struct request;

/* Keep the commands of another worker's GET. The second call tries them on the object of its GET_DONE, and sends that. */
void coord_query_keep(struct coord *c, const struct asker *asker, struct slice commands);
void coord_query_tell_read(struct coord *c, const struct asker *asker, struct msg *done);

void coord_query_serve(struct coord *c, const struct asker *asker, const struct msg_QUERY *m);
void coord_query_answer(struct coord *c, const struct asker *asker, const struct msg_QUERY_DONE *m);
void coord_query_take(struct coord *c, const struct msg_QUERY_DONE *m);

/* A REQUEST_QUERY is due. */
void coord_query_continue(struct coord *c, struct request *r);

/* From now on, a REQUEST_QUERY asks the replicas of this place first. */
void coord_query_set_place(struct coord *c, struct request *r, const struct place *place);

#endif
