/* gossip.seg: written by gossipd, read by workers, INFO and tools. */
#include "shm/gossip_seg.h"

#include "base/err.h"

#include <string.h>

static const struct segment_field fields[] = {
    SEGMENT_FIELD(struct gossip_view, member_count),
    SEGMENT_FIELD(struct gossip_view, health),
    SEGMENT_FIELD(struct gossip_view, updated_ms),
    SEGMENT_FIELD(struct gossip_view, members),
    SEGMENT_FIELD(struct gossip_member, id),
    SEGMENT_FIELD(struct gossip_member, name),
    SEGMENT_FIELD(struct gossip_member, address),
    SEGMENT_FIELD(struct gossip_member, gossip_port),
    SEGMENT_FIELD(struct gossip_member, state),
    SEGMENT_FIELD(struct gossip_member, incarnation),
    SEGMENT_FIELD(struct gossip_member, since_ms),
    SEGMENT_FIELD(struct gossip_member, last_heard_ms),
    SEGMENT_FIELD(struct gossip_member, rtt_us),
    SEGMENT_FIELD(struct gossip_member, suspicions),
    SEGMENT_FIELD(struct gossip_member, verdicts_down),
};

static const struct segment_view layout = {
    .kind = SEGMENT_GOSSIP,
    .fields = fields,
    .field_count = sizeof fields / sizeof fields[0],
    .bytes = sizeof(struct gossip_view),
    .counters = true,
};

int gossip_seg_create(struct gossip_seg *g, const char *dir, uint64_t incarnation)
{
    return segment_view_create(&g->segment, dir, &layout, incarnation, NULL);
}

void gossip_seg_publish(struct gossip_seg *g, const struct gossip_view *v)
{
    slot_publish(segment_body(&g->segment), sizeof *v, v, sizeof *v);
}

int gossip_seg_attach(struct gossip_seg *g, const char *dir)
{
    return segment_view_attach(&g->segment, dir, &layout);
}

int gossip_seg_read(const struct gossip_seg *g, struct gossip_view *out)
{
    int err = segment_view_read(&g->segment, out, sizeof *out);

    if (err < 0)
        return err;
    if (out->member_count > LIMIT_MEMBERS)
        return -ERR_CORRUPT;
    for (uint32_t i = 0; i < out->member_count; i++) {
        struct gossip_member *m = &out->members[i];

        m->name[sizeof m->name - 1] = 0;
        m->address[sizeof m->address - 1] = 0;
    }
    return 0;
}
