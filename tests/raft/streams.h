/* One random generator for each source of faults. A change that sends one more message then leaves the crashes, the disks' delays
 * and the clients' commands of a seed alone. The simulators of database 0, of the groups and of Raft use it.
 *
 * A file chooses its generator by defining RANDOM_STREAM before its first #include. */
#ifndef CLOCKWISE_TESTS_RAFT_STREAMS_H
#define CLOCKWISE_TESTS_RAFT_STREAMS_H

#include "base/rand.h"

enum random_stream {
    RANDOM_RUN, /* the configuration, and staged faults */
    RANDOM_FAULTS,
    RANDOM_NETWORK,
    RANDOM_DISK,
    RANDOM_COLD_READS,
    RANDOM_PAGES,
    RANDOM_MEMORY,
    RANDOM_NODES,
    RANDOM_CLIENTS,
    RANDOM_REPAIR,
    RANDOM_RING,
    RANDOM_STREAMS
};

#ifndef RANDOM_STREAM
#define RANDOM_STREAM RANDOM_RUN
#endif

struct random_streams {
    struct rand of[RANDOM_STREAMS];
};

static inline void streams_seed(struct random_streams *streams, uint64_t seed)
{
    struct rand seeds;

    rand_seed(&streams->of[RANDOM_RUN], seed);
    seeds = streams->of[RANDOM_RUN];
    for (int i = RANDOM_RUN + 1; i < RANDOM_STREAMS; i++)
        rand_seed(&streams->of[i], rand_next(&seeds));
}

static inline struct rand *streams_get(struct random_streams *streams, enum random_stream stream)
{
    return &streams->of[stream];
}

#endif
