/* The census keeps a tombstone GC watermark behind every copy that a fallback or a former owner holds. Pure; one `struct census`
 * per node, in antientropyd and in the simulator.
 *
 * A watermark declares every older version deleted that its replica lacks, and lets the replica forget older deletes. Sync times
 * cover only the replicas. Any other member may hold a write that no replica has, or a copy of something that they have deleted.
 * So a watermark passes three stages:
 *
 *   proposed   All replicas have been compared. So none of them can still give another node what was deleted before it.
 *   cleared    In one later round, every member of every data centre has said which partitions it stores, and only replicas
 *              have named this one. So no other node has an old copy, and every old write is on some replica.
 *   adopted    All replicas have been compared again since. So each of them has every old write.
 *
 * The answers of a round are not simultaneous, and a copy may move between two members meanwhile. So a member also names the
 * vnodes that it has deleted within the round's *window*, and a round lasts half of its window at most.
 *
 * A round counts only if all members assume the same rings, because a newer ring may have further members. A change of any ring
 * discards all stages, because a replica may have become a former owner. A member that has left its ring is asked until it has
 * handed off all its data. One that was force-removed while it was down is not asked. */
#ifndef CLOCKWISE_CORE_ANTIENTROPY_CENSUS_H
#define CLOCKWISE_CORE_ANTIENTROPY_CENSUS_H

#include "core/available/antientropy/remote.h"

/* CENSUS_DONE.stored: bit p % 8 of byte p / 8 stands for partition p. */
#define CENSUS_BYTES (LIMIT_PARTITIONS / 8)

struct census_host {
    void *arg;
    /* Send a request to a member of the view; it may be lost. False if the cluster does not speak PROTOCOL_CENSUS yet. The member
     * then counts as storing every partition. */
    bool (*ask)(void *arg, uint16_t member, const struct repair *m);
    /* May this node have a vnode of the partition? True if the host does not know. */
    bool (*stores)(void *arg, uint32_t partition);
};

/* Why a member holds watermarks back. */
enum census_hold {
    CENSUS_HOLD_NONE,
    CENSUS_HOLD_SILENT, /* it has not answered, or assumes other rings */
    CENSUS_HOLD_COPY    /* it stores a partition of which it is no replica */
};

/* Only census.c reads the fields. */
struct census {
    struct census_host host;
    struct remote *remote;
    uint64_t rings; /* remote_rings_hash() */
    uint64_t round, began_us, asked_us;
    uint16_t awaited; /* members; 0: no round is running */
    /* enum census_hold, by index in the view: of the running round, and of the last one that has ended. */
    uint8_t hold[LIMIT_MEMBERS], last_hold[LIMIT_MEMBERS];
    uint64_t held_us; /* see census_held_us() */
    struct census_partition {
        uint64_t proposed_ms, cleared_ms;
        uint64_t asked_ms;      /* what was proposed when the running round began */
        uint64_t cleared_at_ms; /* only later sync times confirm cleared_ms */
        uint64_t free_us;       /* the last round that nobody held it back in, or the start */
        uint64_t stored_us;     /* this node may have had a vnode until then */
        bool is_named;          /* in the running round, by a member that is no replica */
    } partition[LIMIT_PARTITIONS];
};

/* `remote` is borrowed, and provides the view and the settings. */
void census_init(struct census *c, const struct census_host *host, struct remote *remote,
                 uint64_t now_us);

/* Call after each remote_set_view(). */
void census_note_view(struct census *c);

/* The wall clock has been set: discard all stages. */
void census_reset(struct census *c);

/* Call before this node deletes a vnode. */
void census_note_deletion(struct census *c, uint32_t partition, uint64_t now_us);

/* Begins and ends rounds. Call it several times a second, once there is a view. */
void census_tick(struct census *c, struct remote_time now);

/* The answer to another member's request. Its slice points into `stored`. */
struct repair census_answer(const struct census *c, const struct repair_CENSUS *m, uint64_t now_us,
                            uint8_t stored[CENSUS_BYTES]);

/* Take an answer. -ERR_FORMAT if it is malformed. */
int census_receive(struct census *c, const struct node_id *from, const struct repair_CENSUS_DONE *m,
                   struct remote_time now);

/* remote_move_horizon() has proposed this watermark. Returns an earlier one that the vnode may adopt now, or 0. */
uint64_t census_advance(struct census *c, uint32_t partition, uint64_t proposed_ms);

/* For how long members have held back the watermark of some partition, as of the last round, and which members did in it. */
uint64_t census_held_us(const struct census *c);
enum census_hold census_hold_of(const struct census *c, uint16_t member);

#endif
