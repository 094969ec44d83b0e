/* Hints and anti-entropy bring the same objects to a node that is back. While many hints are delivered, whole
 * replicas are not compared: a comparison would find each of these keys, and send it once more. That holds for
 * all partitions, as hints of one partition lie at several nodes. Runs in antientropyd; reads the workers'
 * segments. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"

enum {
    MANY = 500,           /* hints: that wait when a member comes back, or delivered in a second */
    RETURN_US = 10000000, /* from then to the first that have been delivered */
    LINGER_US = 5000000,  /* other nodes may still be at it */
};
#define LONGEST_US (900 * 1000000ull) /* after which comparisons are begun all the same */

static void give_way(struct antientropyd *a, uint64_t for_us)
{
    uint64_t now = clock_mono_us();

    if (now >= a->hints_until_us)
        a->hints_since_us = now;
    if (now + for_us > a->hints_until_us)
        a->hints_until_us = now + for_us;
}

void hints_view(struct antientropyd *a)
{
    uint32_t there = 0;

    for (uint16_t i = 0; i < a->view.member_count; i++)
        there += a->view.members[i].state < MEMBER_FAULTY;
    if (there > a->hints_members && antientropyd_sum_workers(a, CTR_hints_pending) >= MANY)
        give_way(a, RETURN_US);
    a->hints_members = there;
}

void hints_tick(struct antientropyd *a)
{
    uint64_t delivered = antientropyd_sum_workers(a, CTR_hints_delivered);

    if (delivered >= a->hints_delivered + MANY)
        give_way(a, LINGER_US);
    a->hints_delivered = delivered;
}

bool hints_go_first(const struct antientropyd *a)
{
    uint64_t now = clock_mono_us();

    return now < a->hints_until_us && now - a->hints_since_us < LONGEST_US;
}
