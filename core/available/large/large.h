/* The large collections in one worker's vnodes (docs/internals/large-collections.md). This layer owns their pages, and the background
 * jobs that fetch, build and delete those. It knows no quorums, and requests only by their IDs. Pure, but it allocates.
 *
 * Invariant: a vnode stores an object only if it has all pages that the object reaches.
 *
 * A function may return a wait_reason. If that is a job, the caller passes its request to large_enqueue(), or gives it up. */
#ifndef CLOCKWISE_CORE_LARGE_LARGE_H
#define CLOCKWISE_CORE_LARGE_LARGE_H

#include "core/available/object/hlc.h"
#include "core/available/object/horizon.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/pages/page.h"
#include "core/host.h"
#include "core/proto/msg.h"
#include "core/ring/ring.h"
#include "core/wait_reason.h"

/* The replica lacks pages, and the caller must not wait for them. */
#define LARGE_LACKS_PAGES (-ERR_AGAIN)

struct large;
struct large_command;
struct update_key;

enum large_notice {
    LARGE_RESUME,   /* run the request now */
    LARGE_ABORTED,  /* its job is gone: run it after this call has returned */
    LARGE_PROGRESS, /* its job makes progress, so it should not time out */
    LARGE_PROBE     /* do nothing */
};

/* The only ways in which this layer reaches the one above it. */
struct large_hooks {
    void *arg;
    /* Returns false if the request has ended. */
    bool (*notify)(void *arg, uint64_t request, enum large_notice notice);
    /* The vnode's replica state and tombstone horizon. */
    enum standing (*standing)(void *arg, uint32_t partition, uint64_t *horizon_ms);
    /* Merge a pulled object into the vnode. *changed is the result, or empty if nothing was new.
     * Returns 0, a wait_reason, an error, or 1 if the vnode has purged the object and stores nothing. */
    int (*merge)(void *arg, uint32_t partition, const struct position *pos, struct slice object,
                 struct slice *changed);
    /* A job is about to store a write. Keep hints for all other replicas. */
    int (*keep_hints)(void *arg, uint32_t partition, const struct position *pos, size_t bytes,
                      bool shrinks);
    /* Execute a long update on this state. It fills in the command's result, and returns its status. */
    int (*update)(void *arg, uint32_t partition, struct update_key *key,
                  struct large_command *command);
};

/* The pointers are borrowed. */
struct large_env {
    const struct ring_view *view;
    const struct ring_index *index;
    struct hlc *hlc;
    uint64_t *last_lsn; /* loads and stores raise it */
    uint16_t worker;
    uint32_t requests, timeout_ms, leaf_bytes; /* as in struct coord_conf */
    uint64_t late_after_ms;
};

/* Setup and scheduling. */

size_t large_size(void);
struct large *large_init(void *memory, const struct coord_host *host,
                         const struct large_hooks *hooks, uint64_t seed);
void large_set_env(struct large *l, const struct large_env *env);
void large_set_time(struct large *l, uint64_t now_us, uint64_t wall_ms);
void large_close(struct large *l);

/* Do a bounded amount of background work, when it is due. */
void large_tick(struct large *l);
uint64_t large_due_us(const struct large *l);

/* A call of host.fetch has ended. */
void large_fetched(struct large *l, uint64_t token);

/* The key's waiting script can continue. */
void large_wake(struct large *l, const struct position *pos);

/* Queue a request behind the job for which `reason` has just been returned. false: there is no room. */
bool large_enqueue(struct large *l, enum wait_reason reason, uint64_t request);

/* The own object of a key. */

/* Its pages. */
struct page_store large_store(struct large *l, const struct position *pos);

/* Reading a page invalidates what the host has loaded. This moves `own` to `copy`, which must be empty. If it has the
 * edits of a long command, the request first waits until they have been applied. */
int large_detach(struct large *l, const struct position *pos, struct object *own, struct buf *copy);

/* Load and resolve its state for a command. The caller frees *s, which is all zero at first. A write that keeps
 * the trees `extends` them: it waits until the edits that are due have been applied. */
int large_load_state(struct large *l, const struct page_store *store, const struct object *own,
                     bool extends, struct mergeable *s);

/* May `old` be replaced by `next`? If so, the work that follows from that is scheduled. It does not use the host. Ask if
 * either is paged, or if any key has a long update. Returns 0, LARGE_LACKS_PAGES, a wait_reason or an error. */
int large_admit(struct large *l, const struct position *pos, const struct object *old,
                struct slice next);
bool large_has_updates(const struct large *l);
bool large_has_update_at(struct large *l, const struct position *pos);

/* Append the dots of an object's siblings; and does an object cover such a list? */
int large_list_dots(const struct object *o, struct buf *dots);
bool large_covers(const struct object *o, struct slice dots);

/* Transfers. */

/* Get the pages that `offered` lacks here, from the member that has offered it or else from a primary. `member` may be
 * RING_NO_OWNER. Returns WAIT_PULL until the transfer has taken `patience_us`, and then LARGE_LACKS_PAGES; or -ERR_DISKFULL. */
int large_pull(struct large *l, const struct position *pos, const struct object *offered,
               uint16_t member, uint64_t patience_us);

/* Should this vnode pull the object for a client's request? A fallback copies only what one inline object could hold. */
bool large_should_pull(struct large *l, const struct position *pos, const struct object *offered);

#define LARGE_CLIENT_PATIENCE_US     250000u
#define LARGE_BACKGROUND_PATIENCE_US 1000000u
#define LARGE_SHIPPING_PATIENCE_US   8000000u /* the sender waits a little longer */

/* The same for the object of a MERGE with these flags. A hint or a shipped object gets -ERR_BUSY if no pull runs.
 * So LARGE_LACKS_PAGES tells its sender that the pages are in transit. */
int large_pull_for_merge(struct large *l, const struct position *pos, const struct object *offered,
                         uint16_t member, uint32_t flags);

/* Is it worth waiting for the key's pull? One that has yet to start ends soon. */
enum large_outlook { LARGE_ENDS_SOON, LARGE_TAKES_LONG, LARGE_HAS_FAILED };
enum large_outlook large_pull_outlook(const struct large *l, const struct position *pos);

/* Does a pull or a rewrite of the key run? */
bool large_is_catching_up(const struct large *l, const struct position *pos);

/* Fill in the answer to a pull, which may borrow from `pages`. `member` is charged for it, unless it is RING_NO_OWNER. */
int large_serve(struct large *l, uint16_t member, const struct msg_FETCH_PAGES *m,
                struct buf *pages, struct msg_PAGES *answer);
void large_pull_take(struct large *l, const struct msg_PAGES *m);
/* The link to a worker has broken. The pulls that await its answer turn to their next source. */
void large_pull_link_down(struct large *l, uint16_t member, uint16_t worker);

/* Replicas without the pages. */

/* This primary refuses a client's write, so a patch may count in its place. The key is *behind* until the write
 * arrives. Returns LARGE_LACKS_PAGES or -ERR_BUSY. */
int large_note_refusal(struct large *l, const struct position *pos, const struct object *own,
                       const struct object *refused);
bool large_is_behind(const struct large *l, const struct position *pos);

/* A patch has arrived by handoff or repair. Returns 0 once the own object has its writes. */
int large_patch_arrives(struct large *l, const struct object *patch);

/* For the host. None of these calls it back. */

/* The store may have lost pages of large collections: check them all soon. */
void large_scrub_pages(struct large *l);

/* A leaf keeps a removed or replaced member while that edit is pending. Start a scrub that also applies all pending edits, and
 * deletes the old pages. */
void large_begin_erasure(struct large *l, uint64_t now_us);
bool large_is_erasing(const struct large *l);

/* The vnode has all writes that any primary of any data centre had made by this time, allowing for clock differences. */
void large_note_synced(struct large *l, uint32_t partition, uint64_t synced_ms);

/* Check all pages of one key, and fetch the missing ones. false: too many keys have work, try again later. */
bool large_repair_pages(struct large *l, const struct position *pos);

/* Count the keys that lack a page which no other primary has. The first `most` names are valid until the next tick. */
uint32_t large_lost_keys(const struct large *l, struct slice *names, uint32_t most);

/* For a backup: keep the pages of the stored object, if it has any, for COORD_PIN_US. -ERR_BUSY, -ERR_LIMIT, -ERR_NOMEM. */
int large_pin_object(struct large *l, const struct position *pos, uint64_t id, struct slice object,
                     uint64_t now_us);

/* Keep them for so long from now on, unless the pin has ended. */
void large_pin_renew(struct large *l, const struct position *pos, uint64_t id, uint64_t for_us,
                     uint64_t now_us);

/* The vnode has been deleted. End its pins, and the jobs that count on its pages. */
void large_drop_vnode(struct large *l, uint32_t partition);

#endif
