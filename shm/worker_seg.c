/* worker-I.seg: made and written by worker I, read by its siblings, INFO and tools. */
#include "shm/worker_seg.h"

#include "base/check.h"
#include "base/err.h"

#include <stdio.h>

#define HEARTBEAT_US 100000
#define DENSE_GROUPS LIMIT_DATABASES /* rows that have their space from the start */
#define SPARSE_BYTES ((GROUP_NUMBERS - DENSE_GROUPS) * sizeof(struct worker_group))

static const struct segment_field fields[] = {
    SEGMENT_FIELD(struct worker_body, heartbeat_us),
    SEGMENT_FIELD(struct worker_body, ring_version),
    SEGMENT_FIELD(struct worker_body, idle_until_us),
    SEGMENT_FIELD(struct worker_body, sync_ms),
    SEGMENT_FIELD(struct worker_body, state),
    SEGMENT_FIELD(struct worker_body, partitions),
    SEGMENT_FIELD(struct worker_body, cpu),
    SEGMENT_FIELD(struct worker_body, workers),
    SEGMENT_FIELD(struct worker_body, sleeping),
    SEGMENT_FIELD(struct worker_body, inbox),
    SEGMENT_FIELD(struct worker_inbox, head),
    SEGMENT_FIELD(struct worker_inbox, producer_incarnation),
    SEGMENT_FIELD(struct worker_inbox, bytes),
    SEGMENT_FIELD(struct worker_inbox, resets),
    SEGMENT_FIELD(struct worker_body, counters),
    SEGMENT_FIELD(struct worker_body, hists),
    SEGMENT_FIELD(struct worker_named_hist, name),
    SEGMENT_FIELD(struct worker_named_hist, hist),
    SEGMENT_FIELD(struct hist, count),
    SEGMENT_FIELD(struct hist, sum_us),
    SEGMENT_FIELD(struct hist, max_us),
    SEGMENT_FIELD(struct hist, buckets),
    SEGMENT_FIELD(struct worker_body, traffic),
    SEGMENT_FIELD(struct traffic, buckets),
    SEGMENT_FIELD(struct worker_body, hint_dropped_us),
    SEGMENT_FIELD(struct worker_body, peers),
    SEGMENT_FIELD(struct worker_peer, segments_lost),
    SEGMENT_FIELD(struct worker_peer, hints),
    SEGMENT_FIELD(struct worker_peer, unreachable),
    SEGMENT_FIELD(struct worker_peer, contact),
    SEGMENT_FIELD(struct worker_body, shipping),
    SEGMENT_FIELD(struct shipping_row, overflowed),
    SEGMENT_FIELD(struct worker_body, remotes),
    SEGMENT_FIELD(struct worker_body, catalog),
    SEGMENT_FIELD(struct catalog_status, voters),
    SEGMENT_FIELD(struct catalog_status, conflicts),
    SEGMENT_FIELD(struct catalog_status, drifted),
    SEGMENT_FIELD(struct worker_body, lost_keys),
    SEGMENT_FIELD(struct worker_body, group_count),
    SEGMENT_FIELD(struct worker_body, group_row),
    SEGMENT_FIELD(struct worker_group, status),
    SEGMENT_FIELD(struct group_status, members),
    SEGMENT_FIELD(struct worker_vnode, id),
    SEGMENT_FIELD(struct worker_vnode, keys),
    SEGMENT_FIELD(struct worker_vnode, hints),
    SEGMENT_FIELD(struct worker_vnode, dot),
    SEGMENT_FIELD(struct worker_vnode, merkle_generation),
    SEGMENT_FIELD(struct worker_vnode, merkle_root),
    SEGMENT_FIELD(struct worker_vnode, state),
    SEGMENT_FIELD(struct worker_vnode, buffered_keys),
    SEGMENT_FIELD(struct worker_vnode, buffered_bytes),
};

static_assert(sizeof(struct worker_inbox) == 64, "one cache line for each producer");
static_assert(sizeof(struct worker_vnode) == 64, "one cache line for each vnode");
static_assert(offsetof(struct worker_body, sleeping) == 64, "as documented");
static_assert(offsetof(struct worker_body, inbox) == 128, "as documented");

static const char *const hist_names[WORKER_HIST_COUNT] = {
#define X(name, text) text,
    WORKER_HISTS(X)
#undef X
};

size_t worker_seg_bytes(uint32_t partitions)
{
    return sizeof(struct segment_header) + sizeof(struct worker_body) +
           partitions * sizeof(struct worker_vnode) + DENSE_GROUPS * sizeof(struct worker_group);
}

static struct segment_spec spec_of(uint32_t index, uint32_t partitions)
{
    uint64_t seed = counter_fingerprint();

    for (int i = 0; i < WORKER_HIST_COUNT; i++) {
        struct segment_field name = {hist_names[i], (uint32_t)i, 0};
        seed = segment_fingerprint(&name, 1, sizeof(struct worker_named_hist), seed);
    }
    return (struct segment_spec){
        .kind = SEGMENT_WORKER,
        .index = index,
        .fingerprint = segment_fingerprint(fields, sizeof fields / sizeof fields[0],
                                           sizeof(struct worker_body), seed),
        .length = worker_seg_bytes(partitions) + SPARSE_BYTES,
        .sparse_bytes = SPARSE_BYTES,
        .counters_at =
            (uint32_t)(sizeof(struct segment_header) + offsetof(struct worker_body, counters)),
    };
}

static void name_of(uint32_t index, char out[32])
{
    snprintf(out, 32, "worker-%u.seg", index);
}

int worker_seg_create(struct worker_seg *w, const char *dir, uint32_t index, uint32_t workers,
                      uint32_t partitions, uint32_t cpu, uint64_t incarnation)
{
    struct segment_spec spec = spec_of(index, partitions);
    char name[32];

    ASSERT(workers >= 1 && workers <= LIMIT_WORKERS && index < workers);
    ASSERT(partitions <= LIMIT_PARTITIONS);
    name_of(index, name);
    int err = segment_create(&w->segment, dir, name, &spec, incarnation);
    if (err < 0)
        return err;
    w->body = segment_body(&w->segment);
    w->body->partitions = partitions;
    w->body->workers = workers;
    w->body->cpu = cpu;
    counter_init(&w->body->counters);
    for (int i = 0; i < WORKER_HIST_COUNT; i++)
        snprintf(w->body->hists[i].name, sizeof w->body->hists[i].name, "%s", hist_names[i]);
    err = segment_publish(&w->segment);
    if (err < 0)
        worker_seg_close(w);
    return err;
}

/* The row count is the one number of the body that readers index by. */
static int accept(struct worker_seg *w)
{
    const struct worker_body *body = segment_body(&w->segment);

    if (body->partitions > LIMIT_PARTITIONS ||
        w->segment.length < spec_of(0, body->partitions).length || body->workers > LIMIT_WORKERS) {
        snprintf(w->segment.why, sizeof w->segment.why,
                 "a vnode table of %u rows for %u workers does not fit", body->partitions,
                 body->workers);
        worker_seg_close(w);
        return -ERR_CORRUPT;
    }
    w->body = segment_body(&w->segment);
    return 0;
}

int worker_seg_attach(struct worker_seg *w, const char *dir, uint32_t index)
{
    struct segment_spec spec = spec_of(index, 0);
    char name[32];

    name_of(index, name);
    int err = segment_attach(&w->segment, dir, name, &spec);
    return err < 0 ? err : accept(w);
}

int worker_seg_refresh(struct worker_seg *w)
{
    int changed = segment_reattach_if_replaced(&w->segment);

    if (changed != 1)
        return changed;
    int err = accept(w);
    return err < 0 ? err : 1;
}

void worker_seg_close(struct worker_seg *w)
{
    segment_close(&w->segment);
    w->body = NULL;
}

void worker_seg_heartbeat(struct worker_seg *w, uint64_t now_mono_us)
{
    uint64_t last = atomic_load_explicit(&w->body->heartbeat_us, memory_order_relaxed);

    if (now_mono_us - last >= HEARTBEAT_US)
        atomic_store_explicit(&w->body->heartbeat_us, now_mono_us, memory_order_relaxed);
}

void worker_seg_set_state(struct worker_seg *w, enum worker_state state)
{
    atomic_store_explicit(&w->body->state, (uint32_t)state, memory_order_relaxed);
}

void worker_seg_vnode(struct worker_seg *w, uint32_t partition, enum worker_vnode_state state,
                      uint64_t id, uint64_t keys, uint64_t hints)
{
    ASSERT(partition < w->body->partitions);
    struct worker_vnode *row = &w->body->vnodes[partition];

    atomic_store_explicit(&row->id, id, memory_order_relaxed);
    atomic_store_explicit(&row->keys, keys, memory_order_relaxed);
    atomic_store_explicit(&row->hints, hints, memory_order_relaxed);
    atomic_store_explicit(&row->state, (uint32_t)state, memory_order_release);
}

void worker_seg_buffered(struct worker_seg *w, uint32_t partition, uint64_t keys, uint64_t bytes)
{
    ASSERT(partition < w->body->partitions);
    struct worker_vnode *row = &w->body->vnodes[partition];

    atomic_store_explicit(&row->buffered_keys, (uint32_t)keys, memory_order_relaxed);
    atomic_store_explicit(&row->buffered_bytes, bytes, memory_order_relaxed);
}

void worker_seg_tree(struct worker_seg *w, uint32_t partition, uint64_t generation, uint64_t root)
{
    ASSERT(partition < w->body->partitions);
    struct worker_vnode *row = &w->body->vnodes[partition];

    atomic_store_explicit(&row->merkle_generation, generation, memory_order_relaxed);
    atomic_store_explicit(&row->merkle_root, root, memory_order_relaxed);
}

static struct worker_group *group_rows(const struct worker_seg *w)
{
    return (struct worker_group *)&w->body->vnodes[w->body->partitions];
}

/* NULL if the segment does not list the group. */
static struct worker_group *find_group(const struct worker_seg *w, struct group_id group)
{
    if (w->body == NULL || group.number >= GROUP_NUMBERS)
        return NULL;
    uint16_t row = atomic_load_explicit(&w->body->group_row[group.number], memory_order_acquire);

    return row > 0 && row <= GROUP_NUMBERS ? &group_rows(w)[row - 1] : NULL;
}

int worker_seg_group_publish(struct worker_seg *w, struct group_id group,
                             const struct group_status *status)
{
    struct worker_group *row = find_group(w, group);

    ASSERT(group.number < GROUP_NUMBERS);
    if (row == NULL) {
        uint32_t count = w->body->group_count;

        ASSERT(count < GROUP_NUMBERS);
        row = &group_rows(w)[count];
        int rc = count < DENSE_GROUPS ? 0 : segment_allocate(&w->segment, row, sizeof *row);

        if (rc != 0)
            return rc;
        w->body->group_count = ++count;
        atomic_store_explicit(&w->body->group_row[group.number], (uint16_t)count,
                              memory_order_release);
    }
    slot_publish((struct slot_pair *)row->status, sizeof *status, status, sizeof *status);
    return 0;
}

void worker_seg_group(const struct worker_seg *w, struct group_id group, struct group_status *out)
{
    const struct worker_group *row = find_group(w, group);
    uint64_t generation;
    size_t len;

    if (row == NULL ||
        slot_read((const struct slot_pair *)row->status, sizeof *out, out, &len, &generation) !=
            0 ||
        len != sizeof *out || out->state > GROUP_LEADER || out->member_count > LIMIT_RAFT_MEMBERS ||
        out->copy_count > GROUP_COPIES)
        *out = (struct group_status){.state = GROUP_OPENING};
}

void worker_seg_publish_catalog(struct worker_seg *w, const struct catalog_status *status)
{
    ASSERT(status->voter_count <= LIMIT_REPLICAS);
    slot_publish((struct slot_pair *)w->body->catalog, sizeof *status, status, sizeof *status);
}

void worker_seg_lost_keys(const struct worker_seg *w, struct worker_lost_keys *out)
{
    uint64_t generation;
    size_t len;

    if (w->body == NULL ||
        slot_read((const struct slot_pair *)w->body->lost_keys, sizeof *out, out, &len,
                  &generation) != 0 ||
        len != sizeof *out)
        out->count = 0;
}

bool worker_seg_catalog(const struct worker_seg *w, struct catalog_status *out)
{
    uint64_t generation;
    size_t len;

    if (w->body == NULL ||
        slot_read((const struct slot_pair *)w->body->catalog, sizeof *out, out, &len,
                  &generation) != 0 ||
        len != sizeof *out || out->voter_count > LIMIT_REPLICAS) {
        *out = (struct catalog_status){0};
        return false;
    }
    out->conflicts[sizeof out->conflicts - 1] = 0;
    out->refused[sizeof out->refused - 1] = 0;
    out->drifted[sizeof out->drifted - 1] = 0;
    return true;
}

const char *worker_seg_hist_name(enum worker_hist h)
{
    ASSERT(h < WORKER_HIST_COUNT);
    return hist_names[h];
}

const char *worker_seg_state_name(uint32_t state)
{
    static const char *const names[] = {"starting", "serving", "draining"};

    return state < sizeof names / sizeof names[0] ? names[state] : "unknown";
}

const char *worker_seg_vnode_state_name(uint32_t state)
{
    static const char *const names[] = {"none", "open", "failed", "closed"};

    return state < sizeof names / sizeof names[0] ? names[state] : "unknown";
}
