/* Checks the table of relaxed commands in docs/consistency.md. */
#ifndef CLOCKWISE_TESTS_SIM_MERGEABLE_RELAXED_H
#define CLOCKWISE_TESTS_SIM_MERGEABLE_RELAXED_H

#include "tests/sim/sim.h"

#define RELAXED_SCENE "relaxed"

/* For coord_host.run_script. The simulator has no Lua: a script is a list of commands, with random pauses between them. */
bool relaxed_run_script(void *worker, struct update_script *script);

/* From now on, relaxed_add_command() puts each command into a script. The checkers of the mergeable types then judge scripts. */
void relaxed_use_scripts(void);
bool relaxed_uses_scripts(void);
void relaxed_add_command(struct buf *request, uint32_t argc, const struct slice *argv);

uint64_t relaxed_run(const struct sim_options *options);

#endif
