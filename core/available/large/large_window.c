/* Flow control of pulls. Pages share the workers' links with writes, so they must not build a queue there.
 *
 * The pulls of a worker share one window for local sources and one for remote sources. It grows while answers take little
 * more than a round trip, and shrinks otherwise. The pause that a throttled source asks for counts as delay. */
#include "core/available/large/large_impl.h"

#include "base/number.h"
#include "core/ring/datacenter.h"

#define FIRST_BYTES   (64u << 10)
#define MOST_BYTES    (8u << 20)
#define LEAST_BYTES   (16u << 10)
#define LEAST_SHARE   1024u
#define QUEUE_US      200000u
#define MOST_DELAY_US 700000u /* a queue also raises the measured round trip */
#define IDLE_US       5000000u

static struct large_window *window_of(struct large *l, uint16_t member)
{
    struct large_window *w = &l->windows[datacenter_is_remote(l->env.view, member)];

    if (l->now_us >= w->valid_until_us)
        w->bytes = FIRST_BYTES;
    w->valid_until_us = l->now_us + IDLE_US;
    return w;
}

uint32_t large_window_share(struct large *l, uint16_t member)
{
    return (uint32_t)min_u64(max_u64(window_of(l, member)->bytes / l->pulls, LEAST_SHARE),
                             LARGE_ANSWER_BYTES);
}

void large_window_adapt(struct large *l, uint16_t member, size_t bytes, uint64_t delay_us)
{
    struct large_window *w = window_of(l, member);
    uint64_t round_trip_us =
        l->host.round_trip_us != NULL ? l->host.round_trip_us(l->host.arg, member) : 0;
    uint64_t most = min_u64((uint64_t)l->pulls * LARGE_ANSWER_BYTES, MOST_BYTES);

    if (delay_us > min_u64(2 * round_trip_us + QUEUE_US, MOST_DELAY_US))
        w->bytes = max_u64(w->bytes - min_u64(w->bytes, bytes) / 2, LEAST_BYTES);
    else if (2 * bytes >= large_window_share(l, member))
        w->bytes = min_u64(w->bytes + bytes, most);
}
