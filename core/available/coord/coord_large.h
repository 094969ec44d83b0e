/* Connects the coordinator to the layer below it, core/available/large. For the files of this folder only. */
#ifndef CLOCKWISE_CORE_COORD_COORD_LARGE_H
#define CLOCKWISE_CORE_COORD_COORD_LARGE_H

#include "core/available/coord/coord_impl.h"
#include "core/available/large/large.h"

/* In PUT_DONE and QUERY_DONE: this is no outcome yet, and the sender's timeout begins again. In PUT_DONE, `need`
 * asks for so many further timeouts. */
#define LARGE_STILL_WAITS (-ERR_COLD)

/* In READ_DONE, beside the result: see large_is_behind() and get.h. */
#define LARGE_LACKS_WRITE (-ERR_BEHIND)

void coord_large_init(struct coord *c, void *memory, uint64_t seed);
/* The ring view or the settings have changed. */
void coord_large_configure(struct coord *c);

/* The first ignores a message that is not about pages. */
void coord_large_receive(struct coord *c, const struct asker *asker, const struct msg *m);
void coord_large_serve(struct coord *c, const struct asker *asker, const struct msg_FETCH_PAGES *m);

/* The object of a long update, c->object, can be several times as large as any value. Its quorum gets as many timeouts.
 * Returns the new deadline, and tells a remote asker. */
uint64_t coord_large_extend_quorum(struct coord *c, const struct asker *asker,
                                   uint64_t deadline_us);

/* A target of a write lacks the pages. Send it the patch (core/available/large/large_patch.c), or count it as failed. */
void coord_large_offer_patch(struct coord *c, struct request *r, uint8_t target);

#endif
