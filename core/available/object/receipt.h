/* Receipts: what is left of a request with an ID when its object has forgotten it. Pure.
 *
 * An object remembers few requests whose writes have been superseded (struct request_id), or it would be large. For
 * each that it forgets, its vnode keeps a receipt: a tombstone under a key of its own, in the object's slot, with the
 * dot and the time of the write. It says "carried out, and superseded". Replicas make the same receipt each by
 * itself, and as a tombstone it needs nothing of its own: it is journalled, hidden from walks over the keys, brought by
 * anti-entropy to those who were away or are new, and purged when the horizon has passed it (core/available/object/horizon.h).
 *
 *   offset  size  of the key
 *   0       4     a hash tag of two bytes, with its braces, that gives the object's slot
 *   4       8     "\0receipt"
 *   12      16    the object's position
 *   28      8     the request's id, little-endian */
#ifndef CLOCKWISE_CORE_RECEIPT_H
#define CLOCKWISE_CORE_RECEIPT_H

#include "core/available/object/object.h"
#include "core/ring/position.h"

enum {
    RECEIPT_KEY = 36,      /* bytes */
    RECEIPT_BYTES = 144,   /* that receipt_encode() may write */
    RECEIPT_EXECUTIONS = 4 /* that are looked at, where replicas have kept different ones */
};

/* What a receipt says. */
struct receipt {
    uint32_t count; /* 0: there is none */
    struct execution {
        struct dot dot;
        uint64_t time;
    } of[RECEIPT_EXECUTIONS];
};

/* The key of the receipt for a request to the object at a position; it lies in `room`. */
struct slice receipt_key(const struct position *object, uint64_t id, uint8_t room[RECEIPT_KEY]);

/* The reverse. false: it is not the key of a receipt. */
bool receipt_parse_key(struct slice key, struct position *object, uint64_t *id);

/* The receipt for one execution as an encoded object; it lies in `room`. */
struct slice receipt_encode(struct slice key, const struct request_id *x,
                            uint8_t room[RECEIPT_BYTES]);

/* The reverse, from the opened object. */
void receipt_decode(const struct object *o, struct receipt *out);

/* The dot of an execution that the object has seen, or one whose vnode is 0. Where it has seen none, it has not seen
 * what superseded them either. */
struct dot receipt_earlier(const struct receipt *r, const struct object *o);

/* Is the sibling that x has written a repetition of the request of this receipt, and to go? As in object_merge(), one
 * without a context stays. So does one beside which there is nothing that can have superseded the request. */
bool receipt_voids(const struct receipt *r, const struct object *o, const struct request_id *x);

#endif
