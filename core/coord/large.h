/* What a coordinator does for large collections, whose members lie in pages (docs/internals/large-collections.md). For
 * core/coord and core/antientropy.
 *
 * Invariant: a vnode stores an object only if it has all pages that the object reaches.
 *
 * Work that must wait for a key's background job gets -ERR_COLD, and is kept like work that waits for the disk
 * (coord_cold.h). If the wait would be long, it gets LARGE_LACKS_PAGES instead. */
#ifndef CLOCKWISE_CORE_COORD_LARGE_H
#define CLOCKWISE_CORE_COORD_LARGE_H

#include "base/err.h"
#include "core/coord/coord_impl.h"
#include "core/object/object_mergeable.h"
#include "core/pages/page.h"

#define LARGE_LACKS_PAGES (-ERR_AGAIN)

/* In PUT_DONE and QUERY_DONE: this is no outcome yet, and the sender's timeout begins again. In PUT_DONE, `need`
 * asks for so many further timeouts. */
#define LARGE_STILL_WAITS (-ERR_COLD)

/* large_key.c */

/* Its state lies in the coordinator's memory. */
size_t large_size(void);
void large_init(struct coord *c, void *memory, uint64_t seed);

/* The pages of a key. */
struct page_store large_store(struct coord *c, const struct position *pos);

/* Reading a page invalidates what the host has loaded. This moves c->mine to `copy`, which must be empty. If it has the
 * edits of a long command, the request first waits until they have been applied. */
int large_detach(struct coord *c, const struct position *pos, struct buf *copy);

/* Load and resolve the state of c->mine for a command. The caller frees *s, which is all zero at first. A write that keeps
 * the trees `extends` them: it waits until the edits that are due have been applied. */
int large_load_state(struct coord *c, const struct page_store *store, bool extends,
                     struct mergeable *s);

/* A job has found a page missing or damaged. */
void large_note_damage(struct coord *c, const struct position *pos);

/* May the own object `old` be replaced by `next`? If so, the work that follows from that is scheduled. It does not use
 * the host. 0, LARGE_LACKS_PAGES, -ERR_COLD or another error. */
int large_admit(struct coord *c, const struct position *pos, const struct object *old,
                struct slice next);

/* Queue a request behind the job for which the last -ERR_COLD was returned. */
void large_enqueue(struct coord *c, struct request *r);

/* Nobody extends the deadline of a quorum, so the merges for a client's request must not wait for a long job. After
 * -ERR_COLD, the second function returns LARGE_LACKS_PAGES once their patience has ended. */
uint64_t large_patience_ends_us(const struct coord *c, const struct request *r);
int large_wait_or_refuse(struct coord *c);

/* The object of a long update, c->object, can be several times as large as any value. Its quorum gets as many timeouts.
 * Returns the new deadline, and tells a remote asker. */
uint64_t large_extend_quorum(struct coord *c, const struct asker *asker, uint64_t deadline_us);

void large_fetched(struct coord *c, uint64_t token);

/* Do a bounded amount of background work, and set c->large_due_us. */
void large_tick(struct coord *c);
void large_close(struct coord *c);

/* large_pull.c */

/* Get the pages that `offered` lacks here, from the member that has offered it or else from a primary. `member` may be
 * RING_NO_OWNER. Returns -ERR_COLD until the transfer has taken `patience_us`, and then LARGE_LACKS_PAGES;
 * or -ERR_DISKFULL. */
int large_pull(struct coord *c, const struct position *pos, const struct object *offered,
               uint16_t member, uint64_t patience_us);

#define LARGE_CLIENT_PATIENCE_US     250000u
#define LARGE_BACKGROUND_PATIENCE_US 1000000u
#define LARGE_SHIPPING_PATIENCE_US   8000000u /* the sender waits a little longer */

/* The same for c->theirs, which came in a MERGE with these flags. A hint or a shipped object gets -ERR_BUSY if no pull runs.
 * So LARGE_LACKS_PAGES tells its sender that the pages are in transit. */
int large_pull_for_merge(struct coord *c, const struct position *pos, uint16_t member,
                         uint32_t flags);

/* Is it worth waiting for the key's pull? One that has yet to start ends soon. */
enum large_outlook { LARGE_ENDS_SOON, LARGE_TAKES_LONG, LARGE_HAS_FAILED };
enum large_outlook large_pull_outlook(const struct coord *c, const struct position *pos);

/* large_source.c. The first ignores a message that is not about pages. */
void large_receive(struct coord *c, const struct asker *asker, const struct msg *m);
void large_serve(struct coord *c, const struct asker *asker, const struct msg_FETCH_PAGES *m);

/* large_patch.c */

/* A target of a write lacks the pages. Send it the patch, or count it as failed. */
void large_patch_offer(struct coord *c, struct request *r, uint8_t target);

/* This primary refuses a client's write, c->theirs, so a patch may count in its place. The key is *behind* until the write
 * arrives. Its READ_DONE then has the status ERR_BEHIND beside the result (get.h). Returns LARGE_LACKS_PAGES or -ERR_BUSY. */
int large_note_refusal(struct coord *c, const struct position *pos);
bool large_has_refused(const struct coord *c, const struct position *pos);

static inline bool large_is_behind(const struct coord *c, const struct position *pos)
{
    return c->large_behind > 0 && large_has_refused(c, pos);
}

/* A patch has arrived by handoff or repair. Returns 0 once the own object has its writes. */
int large_patch_arrives(struct coord *c, const struct object *patch);

#endif
