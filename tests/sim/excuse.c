/* Counts and prints what the checkers have excused. See excuse.h. */
#include "tests/sim/excuse.h"

#include <inttypes.h>
#include <stdio.h>

struct excuses excuses_of_seed;

bool excuse_if(enum excuse kind, bool excused)
{
    excuses_of_seed.of[kind].cases++;
    excuses_of_seed.of[kind].excused += excused;
    return excused;
}

void excuse_add_seed(struct excuses *total, const struct excuses *seed)
{
    for (int i = 0; i < EXCUSE_KINDS; i++) {
        total->of[i].cases += seed->of[i].cases;
        total->of[i].excused += seed->of[i].excused;
        total->of[i].seeds += seed->of[i].excused > 0;
    }
}

void excuse_print(const struct excuses *total)
{
    static const struct {
        const char *counted, *reason;
    } texts[] = {
#define X(name, counted, reason) {counted, reason},
        EXCUSES(X)
#undef X
    };

    for (int i = 0; i < EXCUSE_KINDS; i++)
        if (total->of[i].cases > 0)
            printf("excused %" PRIu64 " of %" PRIu64 " %s, in %" PRIu64 " seeds: %s\n",
                   total->of[i].excused, total->of[i].cases, texts[i].counted, total->of[i].seeds,
                   texts[i].reason);
}
