/* The shared memory through which workers hand their writes to the committer: RUNTIME_DIR/commit.
 * docs/internals/commit-log.md describes the protocol. All zero is valid, and nobody holds a lock.
 *
 * Each worker has two slots, for its journal and for its Raft logs. A slot has a buffer, and one request at a time.
 * The area outlives the processes, so every request and position belongs to the ID of one file.
 *
 *   field              written by
 *   open_file          the committer sets it. Anyone may clear it, which seals that file for good
 *   capacity, end,     the committer
 *   the times, syncs
 *   slots[i].request   the worker sets it. The committer clears it when the buffer is on disk in that file
 *   the rest of a      its worker
 *   slot, syncing[i]
 *   all others         anyone, with one atomic instruction */
#ifndef CLOCKWISE_STORE_COMMIT_COMMIT_AREA_H
#define CLOCKWISE_STORE_COMMIT_COMMIT_AREA_H

#include "core/limits.h"

#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>

#define COMMIT_AREA_NAME "commit"
#define COMMIT_NO_PIN    UINT64_MAX

enum { COMMIT_GATHER_MAX_US = 3000 };
enum commit_bell { COMMIT_AWAKE, COMMIT_ASLEEP, COMMIT_RUNG };
enum commit_source { COMMIT_JOURNAL, COMMIT_GROUPS, COMMIT_SOURCES };
enum { COMMIT_SLOTS = COMMIT_SOURCES * LIMIT_WORKERS, COMMIT_BUFFER_MAX = 512 << 10 };

struct commit_slot {
    _Atomic uint64_t file;    /* that its logs are members of, or are joining; or 0 */
    _Atomic uint64_t pin;     /* they need that file from this position on */
    _Atomic uint64_t request; /* the file for which the buffer has records, or 0 */
    _Atomic uint64_t bytes;   /* of those */
} __attribute__((aligned(64)));

struct commit_area {
    _Atomic uint64_t open_file, capacity, end;
    _Atomic uint64_t timeout_us; /* after which a waiting worker seals the file */
    _Atomic uint64_t post_us;    /* a request at this time still makes the next batch */
    _Atomic uint64_t syncs, stalls;
    _Atomic uint64_t last_member;
    _Atomic uint32_t overlaps; /* syncs that would have used a file, had there been one */

    /* Futex words. */
    _Atomic uint32_t bell;   /* enum commit_bell */
    _Atomic uint32_t events; /* workers wait for this to change */

    alignas(64) _Atomic uint8_t syncing[COMMIT_SLOTS]; /* logs of each slot */
    struct commit_slot slots[COMMIT_SLOTS];
    uint8_t buffers[];
};

size_t commit_area_bytes(uint32_t workers);
size_t commit_area_buffer_bytes(uint32_t workers);

/* Wake the committer if it sleeps. */
void commit_area_ring(struct commit_area *a);

/* The bit of a slot in the following functions. Slots that share one only wake more often. */
static inline uint32_t commit_area_bit(uint32_t slot)
{
    return 1u << slot % 32;
}

/* Wake the workers that wait for these slots. */
void commit_area_notify(struct commit_area *a, uint32_t bits);

/* Sleep while the futex word has this value, at most until a monotonic time. It may return early. */
void commit_area_wait(_Atomic uint32_t *word, uint32_t value, uint32_t bits, uint64_t until_us);

/* The committer begins no further batch in this file. Returns false if it was not open. */
bool commit_area_seal(struct commit_area *a, uint64_t file);

#endif
