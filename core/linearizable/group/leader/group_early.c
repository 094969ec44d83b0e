/* Replies that pass uncommitted writes. See group_early.h. */
#include "core/linearizable/group/leader/group_batch.h"

#include "base/varint.h"

/* Consecutive requests whose replies leave, or have left, with the commit of this entry. */
struct early_run {
    uint64_t first, end, index;
};

/* A connection's order. */

static struct early_run *runs_of(const struct group_session *session, size_t *count)
{
    *count = buf_len(&session->early_runs) / sizeof(struct early_run);
    return *count > 0 ? (struct early_run *)(void *)buf_head(&session->early_runs) : NULL;
}

static uint64_t first_unanswered(const struct group_session *session)
{
    return group_max(session->released, session->floor);
}

/* Returns false without memory. */
static bool add_to_runs(struct group_session *session, uint64_t number, uint64_t index)
{
    size_t count, over = 0;
    struct early_run *runs = runs_of(session, &count);

    ASSERT(count == 0 || runs[count - 1].end <= number);
    if (count > 0 && runs[count - 1].end == number && runs[count - 1].index == index) {
        runs[count - 1].end++;
        return true;
    }
    while (over < count && runs[over].end <= first_unanswered(session))
        over++;
    buf_consume(&session->early_runs, over * sizeof *runs);
    buf_shrink(&session->early_runs, GROUP_BUFFER_KEEP / 64);
    return buf_append(&session->early_runs, &(struct early_run){number, number + 1, index},
                      sizeof *runs) == 0;
}

/* The first ANSWER or PIECE of the current attempt among this reply and the session's older ones, or NULL. */
static struct group_held *answer_from(struct group_held *held)
{
    while (held != NULL && (held->early || held->waiter != 0))
        held = held->older;
    return held != NULL && held->attempt == held->session->attempt ? held : NULL;
}

/* The entry that the reply to an executed request waits for. GROUP_NEVER: the current batch. */
static uint64_t index_of_reply(const struct group_session *session, uint64_t number)
{
    size_t count;
    const struct early_run *runs = runs_of(session, &count);

    if (number < first_unanswered(session))
        return 0;
    while (count > 0 && runs[count - 1].first > number)
        count--;
    if (count > 0 && number < runs[count - 1].end)
        return runs[count - 1].index;
    struct group_held *held = answer_from(session->newest_held);

    while (held != NULL && held->first > number)
        held = answer_from(held->older);
    return held != NULL && held->ticket.term != 0 ? held->ticket.index : GROUP_NEVER;
}

/* The same for the previous request of the current one's connection. */
static uint64_t index_of_predecessor(const struct group_batch *b)
{
    const struct group_session *session = b->answers->session;
    bool has_label =
        buf_len(&session->deferrals.labels) > 0 && session->deferrals.first == b->number;

    if (b->flags & GROUP_FIRST || (has_label && b->label.behind == 0))
        return 0;
    if (has_label)
        return index_of_reply(session, b->number - b->label.behind);
    return b->flags & GROUP_NEXT ? index_of_reply(session, b->number - 1) : GROUP_NEVER;
}

/* Execution. */

/* The rows, the messages and the report of tracked keys must be as if the batch had ended before this request. */
static bool has_only_read(const struct group_batch *b)
{
    return b->savepoint == b->start && !b->must_log && b->messages_before == 0 &&
           b->accesses_before == 0 && !b->accesses_lost;
}

void group_early_split(struct group_batch *b)
{
    struct group_held *reads = b->answers, *last = b->last_held, *rest;
    struct raft_ticket ticket;

    ASSERT(b->clean && reads->first <= b->number);
    b->clean = false;
    if ((reads == b->first_held && reads->first == b->number) || !has_only_read(b) ||
        !group_held_is_current(reads) || GROUP_BUG(READ_AWAITS_LATER_WRITE) ||
        raft_read(b->replica->raft, &ticket) != 0 ||
        (rest = group_batch_hold(b, reads->session)) == NULL)
        return;
    for (struct group_held *held = b->first_held; held != rest; held = held->next)
        held->ticket = ticket;
    reads->end = rest->first = b->number;
    reads->session->produced += buf_len(&reads->replies);
    b->last_early = last;
    b->answers = rest;
}

/* The ticket of the transaction that has just ended, which also waits for the entry `least`. False if it needs that of its batch. */
static bool take_ticket(struct group_batch *b, uint64_t least, struct raft_ticket *ticket)
{
    struct raft *raft = b->replica->raft;

    if (least == GROUP_NEVER || GROUP_BUG(READ_AWAITS_ALL_WRITES))
        return false;
    uint64_t index = group_max(least, group_depend_index(b));

    if (index == GROUP_NEVER || raft_read(raft, ticket) != 0)
        return false;
    ASSERT(index <= ticket->index);
    ticket->index = group_max(index, raft_committed(raft));
    if (GROUP_BUG(EARLY_UNCONFIRMED))
        ticket->round = 0;
    return true;
}

static bool continues(const struct group_held *early, const struct group_session *session,
                      uint64_t number, const struct raft_ticket *ticket)
{
    return early != NULL && early->early && early->session == session && early->end == number &&
           early->early_ticket.index == ticket->index && early->early_ticket.round == ticket->round;
}

static struct group_held *begin_message(struct group_batch *b, struct group_held *held,
                                        uint64_t number, const struct raft_ticket *ticket)
{
    if (held == NULL)
        return NULL;
    held->early = true;
    held->first = held->end = number;
    held->early_ticket = *ticket;
    b->has_early_tickets |= ticket->term != 0;
    return held;
}

struct group_held *group_early_admit(struct group_batch *b)
{
    struct group_held *answers = b->answers, *early = b->last_early;
    struct group_session *session = answers->session;
    size_t len = resp_len(&b->lead->reply), item_bytes = 1 + varint_size(len) + len;
    struct raft_ticket ticket;

    ASSERT(!(b->flags & (GROUP_KEEP | GROUP_BLOCKS)));
    if (len > b->set->options.large_bytes || b->accesses_lost || !group_held_is_current(answers) ||
        !take_ticket(b, index_of_predecessor(b), &ticket) ||
        !add_to_runs(session, b->number, ticket.index))
        return NULL;
    /* It goes before the batch's report of tracked keys, which may have a later change of a key that it has read. */
    if (!continues(early, session, b->number, &ticket) || !early->in_window) {
        if ((early = begin_message(b, group_batch_hold_first(b, session), b->number, &ticket)) ==
            NULL)
            return NULL;
        early->in_window = true;
        b->last_early = early;
    }
    early->end++;
    session->produced += item_bytes;
    b->woken_bytes += item_bytes;
    if (buf_len(&b->lead->accesses) > b->accesses_before)
        group_track_report_early(b, early);
    group_txn_add_item(b, &answers->replies, (struct group_item){.tag = ERR_COLD});
    answers->placeholders++;
    ticket.index = group_max(ticket.index, answers->early_ticket.index);
    answers->early_ticket = ticket;
    return early;
}

struct group_held *group_early_admit_speculation(struct group_batch *b,
                                                 struct group_session *session, uint64_t number,
                                                 uint8_t flags, struct group_held *previous)
{
    struct raft_ticket ticket = {0};
    uint64_t least = 0;

    if (!(flags & GROUP_FIRST) && previous != NULL)
        least = previous->early_ticket.term != 0 ? previous->early_ticket.index : GROUP_NEVER;
    take_ticket(b, least, &ticket);
    struct group_held *early =
        continues(previous, session, number, &ticket)
            ? previous
            : begin_message(b, group_batch_hold(b, session), number, &ticket);

    if (early != NULL)
        early->end++;
    return early;
}

/* Release. */

/* Placeholders take room in the session's window. So an ANSWER that has nothing else leaves at once, or with the one before it. */
static void release_placeholders(struct group_replica *r, struct group_held *held)
{
    struct group_held *older = answer_from(held->older);
    struct group_lead *l = r->lead;

    if (held->session->first_unsent != NULL)
        return;
    if (older == NULL) {
        group_lead_dequeue(l, held);
        group_lead_deliver(r, held);
        return;
    }
    ASSERT(!older->ends_attempt);
    if (older->piece_total > 0 || older->end != held->first ||
        buf_append(&older->replies, buf_head(&held->replies), buf_len(&held->replies)) != 0)
        return;
    older->end = held->end;
    older->placeholders += held->placeholders;
    l->held_bytes += older->replies.capacity - older->bytes;
    older->bytes = older->replies.capacity;
    group_lead_dequeue(l, held);
    group_lead_drop_held(held);
}

static bool may_pass(const struct group_held *held)
{
    return held->early_ticket.term != 0 && group_held_is_current(held) &&
           (held->early || held->placeholders == held->end - held->first);
}

/* This is no progress of the leader (group_progress.c): the writes must time out if the disks hang. */
void group_early_release(struct group_replica *r)
{
    struct group_lead *l = r->lead;
    uint64_t commit = raft_committed(r->raft);

    if (l->recheck_index != 0 && commit >= l->recheck_index) {
        l->first_unchecked = l->first_held;
        l->recheck_index = 0;
    }
    for (struct group_held *held = l->first_unchecked; held != NULL; held = l->first_unchecked) {
        uint64_t index = held->early_ticket.index;
        bool passes = may_pass(held);

        if (passes && index <= commit && raft_ticket_state(r->raft, &held->early_ticket) != 0)
            return;
        l->first_unchecked = held->next;
        if (passes && index > commit) {
            l->recheck_index = l->recheck_index != 0 ? group_min(l->recheck_index, index) : index;
        } else if (passes && held->early) {
            group_lead_dequeue(l, held);
            group_lead_deliver(r, held);
        } else if (passes) {
            release_placeholders(r, held);
        }
    }
}
