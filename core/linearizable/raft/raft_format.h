/* The values that Raft stores and sends: log entries and configurations, with their encodings.
 * Pure. Decoders accept any bytes and return -ERR_FORMAT for invalid ones. */
#ifndef CLOCKWISE_CORE_RAFT_FORMAT_H
#define CLOCKWISE_CORE_RAFT_FORMAT_H

#include "base/slice.h"
#include "core/limits.h"
#include "core/ring/ring.h"

/* Terms and indexes stay below this bound, so that arithmetic on a peer's numbers cannot wrap. */
#define RAFT_NUMBER_LIMIT (UINT64_C(1) << 62)

/* The most bytes that encoding adds to an entry's data. */
#define RAFT_ENTRY_OVERHEAD 32
/* The most bytes of an encoded configuration. */
#define RAFT_CONFIG_BYTES (17 + LIMIT_RAFT_MEMBERS * (NODE_ID_BYTES + 9))

enum raft_entry_kind {
    RAFT_ENTRY_DATA = 1,  /* the host's bytes; the only kind that changes the host's state */
    RAFT_ENTRY_EMPTY = 2, /* the first entry of a leader's term */
    RAFT_ENTRY_CONFIG = 3 /* an encoded configuration */
};

struct raft_entry {
    uint64_t index, term;
    uint64_t time_ms; /* since 1970; never less than the previous entry's */
    enum raft_entry_kind kind;
    struct slice data;
};

/* A place in the log: the index, term and time of one entry. */
struct raft_point {
    uint64_t index, term, time_ms;
};

struct raft_member {
    struct node_id node;
    uint64_t voter; /* the replica's voter id; learners have one too */
    bool learner;
};

/* The members of a group. At least one votes. No node and no voter id occurs twice. */
struct raft_config {
    uint64_t era;   /* see raft_era_number() */
    uint64_t index; /* of the entry that holds this configuration */
    uint32_t count;
    struct raft_member members[LIMIT_RAFT_MEMBERS];
};

static inline bool raft_config_newer(const struct raft_config *a, const struct raft_config *b)
{
    return a->era != b->era ? a->era > b->era : a->index > b->index;
}

/* An era is a rank in the upper 32 bits and random bits in the lower 32. The random bits keep two forced recoveries apart that
 * were given the same rank. A rank is the host's failover ID and a number, of 16 bits each. A group is bootstrapped with rank 1. */
static inline uint32_t raft_rank(uint32_t failover, uint32_t number)
{
    return failover << 16 | number;
}

static inline uint32_t raft_rank_failover(uint32_t rank)
{
    return rank >> 16;
}

static inline uint32_t raft_rank_number(uint32_t rank)
{
    return rank & UINT16_MAX;
}

static inline uint32_t raft_era_rank(uint64_t era)
{
    return (uint32_t)(era >> 32);
}

static inline uint32_t raft_era_failover(uint64_t era)
{
    return raft_rank_failover(raft_era_rank(era));
}

static inline uint32_t raft_era_number(uint64_t era)
{
    return raft_rank_number(raft_era_rank(era));
}

/* The next higher era whose lowest 16 bits are set. It has the same rank, unless the random bits are used up. */
static inline uint64_t raft_era_step(uint64_t era)
{
    return (era + 1) | UINT16_MAX;
}

/* Write the entry, without its index, to `out`, which has room for its data and
 * RAFT_ENTRY_OVERHEAD. Returns the number of bytes written. */
size_t raft_entry_encode(const struct raft_entry *entry, uint8_t *out);

/* Decode the first entry of *in, give it `index`, and move *in past it. The entry's data points
 * into *in. The content of a configuration entry is checked too. */
int raft_entry_decode(struct slice *in, uint64_t index, struct raft_entry *out);

bool raft_config_valid(const struct raft_config *config);

/* Encode a valid configuration. Returns the number of bytes written. */
size_t raft_config_encode(const struct raft_config *config, uint8_t out[RAFT_CONFIG_BYTES]);

/* Decode a configuration that fills `in` exactly. */
int raft_config_decode(struct slice in, struct raft_config *out);

/* The member on this node, or NULL. */
const struct raft_member *raft_config_find(const struct raft_config *config,
                                           const struct node_id *node);

/* The number of members that are not learners. */
uint32_t raft_config_voters(const struct raft_config *config);

/* Where an interrupted snapshot resumes. Its receiver stores it with the staged rows.
 *
 *   era(8) voter(8) index(8) term(8) time_ms(8) complete(8) bytes(8) restarts(4) cursor */
struct raft_checkpoint {
    uint64_t era, voter;     /* of the receiver */
    struct raft_point start; /* all staged rows hold the effects up to this entry, */
    uint64_t complete;       /* and none after this committed one */
    uint64_t bytes;          /* of the pieces so far */
    uint32_t restarts;
    struct slice cursor; /* the host's; borrowed */
};

#define RAFT_CURSOR_BYTES     576
#define RAFT_CHECKPOINT_HEAD  60
#define RAFT_CHECKPOINT_BYTES (RAFT_CHECKPOINT_HEAD + RAFT_CURSOR_BYTES)

/* The first returns the length, and the second 0 or -ERR_FORMAT. */
size_t raft_checkpoint_encode(const struct raft_checkpoint *c, uint8_t out[RAFT_CHECKPOINT_BYTES]);
int raft_checkpoint_decode(struct slice bytes, struct raft_checkpoint *out);

#endif
