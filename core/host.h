/* The storage and the network of database 0, as a worker or the simulator provides them to core/available/coord and core/available/large. */
#ifndef CLOCKWISE_CORE_HOST_H
#define CLOCKWISE_CORE_HOST_H

#include "base/buf.h"

struct coord_reply;
struct dot;
struct msg;
struct node_id;
struct position;
struct update_script;

#define COORD_PAGE_KEY 32        /* bytes: a key's position and the ID of one of its pages */
#define COORD_PIN_US   30000000u /* a replica keeps pinned pages for so long after their last use */

/* What the core asks of its host. None may call back into the coord, and none blocks. */
struct coord_host {
    void *arg;
    /* Send to a worker of a member; member == self member is this node (mailbox). The message and
     * its slices are encoded before the call returns. -ERR_UNAVAILABLE if the link is down (nothing
     * was sent), -ERR_BUSY if it is backed up. */
    int (*send)(void *arg, uint16_t member, uint16_t worker, const struct msg *m);
    /* Is a member worth sending to? false: skip it at once (local failure detection). */
    bool (*reachable)(void *arg, uint16_t member, uint16_t worker);
    /* As in store.h; slices from load stay valid until the next load, store or hint_add. -ERR_BUSY
     * from next_dot: there will be dots in a moment. load raises *lsn if what it shows is durable only
     * later than that; from store it may be 0. */
    int (*load)(void *arg, uint32_t partition, const struct position *pos, struct slice key,
                struct slice *object, uint64_t *lsn);
    /* As load, but it may return the object's summary (core/available/object/object_summary.h). May be NULL. */
    int (*load_summary)(void *arg, uint32_t partition, const struct position *pos, struct slice key,
                        struct slice *object);
    /* Up to LIMIT_PREFETCH keys will be loaded soon. May be NULL. */
    void (*prefetch)(void *arg, const struct position *positions, uint32_t count);
    /* All loads return -ERR_COLD instead of waiting for the disk. `fetch` then starts to read all that they have
     * missed, and the host calls coord_fetched() later; or it returns -ERR_BUSY. May be NULL if nothing is ever cold. */
    int (*fetch)(void *arg, uint64_t token);
    int (*store)(void *arg, uint32_t partition, const struct position *pos, struct slice object,
                 bool shrinks, uint64_t *lsn);
    /* As store_append(). After 0, the host calls coord_fetched() when it has ended, however it has. May be NULL. */
    int (*append)(void *arg, uint32_t partition, struct slice batch, uint64_t expected_rows,
                  uint64_t token);
    /* Is there room for writes? If not, the vnode lacks what it was sent. May be NULL: yes. */
    bool (*has_room)(void *arg, uint32_t partition);
    int (*next_dot)(void *arg, uint32_t partition, struct dot *out);
    int (*witness_dot)(void *arg, uint32_t partition, struct dot seen);
    /* -ERR_LIMIT: too many hints for this target; the write counts all the same. */
    int (*hint_add)(void *arg, uint32_t partition, const struct node_id *target,
                    const struct position *pos, uint64_t *lsn);
    /* Likewise for a data centre (handoff_target_of()), just before an object of `bytes` is stored there. `shrinks` as in
     * store. May be NULL if no view has a remote data centre. hint_add may be given such a target too. */
    int (*remote_hint_add)(void *arg, uint32_t partition, uint64_t datacenter,
                           const struct position *pos, size_t bytes, bool shrinks);
    /* As store_get_at() in store.h. */
    int (*load_at)(void *arg, uint32_t partition, const struct position *pos, struct slice *object,
                   uint64_t *lsn);
    /* How far may this vnode be believed, and what is its horizon (core/available/object/horizon.h)? Returns enum
     * standing. May be NULL: whole, horizon 0. */
    int (*standing)(void *arg, uint32_t partition, uint64_t *horizon_ms);
    /* What was just stored came late (core/available/object/horizon.h). May be NULL. */
    void (*late)(void *arg, uint32_t partition);
    /* Remove the object of a key for good. May be NULL if nothing is ever dropped. */
    int (*drop)(void *arg, uint32_t partition, const struct position *pos, struct slice key,
                uint64_t *lsn);
    /* Values of this object go because they count as deleted elsewhere long ago: people may want to look at
     * them. May be NULL. */
    void (*set_aside)(void *arg, struct slice object);
    /* Answer a client. Called exactly once for each accepted request, perhaps before coord_put() or
     * coord_get() returns. */
    void (*reply)(void *arg, uint64_t token, const struct coord_reply *reply);
    /* Count one of enum coord_event (see coord_event.def); optional, may be NULL. */
    void (*count)(void *arg, int event, uint64_t n);
    /* A replica is late, or a coordinator has not answered for twice as long; optional, may be NULL. The host is to
     * ask it for a sign of life, so that no other request has to wait for it. */
    void (*silent)(void *arg, uint16_t member, uint16_t worker);
    /* false: it owes such a sign, which it would have given by now if it ran. May be NULL: every coordinator is tried in
     * its turn, and every late replica is doubted. */
    bool (*answers)(void *arg, uint16_t member, uint16_t worker);
    /* The measured round trip to another member; 0 if it is unknown or the member has failed. May be NULL. */
    uint32_t (*round_trip_us)(void *arg, uint16_t member);
    /* A write has left so many versions of a key that they are more than half of sibling_limit, or take more than half
     * of LIMIT_SIBLING_BYTES; optional, may be NULL. People should hear of it before writes are refused. The key is borrowed. */
    void (*piling)(void *arg, struct slice key, uint32_t siblings);
    /* A monotonic clock, to report how long an update took. May be NULL. */
    uint64_t (*now_ns)(void);
    /* As update_key.run_script in core/available/update/update.h. May be NULL: an update with a script fails. */
    bool (*run_script)(void *arg, struct update_script *script);
    /* The pages of large collections, as in store/pages.h. All may be NULL: collections then keep their limits. */
    int (*page_get)(void *arg, uint32_t partition, const struct position *pos, const uint8_t *id,
                    struct slice *page);
    int (*page_put)(void *arg, uint32_t partition, const struct position *pos, const uint8_t *id,
                    struct slice page);
    int (*page_remove)(void *arg, uint32_t partition, const struct position *pos,
                       const uint8_t *id);
    int (*page_scan)(void *arg, uint32_t partition, const uint8_t *from, uint32_t max,
                     uint8_t (*keys)[COORD_PAGE_KEY], uint32_t *count, uint8_t *next);
    /* So many bytes of pages go to a member in bulk. Returns the microseconds until the bandwidth limits allow more. May be
     * NULL, like the next two. */
    uint64_t (*page_charge)(void *arg, uint16_t member, size_t bytes);
    /* false: what is left of the write buffers is for clients. */
    bool (*admits_bulk)(void *arg);
    /* No replica could supply the pages that the key has lost. With `dropped`, their version replaces the own one. */
    void (*pages_lost)(void *arg, struct slice key, bool dropped);
};

#endif
