/* Reads that wait, at the leader: XREAD, CW.CHANGES and CW.HOLDER with BLOCK. Such a watcher is a waiter without a row.
 * It takes nothing, so nothing is logged, and its forwarder simply sends the request again in a new attempt. If the command
 * has fixed its arguments, as XREAD does for "$", the first answer gives the forwarder the request to send from then on.
 *
 * A watcher is executed again only if a change may concern it. `quiet_revision` stands for all others: up to it,
 * no watcher that still waits has a change to get. Forwarders learn it too, so that a watcher resumes from a recent
 * revision however long it has waited. */
#include "core/linearizable/group/leader/group_batch.h"

#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_request.h"

/* Returns what data_request_execute() does. */
static int execute(struct group_batch *b, struct slice request, struct data_wait *wait)
{
    ASSERT(buf_len(&b->lead->effects) == 0);
    b->accesses++;
    return data_request_execute_waiting(&b->keyspace, &b->lead->effects, request, false,
                                        &b->lead->reply, wait);
}

static int start_watching(struct group_batch *b, struct group_session *session, uint64_t number,
                          const struct data_wait *wait, struct slice request)
{
    struct group_lead *l = b->lead;
    struct group_wait_for what = group_block_wait_for(wait);
    struct slice fixed = group_bytes(&wait->request);
    struct group_waiter fields = {.session = session,
                                  .number = number,
                                  .index = b->rows->index,
                                  .serial = ++l->waiter_serial,
                                  .type = wait->type,
                                  .needs_keys = wait->needs_keys,
                                  .request = fixed.len > 0 ? fixed : request,
                                  .since = wait->since,
                                  .mark = wait->mark};
    uint8_t outcome[GROUP_WATCHES_BYTES] = {GROUP_OUTCOME_WAITS};

    ASSERT(request.len > 0 && wait->type != DATA_NONE);
    resp_clear(&l->reply);
    if (l->waiters.links + what.ids.len / sizeof(struct hash128) + LIMIT_ACL_PATTERNS >
            LIMIT_GROUP_WAIT_KEYS ||
        l->waiters.request_bytes + fields.request.len > LIMIT_GROUP_WATCHES) {
        resp_error(&l->reply, "ERR too many blocked readers in this database");
        return 0;
    }
    store_le64(store_le64(store_le64(outcome + 1, wait->timeout_ms), wait->since), wait->mark);
    resp_raw(&l->reply, outcome, sizeof outcome);
    if (fixed.len > 0)
        resp_raw(&l->reply, fixed.data, fixed.len);
    session->watches = true;
    return group_block_enroll(l, &fields, &what) != NULL ? 0 : -ERR_NOMEM;
}

int group_watch_execute(struct group_batch *b, struct group_session *session, struct slice request)
{
    struct group_lead *l = b->lead;

    ASSERT(b->flags & GROUP_BLOCKS && b->flags & GROUP_WATCHES);
    if (request.len <= GROUP_WATCH_STEP_BYTES || b->flags & (GROUP_WRITE | GROUP_KEEP)) {
        resp_raw(&l->reply, &(uint8_t){GROUP_OUTCOME_UNKNOWN}, 1);
        return 0;
    }
    uint8_t step = request.data[0];
    uint64_t number = load_le64(request.data + 1);
    struct data_wait wait = {.woken = step != GROUP_STEP_BLOCK,
                             .since = load_le64(request.data + GROUP_STEP_BYTES),
                             .mark = load_le64(request.data + GROUP_STEP_BYTES + 8)};

    if (group_block_find(session, number) != NULL)
        wait.since = group_max(wait.since, l->quiet_revision);
    request = slice_of(request.data + GROUP_WATCH_STEP_BYTES, request.len - GROUP_WATCH_STEP_BYTES);
    int failure = execute(b, request, &wait);

    if (b->cold.misses == 0)
        group_block_forget_number(l, session, number);
    if (failure == 0 && wait.type != DATA_NONE && step != GROUP_STEP_CANCEL && b->error == 0)
        b->error = start_watching(b, session, number, &wait, request);
    group_block_free_wait(&wait);
    return failure;
}

enum group_retry group_watch_retry(struct group_batch *b, struct group_waiter *watcher)
{
    ASSERT(b->error == 0 && watcher->request.len > 0);
    struct data_wait wait = {.woken = true,
                             .since = group_max(watcher->since, b->lead->quiet_revision),
                             .mark = watcher->mark};
    int rc = execute(b, watcher->request, &wait);

    if (b->cold.misses == 0)
        watcher->since = wait.since;
    return group_block_end_retry(b, rc, &wait);
}

void group_watch_note(struct group_batch *b)
{
    struct group_lead *l = b->lead;
    struct slice changes = group_bytes(&l->changes);

    ASSERT(b->changes_noted <= changes.len);
    if (changes.len > b->changes_noted)
        group_waiters_note_changes(
            &l->waiters, slice_of(changes.data + b->changes_noted, changes.len - b->changes_noted));
    b->changes_noted = changes.len;
}

void group_watch_settle(struct group_batch *b)
{
    struct group_lead *l = b->lead;

    ASSERT(b->error == 0 && b->changes_noted == buf_len(&l->changes));
    if (buf_len(&l->changes) > 0)
        l->noted_revision = data_change_last(group_bytes(&l->changes));
    if (group_waiters_ready(&l->waiters) == NULL)
        l->quiet_revision = l->noted_revision;
    if (b->last_held != NULL)
        b->last_held->quiet_revision = l->quiet_revision;
    if (GROUP_BUG(PROGRESS_TOO_EARLY))
        l->progress = l->noted_revision;
}

void group_watch_report(struct group_replica *r, struct group_session *session)
{
    uint8_t revision[8];

    ASSERT(!session->broken);
    /* A watcher whose reply is still in the queue must not resume after the changes in it. */
    if (!session->watches || session->first_unsent != NULL || session->waiter_count == 0 ||
        session->progress >= r->lead->progress || r->set->now_ms < session->progress_due_ms)
        return;
    session->progress = r->lead->progress;
    session->progress_due_ms = r->set->now_ms + group_retry_ms(r->set);
    store_le64(revision, session->progress);
    group_lead_send_outcome(r, session, 0, slice_of(revision, sizeof revision));
}
