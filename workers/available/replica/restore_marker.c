/* Looks up the marker key of a restore. See restore_marker.h. Runs in a worker. */
#include "workers/available/replica/restore_marker.h"

#include "base/err.h"
#include "core/available/object/horizon.h"
#include "core/available/object/object_backup.h"
#include "workers/available/replica/cold_job.h"
#include "workers/worker.h"

static struct {
    struct cold_job job;
    bool is_known, exists;
    uint64_t lsn; /* of the store at the last lookup, so that an idle worker reads nothing */
} marker;

static void resume(void *w)
{
    restore_marker_publish(w);
}

static void look_up(struct worker *w, uint32_t partition, const struct position *pos)
{
    struct slice encoded;
    struct sibling winner;
    struct object object;

    marker.job = (struct cold_job){.worker = w, .resume = resume, .arg = w};
    cold_job_begin(&marker.job, 0);
    int rc = store_get(w->store, partition, pos, slice_str(OBJECT_BACKUP_MARKER), &encoded);

    marker.lsn = store_durable(w->store);
    marker.is_known = rc != -ERR_COLD;
    if (marker.is_known)
        marker.exists = rc == 0 && object_open(&object, encoded) == 0 &&
                        object_winner(&object, w->engine.wall_ms, &winner, NULL);
    cold_job_end(&marker.job);
}

void restore_marker_publish(struct worker *w)
{
    if (w->view.epoch == 0 || w->view.groups.db0_linearizable || marker.job.waiting)
        return;
    struct position pos = position_of(slice_str(OBJECT_BACKUP_MARKER));
    uint32_t partition = position_partition(&pos, w->view.q_bits);

    if (ring_worker_of(partition, w->workers) != w->index ||
        store_vnode_id(w->store, partition) == 0 ||
        store_standing(w->store, partition, &(uint64_t){0}) != STANDING_WHOLE)
        marker.is_known = marker.exists = false;
    else if (!marker.is_known || marker.exists || marker.lsn != store_durable(w->store))
        look_up(w, partition, &pos);
    counter_set(&w->seg.body->counters, CTR_store_restoring, marker.exists);
}
