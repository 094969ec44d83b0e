/* A replica tells its leader which keys it has read, so that LRU and LFU count those reads. The reports are hints: one that is
 * lost is not repeated, and a replica that reads more keys than it may report drops the rest. */
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/follower/group_read.h"
#include "core/linearizable/group/set/group_set_impl.h"

#include <stdlib.h>

#define PERIOD_MS          20
#define REPORTS_PER_PERIOD 8

void group_uses_report(struct group_replica *r, struct group_uses *uses)
{
    struct group_set *s = r->set;
    /* The pings of group_fresh.c keep this up to date. */
    struct group_peer leader = s->controls[r->group.number].peer;
    struct slice keys = slice_of(uses->keys->keys, uses->keys->count * sizeof *uses->keys->keys);

    if (s->now_ms >= uses->period_end_ms) {
        uses->period_end_ms = s->now_ms + PERIOD_MS;
        uses->reports = 0;
    } else if (uses->keys->count < DATA_USES_MOST / 2 || uses->reports == REPORTS_PER_PERIOD) {
        return;
    }
    uses->reports++;
    if (leader.member != RING_NO_OWNER && !GROUP_BUG(FOLLOWER_HIDES_USES))
        group_link_send(s, leader, r->group,
                        &(struct group_msg){GROUP_MSG_USED, .u.USED.keys = keys});
    free(uses->keys);
    uses->keys = NULL;
}

int group_uses_on_used(struct group_replica *r, const struct group_msg_USED *m)
{
    if (m->keys.len % sizeof(uint64_t) != 0 || m->keys.len / sizeof(uint64_t) > DATA_USES_MOST)
        return -ERR_FORMAT;
    if (r->lead == NULL)
        return 0;
    /* The table's time must not step back, and an open batch goes on at the time of its start. */
    uint64_t now_ms = group_batch_is_open(r) ? 0 : r->set->now_ms;

    data_evict_add_uses(&r->lead->data, m->keys, group_max(now_ms, r->lead->data.now_ms));
    return 0;
}
