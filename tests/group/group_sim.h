/* The run of the linearizable databases in build/sim. */
#ifndef CLOCKWISE_TESTS_GROUP_GROUP_SIM_H
#define CLOCKWISE_TESTS_GROUP_GROUP_SIM_H

#include <stdint.h>

/* Later runs have READONLY clients instead of the usual ones. */
void group_sim_use_followers(void);
/* Later runs split a database that has data. Otherwise half of those with a sharded database do. */
void group_sim_use_splits(void);
/* Later runs make incremental backups of a database that is split. */
void group_sim_use_archives(void);
/* Later runs play only this scene of scenes.c. Returns false if there is none of that name. */
bool group_sim_use_scene(const char *name);
/* In later runs the nodes speak at most this version. 0: the newest. */
void group_sim_use_protocol(uint8_t protocol);

/* Run one seed, at most once in a process, and return the hash of its trace. `log` prints the events.
 * If a checker fails, it prints the reason and exits with status 1. With `sharded` the run has a sharded database,
 * which otherwise the seed decides. With `placed` it has several data centres. */
uint64_t group_sim_run(uint64_t seed, bool sharded, bool placed, bool log);

#endif
