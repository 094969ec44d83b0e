/* clockwise database place DB --home NAME --survive GOAL. */
#ifndef CLOCKWISE_TOOLS_DATABASE_PLACE_H
#define CLOCKWISE_TOOLS_DATABASE_PLACE_H

#include "tools/lib_subcommand.h"

struct place_options {
    const char *home, *survive, *replicas_in, *max_staleness; /* NULL: not given */
    bool dry_run;
};

/* Returns the exit status. */
int place_run(const struct subcommand_call *call, const struct place_options *options);

#endif
