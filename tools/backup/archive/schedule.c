/* Starts the copies of the chains, and decides when a chain gets a new base. See schedule.h. */
#include "tools/backup/archive/schedule.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/varint.h"

#include <poll.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <unistd.h>

/* A chain may always grow this much. Beyond that, a point costs a restore as much as POINT_WEIGHT bytes of a base. */
#define CHANGE_BYTES_LEAST  ((uint64_t)64 << 10)
#define CHANGE_POINTS_LEAST 2000
#define POINT_WEIGHT        ((uint64_t)64 << 10)

#define WAIT_LEAST_US     1000000
#define WAIT_MOST_US      30000000
#define FIRST_WAIT_US     50000000 /* so that the first point of most archives has every database */
#define SILENT_WAITS      3        /* of the first point, for a database that does not answer */
#define ABSENT_US         1000000  /* database 0 waits so long for a member */
#define RETRY_LEAST_US    250000
#define RETRY_MOST_US     60000000
#define BASE_FAILURES     30 /* attempts to catch up, before a new base is given up */
#define BASE_RETRY_ROUNDS 6
#define TIMEOUT_MS        25000 /* for changes, before another member is tried */
#define OTHER_VIEW_US     30000000
#define POLL_MS           200

static bool outweighs_base(const struct point *last, uint32_t chain)
{
    const struct point_chain *c = &last->chains[chain];

    /* A new base would lack what the chain has from the absent nodes. */
    if (chain == 0 && !last->db0_linearizable && c->lacks.len > 0)
        return false;
    return c->change_bytes > max_u64(c->base_bytes, CHANGE_BYTES_LEAST) ||
           c->change_points > max_u64(c->base_bytes / POINT_WEIGHT, CHANGE_POINTS_LEAST);
}

/* Ending copies. */

static void drop_copy(struct schedule *s, struct schedule_task *task)
{
    const struct pack_set *packs = chain_copy_packs(task->copy);
    uint8_t id[sizeof packs->id];

    store_le64(id, packs->id);
    if (!task->is_proposed && packs->packs > 0)
        (void)buf_append(&s->abandoned, id, sizeof id); /* without memory, --keep deletes them */
    chain_copy_free(task->copy);
    task->copy = NULL;
    task->is_proposed = false;
}

void schedule_cancel(struct schedule *s, uint32_t task)
{
    struct chain_copy *c = s->tasks[task].copy;

    if (c != NULL && s->tasks[task].is_running)
        chain_copy_packs(c)->cancelled = true;
    else if (c != NULL)
        drop_copy(s, &s->tasks[task]);
}

static void poll_task(struct schedule *s, struct schedule_task *task)
{
    struct chain_copy *c = task->copy;

    c->job.interval_us = s->job->interval_us;
    chain_copy_poll(c);
    if (c->state == CHAIN_COPY_RUNNING)
        return;
    task->is_running = false;
    task->has_failed = c->state == CHAIN_COPY_FAILED;
    if (task->has_failed) {
        node_list_advance(&task->turn);
        s->rebase |= (uint32_t)c->found_damage << c->chain;
    } else if (c->job.skipped_dcs & 1 && clock_mono_us() - task->turn.failed_us > OTHER_VIEW_US) {
        node_list_advance(&task->turn); /* it may be this node that is cut off */
    }
    if (chain_copy_packs(c)->cancelled || c->passes == 0 || c->failures >= BASE_FAILURES)
        drop_copy(s, task);
}

/* Sleep until a copy ends, but only briefly, so that the caller notices a signal. */
static void poll_tasks(struct schedule *s, uint64_t until_us)
{
    uint64_t left_us = until_us - min_u64(until_us, clock_mono_us());
    int timeout_ms = left_us == 0 ? 0 : (int)min_u64(left_us / 1000 + 1, POLL_MS);

    if (poll(&(struct pollfd){.fd = s->wake_fd, .events = POLLIN}, 1, timeout_ms) > 0)
        eventfd_read(s->wake_fd, &(eventfd_t){0});
    for (struct schedule_task *task = s->tasks; task < s->tasks + SCHEDULE_TASKS; task++)
        if (task->is_running)
            poll_task(s, task);
}

static bool is_done(const struct schedule_task *task)
{
    return task->copy != NULL && task->copy->state == CHAIN_COPY_DONE;
}

static bool has_base_beside(const struct schedule *s, uint32_t chain)
{
    const struct chain_copy *c = s->tasks[SCHEDULE_BESIDE].copy;

    return c != NULL && c->chain == chain;
}

void schedule_settle(struct schedule *s, bool committed)
{
    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++) {
        struct schedule_task *task = &s->tasks[chain];

        if (task->is_proposed && committed) {
            task->committed_us = task->began_us;
            task->other_released |= task->copy->releases_other;
            s->rebase &= ~((uint32_t)task->copy->full << chain);
            if (task->copy->full && has_base_beside(s, chain))
                schedule_cancel(s, SCHEDULE_BESIDE);
        }
        if (task->is_proposed && committed)
            drop_copy(s, task);
        task->is_proposed = false;
    }
}

bool schedule_close(struct schedule *s)
{
    bool is_idle = true;

    for (uint32_t task = 0; task < SCHEDULE_TASKS; task++) {
        if (s->tasks[task].is_running)
            is_idle = false;
        else
            schedule_cancel(s, task);
    }
    buf_free(&s->abandoned);
    if (is_idle && s->wake_fd > 0)
        close(s->wake_fd);
    return is_idle;
}

/* Starting copies. */

static bool copies_beside(const struct schedule *s)
{
    return s->interval_us != 0;
}

static struct chain_copy *new_copy(struct schedule *s, uint32_t chain, bool is_beside)
{
    const struct point_chain *before = &s->last->chains[chain];
    struct chain_copy *c = chain_copy_new(s->job, s->storage, s->last, chain);
    bool outweighed = is_beside || (!copies_beside(s) && outweighs_base(s->last, chain));

    if (c == NULL)
        return NULL;
    if (outweighed)
        snprintf(c->why_full, sizeof c->why_full, "its changes outweigh the last copy");
    c->is_incremental = !outweighed && !(s->rebase & 1u << chain) && before->position.len > 0;
    c->generation += is_beside;
    c->releases_other = copies_beside(s) && !is_beside && before->base_bytes > 0 &&
                        !s->tasks[chain].other_released && !has_base_beside(s, chain);
    /* An available database 0 may need long to catch up, so a base that it waits for is committed first. */
    if (is_beside || (chain < POINT_SCRIPTS && (chain > 0 || s->job->db0_linearizable)))
        c->catch_up_us = schedule_wait_us(s);
    chain_copy_packs(c)->is_unattended = s->interval_us != 0;
    if (!c->is_incremental ||
        buf_append(&c->position, before->position.data, before->position.len) == 0)
        return c;
    chain_copy_free(c);
    return NULL;
}

static void start_task(struct schedule *s, struct schedule_task *task, uint64_t now_us)
{
    struct chain_copy *c = task->copy;

    task->began_us = now_us;
    if (c == NULL) {
        job_fail(s->job, "out of memory");
        task->has_failed = true;
        return;
    }
    /* Members that were absent at the last point get no time. A run's last point has no successor, so it waits longer. */
    c->job.skips_absent = true;
    c->job.absent_for_us = s->interval_us == 0                       ? s->job->retry_for_us
                           : s->last->chains[c->chain].lacks.len > 0 ? 0
                           : s->stopped_us != 0                      ? s->job->retry_for_us
                                                                     : ABSENT_US;
    c->job.interval_us = s->job->interval_us;
    c->job.timeout_ms =
        s->nodes.count > 1 && c->is_incremental && !task->has_failed ? TIMEOUT_MS : 0;
    node_list_choose(&s->nodes, s->job->conf, &task->turn, &c->node);
    task->is_running = true;
    task->is_late = false;
    chain_copy_start(c, s->wake_fd);
}

static bool needs_copy(const struct schedule *s, uint32_t chain)
{
    return point_chains(s->job->databases) & 1u << chain &&
           (s->stopped_us == 0 || s->tasks[chain].committed_us <= s->stopped_us);
}

static void start_chain(struct schedule *s, uint32_t chain, uint64_t now_us)
{
    struct schedule_task *task = &s->tasks[chain], *beside = &s->tasks[SCHEDULE_BESIDE];

    if (!needs_copy(s, chain) || task->is_running || is_done(task))
        return;
    /* A finished base takes over with one more pass, so it is newer than all that the old chain has. */
    if (task->copy == NULL && has_base_beside(s, chain) && is_done(beside)) {
        task->copy = beside->copy;
        beside->copy = NULL;
    } else if (task->copy == NULL) {
        task->copy = new_copy(s, chain, false);
    }
    start_task(s, task, now_us);
}

static void start_base_beside(struct schedule *s, uint64_t now_us)
{
    struct schedule_task *beside = &s->tasks[SCHEDULE_BESIDE];

    if (!copies_beside(s) || s->stopped_us != 0 || beside->copy != NULL ||
        (beside->has_failed &&
         now_us < beside->turn.failed_us + BASE_RETRY_ROUNDS * s->interval_us))
        return;
    for (uint32_t i = 1; i <= LIMIT_DATABASES; i++) {
        uint32_t chain = (s->rebased + i) % LIMIT_DATABASES;
        struct schedule_task *task = &s->tasks[chain];

        /* The chain is idle, so none of its copies uses or releases the other generation. */
        if (task->copy != NULL || task->has_failed || s->rebase & 1u << chain ||
            !outweighs_base(s->last, chain))
            continue;
        s->rebased = chain;
        task->other_released = false;
        beside->turn = task->turn;
        beside->copy = new_copy(s, chain, true);
        start_task(s, beside, now_us);
        return;
    }
}

/* Rounds. */

uint64_t schedule_wait_us(const struct schedule *s)
{
    return clamp_u64(s->interval_us / 2, WAIT_LEAST_US, WAIT_MOST_US);
}

/* A chain that is known to be slow or to fail delays no point. */
static bool delays_point(const struct schedule *s, const struct schedule_task *task)
{
    return !task->is_late && !task->has_failed &&
           ((task->copy->job.has_advanced && task->copy->job.failing_since_us == 0) ||
            clock_mono_us() < task->began_us + SILENT_WAITS * schedule_wait_us(s));
}

static bool awaits_copy(const struct schedule *s)
{
    for (const struct schedule_task *task = s->tasks; task < s->tasks + POINT_CHAINS; task++)
        if (task->is_running && (!copies_beside(s) || delays_point(s, task)))
            return true;
    return false;
}

static bool is_worth_a_point(const struct schedule *s, uint32_t done)
{
    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        if (done & 1u << chain &&
            (chain < POINT_SCRIPTS ||
             (s->last->number > 0 && (s->tasks[chain].copy->full || s->stopped_us != 0))))
            return true;
    return false;
}

uint32_t schedule_round(struct schedule *s)
{
    uint64_t now_us = clock_mono_us();
    uint64_t until_us = !copies_beside(s)
                            ? UINT64_MAX
                            : now_us + (s->last->number == 0 ? FIRST_WAIT_US : schedule_wait_us(s));
    uint32_t done = 0;

    s->point_id = rand_id();
    poll_tasks(s, 0);
    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        s->tasks[chain].is_late = s->tasks[chain].copy != NULL;
    start_base_beside(s, now_us);
    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        start_chain(s, chain, now_us);
    while (awaits_copy(s) && clock_mono_us() < until_us)
        poll_tasks(s, until_us);
    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        done |= (uint32_t)is_done(&s->tasks[chain]) << chain;
    if (is_worth_a_point(s, done))
        return done;
    for (; done != 0; done &= done - 1)
        schedule_cancel(s, (uint32_t)__builtin_ctz(done));
    return 0;
}

/* A late copy is committed as soon as it is done. */
static uint64_t due_time(const struct schedule *s, const struct schedule_task *task)
{
    if (task->is_running || is_done(task) || task->began_us == 0)
        return task->is_running ? UINT64_MAX : 0;
    uint64_t interval_us = s->stopped_us != 0 ? 0 : s->interval_us;

    return task->began_us +
           (task->has_failed ? clamp_u64(interval_us, RETRY_LEAST_US, RETRY_MOST_US) : interval_us);
}

bool schedule_is_due(struct schedule *s)
{
    uint64_t due_us = UINT64_MAX;

    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        if (needs_copy(s, chain))
            due_us = min_u64(due_us, due_time(s, &s->tasks[chain]));
    if (clock_mono_us() >= due_us)
        return true;
    poll_tasks(s, due_us);
    return false;
}

bool schedule_is_progressing(const struct schedule *s)
{
    for (const struct schedule_task *task = s->tasks; task < s->tasks + POINT_CHAINS; task++)
        if (!task->has_failed &&
            (task->copy != NULL || (task->began_us != 0 && task->began_us <= s->stopped_us)))
            return true;
    return false;
}

bool schedule_is_complete(const struct schedule *s)
{
    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++)
        if (point_chains(s->job->databases) & 1u << chain &&
            s->tasks[chain].committed_us <= s->stopped_us)
            return false;
    return true;
}

bool schedule_owns(const struct schedule *s, uint64_t set_id)
{
    for (const struct schedule_task *task = s->tasks; task < s->tasks + SCHEDULE_TASKS; task++)
        if (task->copy != NULL && chain_copy_packs(task->copy)->id == set_id)
            return true;
    return false;
}
