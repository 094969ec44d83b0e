/* ring.seg: written by gossipd, read by everyone else. */
#include "shm/ring_seg.h"

#include "base/clock.h"
#include "base/err.h"

#include <stdio.h>

static const struct segment_field fields[] = {
    SEGMENT_FIELD(struct ring_view, epoch),
    SEGMENT_FIELD(struct ring_view, proposer),
    SEGMENT_FIELD(struct ring_view, version),
    SEGMENT_FIELD(struct ring_view, cluster),
    SEGMENT_FIELD(struct ring_view, q_bits),
    SEGMENT_FIELD(struct ring_view, n),
    SEGMENT_FIELD(struct ring_view, member_count),
    SEGMENT_FIELD(struct ring_view, protocol_min),
    SEGMENT_FIELD(struct ring_view, self),
    SEGMENT_FIELD(struct ring_view, disk),
    SEGMENT_FIELD(struct ring_view, trusted_ms),
    SEGMENT_FIELD(struct ring_view, clock_ms),
    SEGMENT_FIELD(struct ring_view, users_copy),
    SEGMENT_FIELD(struct ring_view, shards),
    SEGMENT_FIELD(struct ring_view, rotation),
    SEGMENT_FIELD(struct ring_view, remote_count),
    SEGMENT_FIELD(struct ring_view, placement),
    SEGMENT_FIELD(struct ring_view, datacenters),
    SEGMENT_FIELD(struct ring_view, members),
    SEGMENT_FIELD(struct ring_view, owner),
    SEGMENT_FIELD(struct ring_view, next),
    SEGMENT_FIELD(struct ring_view, phase),
    SEGMENT_FIELD(struct member, id),
    SEGMENT_FIELD(struct member, name),
    SEGMENT_FIELD(struct member, zone),
    SEGMENT_FIELD(struct member, address),
    SEGMENT_FIELD(struct member, port),
    SEGMENT_FIELD(struct member, worker_port),
    SEGMENT_FIELD(struct member, peer_port),
    SEGMENT_FIELD(struct member, gossip_port),
    SEGMENT_FIELD(struct member, workers),
    SEGMENT_FIELD(struct member, weight),
    SEGMENT_FIELD(struct member, state),
    SEGMENT_FIELD(struct member, protocol),
    SEGMENT_FIELD(struct member, repair_port),
    SEGMENT_FIELD(struct member, incarnation),
    SEGMENT_FIELD(struct member, going),
    SEGMENT_FIELD(struct member, degraded),
    SEGMENT_FIELD(struct member, sentinel_port),
    SEGMENT_FIELD(struct member, client),
};

static const struct segment_view layout = {
    .kind = SEGMENT_RING,
    .fields = fields,
    .field_count = sizeof fields / sizeof fields[0],
    .bytes = sizeof(struct ring_view),
    .seed = sizeof(struct member),
};

int ring_seg_create(struct ring_seg *r, const char *dir, uint64_t incarnation,
                    const struct ring_view *first)
{
    return segment_view_create(&r->segment, dir, &layout, incarnation, first);
}

void ring_seg_publish(struct ring_seg *r, const struct ring_view *v)
{
    slot_publish(segment_body(&r->segment), sizeof *v, v, sizeof *v);
}

int ring_seg_attach(struct ring_seg *r, const char *dir)
{
    r->seen = 0;
    return segment_view_attach(&r->segment, dir, &layout);
}

int ring_seg_refresh(struct ring_seg *r)
{
    int changed = segment_reattach_if_replaced(&r->segment);

    if (changed == 1)
        r->seen = 0;
    return changed;
}

int ring_seg_read(struct ring_seg *r, struct ring_view *out)
{
    uint64_t generation;
    size_t len;

    if (!segment_mapped(&r->segment))
        return -ERR_NOTFOUND;
    int err = slot_read(segment_body(&r->segment), sizeof *out, out, &len, &generation);
    if (err < 0)
        return err;
    r->seen = generation;
    if (len != sizeof *out || !ring_view_valid(out))
        return -ERR_CORRUPT;
    clock_follow(out->clock_ms);
    return 0;
}

void ring_seg_close(struct ring_seg *r)
{
    segment_close(&r->segment);
    r->seen = 0;
}
