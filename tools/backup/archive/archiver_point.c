/* Makes the manifest of a recovery point from the copies that are done, and carries the other chains forward. */
#include "base/number.h"
#include "base/varint.h"
#include "tools/backup/archive/archiver.h"

#define CLOCK_SKEW_MS 5000

static bool storage_ok(struct archiver *w, bool ok)
{
    return ok || job_fail(w->job, "%s", w->storage.why);
}

static void carry_chain(const struct point *last, struct point *p, uint32_t chain)
{
    struct point_chain *c = &p->chains[chain];

    *c = last->chains[chain];
    c->previous = point_chain_head(last, chain);
    c->files = 0;
    c->is_behind = true;
}

/* Such a data centre may have taken over any linearizable database, the scripts and the users. */
static struct slice describe_unreachable_dcs(const struct archiver *w)
{
    const struct schedule_task *probe = &w->schedule.tasks[POINT_USERS];

    return probe->is_proposed ? slice_str(probe->copy->lacks) : w->last.chains[POINT_USERS].lacks;
}

static bool extend_chain(struct archiver *w, struct point *p, const struct schedule_task *task)
{
    const struct chain_copy *copy = task->copy;
    const struct archive *from = &copy->job.archive;
    struct archive *a = &w->job->archive;
    struct point_chain *c = &p->chains[copy->chain];

    ASSERT(copy->state == CHAIN_COPY_DONE);
    ASSERT(copy->full || (c->position.len > 0 && c->generation == copy->generation));
    if (copy->full)
        *c = (struct point_chain){.generation = copy->generation};
    for (uint32_t i = 0; i < from->count; i++) {
        struct archive_file *file = &a->files[a->count++];
        uint64_t bytes = pack_stored_bytes(from->packs, &from->files[i].location);

        *file = from->files[i];
        ASSERT(point_chain_of(file) == copy->chain);
        if (!storage_ok(w, pack_adopt(a->packs, from->packs, &file->location)))
            return false;
        *(file->is_change ? &c->change_bytes : &c->base_bytes) += bytes;
        p->bytes += bytes;
    }
    c->change_points += !copy->full && from->count > 0;
    c->files = from->count;
    c->keys = copy->keys;
    c->position = buf_slice(&copy->position);
    c->lacks = copy->chain == 0 && !p->db0_linearizable ? slice_str(copy->lacks)
                                                        : describe_unreachable_dcs(w);
    if (copy->time_ms != 0) {
        c->time_ms = min_u64(copy->time_ms, p->time_ms);
        c->is_behind = task->is_late || p->time_ms - c->time_ms >
                                            schedule_wait_us(&w->schedule) / 1000 + CLOCK_SKEW_MS;
    }
    p->has_field_expiry |= from->has_field_expiry;
    if (from->has_batches)
        p->format = POINT_FORMAT_BATCHES;
    if (copy->chain == POINT_USERS)
        p->users_state = from->users_state;
    return true;
}

/* A point is dated at its end, so that it holds nothing from after its time. */
static bool begin_point(struct archiver *w, struct point *p)
{
    struct job *job = w->job;
    uint64_t now_ms;
    size_t files = 1;

    if (!job_read_time(job, &now_ms))
        return false;
    if (now_ms + CLOCK_SKEW_MS < w->last.time_ms)
        job_warn(job,
                 "the clock of %s is behind the last recovery point, so this one is dated too "
                 "late: check the nodes' clocks",
                 job->node.address);
    *p = (struct point){.number = w->last.number + 1,
                        .id = w->schedule.point_id,
                        .archive_id = w->last.archive_id,
                        .time_ms = max_u64(now_ms, w->last.time_ms + 1),
                        .cluster_id = job->cluster_id,
                        .databases = job->databases,
                        .db0_linearizable = job->db0_linearizable,
                        .has_field_expiry = w->last.has_field_expiry,
                        .users_state = w->last.users_state,
                        .format = max_u64(w->last.format, POINT_FORMAT_INDEPENDENT),
                        .open_from = w->last.number + 2,
                        .cluster = slice_str(job->cluster)};
    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        if (w->schedule.tasks[chain].is_proposed)
            files += w->schedule.tasks[chain].copy->job.archive.count;
    job->archive = (struct archive){.dir = -1,
                                    .files = calloc(files, sizeof(struct archive_file)),
                                    .packs = calloc(1, sizeof(struct pack_set))};
    if (job->archive.files == NULL || job->archive.packs == NULL)
        return job_fail(job, "out of memory");
    *job->archive.packs =
        (struct pack_set){.storage = &w->storage, .point = p->number, .id = p->id};
    return true;
}

bool archiver_write_point(struct archiver *w, struct buf *manifest)
{
    uint8_t open_sets[SCHEDULE_TASKS * sizeof(uint64_t)], *end = open_sets;
    struct job *job = w->job;
    struct point p = {0};
    bool ok = begin_point(w, &p);

    for (uint32_t i = 0; ok && i < SCHEDULE_TASKS; i++) {
        const struct schedule_task *task = &w->schedule.tasks[i];

        if (point_chains(p.databases) & 1u << i)
            carry_chain(&w->last, &p, i);
        if (task->is_proposed) {
            ok = extend_chain(w, &p, task);
        } else if (task->copy != NULL) {
            p.open_from = min_u64(p.open_from, chain_copy_packs(task->copy)->point);
            end = store_le64(end, chain_copy_packs(task->copy)->id);
        }
    }
    p.open_sets = slice_of(open_sets, (size_t)(end - open_sets));
    ok = ok && storage_ok(w, pack_end_point(job->archive.packs)) &&
         (point_encode(&p, &job->archive, manifest) || job_fail(job, "out of memory"));
    archive_close(&job->archive);
    return ok;
}
