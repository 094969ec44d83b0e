/* The client's side: one stream for each group carries this worker's requests to the leader, in order.
 *
 * An attempt sends the unanswered requests from the oldest on, to one leader in one term. Replies are
 * accepted only from the current attempt, and but for EARLY ones only in order.
 * After any loss a new attempt begins. */
#include "core/linearizable/group/group_impl.h"

#include <stdlib.h>

static struct group_pending *pending_at(const struct group_stream *st, uint64_t number)
{
    ASSERT(number >= st->floor && number < st->end);
    return &st->pending[number % LIMIT_GROUP_PENDING];
}

/* The position in st->items at which a request begins, or would. */
static size_t position_of(const struct group_stream *st, uint64_t number)
{
    return number == st->end ? buf_len(&st->items)
                             : pending_at(st, number)->offset - st->items_offset;
}

static bool is_answered(const struct group_stream *st, uint64_t number)
{
    return number < st->floor || pending_at(st, number)->answered;
}

static bool knows_leader(const struct group_stream *st)
{
    return st->peer.member != RING_NO_OWNER;
}

void group_stream_init(struct group_set *s, struct group_stream *st)
{
    *st = (struct group_stream){.id = s->host.random_bits(s->host.context),
                                .floor = 1,
                                .unsent = 1,
                                .fresh = 1,
                                .end = 1,
                                .peer.member = RING_NO_OWNER};
}

void group_stream_free(struct group_stream *st)
{
    free(st->pending);
    group_wait_free(&st->waits);
    buf_free(&st->items);
    buf_free(&st->pieces);
}

void group_stream_lose_leader(struct group_stream *st)
{
    st->peer.member = RING_NO_OWNER;
}

/* The new groups know nothing of what was sent, so those requests end at once. */
void group_stream_refound(struct group_stream *st)
{
    group_stream_lose_leader(st);
    st->era = st->term = 0;
    st->attempt++;
    for (uint64_t number = st->floor; number < st->fresh; number++)
        pending_at(st, number)->deadline_ms = 0;
}

static void start_attempt(struct group_set *s, uint32_t group)
{
    struct group_stream *st = &s->streams[group];

    st->attempt++;
    st->unsent = st->floor;
    st->repeated = st->fresh;
    st->received = st->reported = st->woken = 0;
    st->restart = false;
    buf_free(&st->pieces);
    group_wait_resume_all(s, &st->waits);
    s->due_ms = 0;
    if (st->floor < st->fresh)
        s->host.event(s->host.context, group, GROUP_EVENT_RESENT);
}

/* Before a write: have the replies of the connection's unanswered reads logged. That is too late for a
 * read that has been sent. */
static bool keep_reads(struct group_stream *st, const struct group_order *order)
{
    if (is_answered(st, order->last_read) || GROUP_BUG(READ_NOT_KEPT))
        return true;
    if (order->first_read < st->fresh)
        return false;
    for (uint64_t n = order->last_read; n >= st->floor; n = pending_at(st, n)->previous_read)
        buf_head(&st->items)[position_of(st, n)] |= GROUP_KEEP;
    return true;
}

int group_stream_submit(struct group_set *s, uint32_t database, struct group_order *order,
                        uint64_t token, uint32_t flags, struct slice head, struct slice request)
{
    struct group_stream *st = &s->streams[database];
    uint64_t offset = st->items_offset + buf_len(&st->items);

    if (st->end - st->floor == LIMIT_GROUP_PENDING || buf_len(&st->items) >= LIMIT_GROUP_WINDOW)
        return -ERR_BUSY;
    if (order->database != database)
        *order = (struct group_order){.database = database};
    if (is_answered(st, order->last_read))
        order->first_read = order->last_read = 0;
    if (flags == 0 && s->early_reads)
        flags = is_answered(st, order->last) ? GROUP_FIRST
                : order->last == st->end - 1 ? GROUP_NEXT
                                             : 0;
    if (flags & GROUP_WRITE && !keep_reads(st, order))
        return -ERR_AGAIN;
    if (st->pending == NULL &&
        (st->pending = malloc(LIMIT_GROUP_PENDING * sizeof *st->pending)) == NULL)
        return -ERR_NOMEM;
    uint8_t *to = group_msg_add_item(&st->items, (uint8_t)flags, head.len + request.len);

    if (to == NULL)
        return -ERR_NOMEM;
    memcpy(to, head.data, head.len);
    if (request.len > 0)
        memcpy(to + head.len, request.data, request.len);
    uint64_t number = st->end++;

    *pending_at(st, number) = (struct group_pending){
        token, s->now_ms + s->options.timeout_ms, offset, order->last_read, 0, false};
    if (flags & GROUP_WRITE)
        *order = (struct group_order){.last = number, .database = database};
    else
        *order = (struct group_order){order->first_read != 0 ? order->first_read : number, number,
                                      number, database, 0};
    s->due_ms = 0;
    return 0;
}

uint8_t *group_stream_request(struct group_stream *st, uint64_t number)
{
    struct group_item item;

    if (number < st->floor)
        return NULL;
    uint8_t *first = buf_head(&st->items) + position_of(st, number);
    struct slice rest = slice_of(first, position_of(st, number + 1) - position_of(st, number));
    bool taken = group_msg_take_item(&rest, &item);

    ASSERT(taken && rest.len == 0);
    return first + (item.bytes.data - first);
}

int group_set_submit(struct group_set *s, uint32_t database, struct group_order *order,
                     uint64_t token, uint32_t flags, struct slice request)
{
    ASSERT(database < LIMIT_DATABASES && (flags & ~(GROUP_WRITE | GROUP_FREES | GROUP_SCRIPT |
                                                    GROUP_BLOCKS | GROUP_WATCHES)) == 0);
    ASSERT(request.len > 0 && request.len <= LIMIT_GROUP_REQUEST);
    if (flags & GROUP_BLOCKS)
        return group_wait_start(s, database, order, token, flags, request);
    return group_stream_submit(s, database, order, token, flags, request, slice_of(NULL, 0));
}

uint32_t group_set_pending(const struct group_set *s)
{
    uint64_t count = 0;

    for (uint32_t g = 0; g < LIMIT_DATABASES; g++)
        count += s->streams[g].end - s->streams[g].floor;
    return (uint32_t)count;
}

uint16_t group_set_leader(struct group_set *s, uint32_t group)
{
    ASSERT(group < LIMIT_DATABASES);
    struct group_stream *st = &s->streams[group];

    if (!knows_leader(st) && !st->asked) {
        st->asked = true;
        s->due_ms = 0;
    }
    return st->peer.member;
}

/* End the oldest request. Only a write can have an unknown outcome. */
static void finish(struct group_set *s, struct group_stream *st, int status, struct slice reply)
{
    uint64_t token = pending_at(st, st->floor)->token;
    bool answered = is_answered(st, st->floor);
    size_t len = position_of(st, st->floor + 1);
    bool blocks = buf_head(&st->items)[0] & GROUP_BLOCKS, repeated = st->floor < st->repeated;
    bool in_pieces = reply.len > 0 && reply.data == st->pieces.data;

    if (status == -ERR_UNKNOWN && !(buf_head(&st->items)[0] & GROUP_WRITE))
        status = -ERR_UNAVAILABLE;
    buf_consume(&st->items, len);
    buf_shrink(&st->items, GROUP_BUFFER_KEEP);
    st->items_offset += len;
    st->floor++;
    st->unsent = group_max(st->unsent, st->floor);
    st->fresh = group_max(st->fresh, st->floor);
    if (blocks)
        group_wait_on_answer(s, st, token, status, reply, repeated);
    else if (!answered && in_pieces && s->host.large_reply != NULL)
        s->host.large_reply(s->host.context, token, &st->pieces);
    else if (!answered)
        s->host.reply(s->host.context, token, status, reply);
    if (st->pieces.data != NULL)
        buf_free(&st->pieces);
}

void group_stream_on_leader(struct group_set *s, struct group_peer from,
                            const struct group_msg_LEADER *m)
{
    struct group_stream *st = &s->streams[m->group];
    bool same = m->era == st->era && m->term == st->term;

    if (same ? knows_leader(st) : m->era < st->era || (m->era == st->era && m->term < st->term))
        return;
    st->era = m->era;
    st->term = m->term;
    st->peer = from;
    st->leader = s->view->members[from.member].id;
    st->asked = false;
    start_attempt(s, m->group);
}

static bool outcome_valid(struct group_item reply)
{
    if (reply.tag == 0)
        return reply.bytes.len > 0;
    return reply.tag == ERR_UNKNOWN || reply.tag == ERR_DISKFULL || reply.tag == ERR_NOMEM ||
           reply.tag == ERR_COLD;
}

int group_stream_on_answer(struct group_set *s, const struct group_msg_ANSWER *m)
{
    struct group_stream *st = &s->streams[m->group];
    struct slice rest = m->replies;
    struct group_item reply;

    if (m->stream != st->id || (m->attempt != st->attempt && !GROUP_BUG(OLD_ANSWER)))
        return 0;
    if (m->first > st->floor) {
        if (knows_leader(st))
            start_attempt(s, m->group);
        return 0;
    }
    for (uint64_t number = m->first; group_msg_take_item(&rest, &reply); number++) {
        if (number >= st->fresh || !outcome_valid(reply))
            return -ERR_FORMAT;
        if (number < st->floor)
            continue;
        if (reply.tag == ERR_COLD && !is_answered(st, number)) { /* its EARLY message is lost */
            if (knows_leader(st))
                start_attempt(s, m->group);
            return 0;
        }
        st->probe_due_ms = s->now_ms + 2 * (uint64_t)group_retry_ms(s);
        finish(s, st, -reply.tag, reply.bytes);
    }
    st->received += m->replies.len;
    st->probing = false;
    st->restart |= m->woken > st->woken && !GROUP_BUG(WOKEN_NOT_COUNTED);
    s->due_ms = 0;
    return rest.len == 0 ? 0 : -ERR_FORMAT;
}

int group_stream_on_piece(struct group_set *s, const struct group_msg_PIECE *m)
{
    struct group_stream *st = &s->streams[m->group];
    size_t have = buf_len(&st->pieces);

    if (m->stream != st->id || m->attempt != st->attempt)
        return 0;
    if (m->number >= st->fresh || m->total > LIMIT_GROUP_REPLY || m->offset >= m->total ||
        m->bytes.len > m->total - m->offset)
        return -ERR_FORMAT;
    st->received += m->bytes.len;
    st->probing = false;
    s->due_ms = 0;
    if (m->number < st->floor || (m->number == st->floor && m->offset < have))
        return 0;
    /* The whole reply's room is taken at once, so that no piece is copied again. */
    if (m->number > st->floor || (m->offset > have && !GROUP_BUG(PIECE_SKIPPED)) ||
        buf_reserve(&st->pieces, m->total - have) == NULL) {
        if (knows_leader(st))
            start_attempt(s, m->group);
        return 0;
    }
    (void)buf_append(&st->pieces, m->bytes.data, m->bytes.len);
    st->probe_due_ms = s->now_ms + 2 * (uint64_t)group_retry_ms(s);
    if (m->offset + m->bytes.len == m->total)
        finish(s, st, 0, group_bytes(&st->pieces));
    return 0;
}

int group_stream_on_early(struct group_set *s, const struct group_msg_EARLY *m)
{
    struct group_stream *st = &s->streams[m->group];
    struct slice rest = m->replies;
    struct group_item reply;

    if (m->stream != st->id || m->attempt != st->attempt)
        return 0;
    for (uint64_t number = m->first; group_msg_take_item(&rest, &reply); number++) {
        if (number >= st->fresh || reply.tag != 0 || !outcome_valid(reply))
            return -ERR_FORMAT;
        if (is_answered(st, number))
            continue;
        if (buf_head(&st->items)[position_of(st, number)] & (GROUP_WRITE | GROUP_BLOCKS))
            return -ERR_FORMAT;
        pending_at(st, number)->answered = true;
        s->host.reply(s->host.context, pending_at(st, number)->token, 0, reply.bytes);
    }
    return rest.len == 0 ? 0 : -ERR_FORMAT;
}

int group_stream_on_woken(struct group_set *s, const struct group_msg_WOKEN *m)
{
    struct group_stream *st = &s->streams[m->group];

    if (m->outcome.len == 0)
        return -ERR_FORMAT;
    if (m->stream != st->id || m->attempt != st->attempt)
        return 0;
    st->woken += m->count == st->woken + 1;
    st->restart |= m->count > st->woken && !GROUP_BUG(WOKEN_NOT_COUNTED);
    s->due_ms = 0;
    if (m->waiter != 0)
        group_wait_on_woken(s, &st->waits, m->waiter, m->outcome);
    else if (m->count == st->woken && m->outcome.len == 8)
        st->waits.progress = load_le64(m->outcome.data);
    return 0;
}

void group_stream_on_refused(struct group_set *s, const struct group_msg_REFUSED *m)
{
    struct group_stream *st = &s->streams[m->group];

    if (m->stream != st->id || m->attempt != st->attempt || !knows_leader(st))
        return;
    if (m->gap)
        start_attempt(s, m->group);
    else
        group_stream_lose_leader(st);
    s->due_ms = 0;
}

/* Send the requests from st->unsent up to `end`. */
static void forward(struct group_set *s, uint32_t group, uint64_t end)
{
    struct group_stream *st = &s->streams[group];
    size_t from = position_of(st, st->unsent), to = position_of(st, end);

    for (; st->fresh < end; st->fresh++)
        pending_at(st, st->fresh)->first_term = st->term;
    struct group_msg m = {
        GROUP_MSG_FORWARD,
        .u.FORWARD = {
            .era = st->era,
            .term = st->term,
            .stream = st->id,
            .attempt = st->attempt,
            .floor = st->floor,
            .repeated = st->repeated,
            .first_term = st->floor < st->fresh ? pending_at(st, st->floor)->first_term : 0,
            .received = st->received,
            .first = st->unsent,
            .requests = slice_of(to > from ? buf_head(&st->items) + from : NULL, to - from),
        }};

    if (st->unsent == st->floor)
        st->probe_due_ms = s->now_ms + 2 * (uint64_t)group_retry_ms(s);
    st->unsent = end;
    st->reported = st->received;
    group_link_send(s, st->peer, group, &m);
}

static void forward_unsent(struct group_set *s, uint32_t group)
{
    struct group_stream *st = &s->streams[group];

    while (st->unsent < st->end) {
        size_t full = position_of(st, st->unsent) + s->options.batch_bytes;
        uint64_t end = buf_len(&st->items) <= full ? st->end : st->unsent + 1;

        while (end < st->end && position_of(st, end) < full)
            end++;
        forward(s, group, end);
    }
}

/* Every node is asked, because a group can lag behind the ring by any number of changes. */
static uint64_t find_leader(struct group_set *s, uint32_t group)
{
    struct group_stream *st = &s->streams[group];

    if (s->now_ms < st->find_due_ms)
        return st->find_due_ms;
    for (uint16_t member = 0; member < s->view->member_count; member++)
        if (group_link_present(s, member))
            group_link_send(s, group_link_owner(s, member, group), group,
                            &(struct group_msg){.kind = GROUP_MSG_FIND});
    st->asked = false;
    return st->find_due_ms = s->now_ms + group_retry_ms(s);
}

uint64_t group_stream_turn(struct group_set *s, uint32_t group)
{
    struct group_stream *st = &s->streams[group];

    while (st->floor < st->end && pending_at(st, st->floor)->deadline_ms <= s->now_ms) {
        bool sent = st->floor < st->fresh && !GROUP_BUG(UNKNOWN_AS_REFUSED);

        finish(s, st, sent ? -ERR_UNKNOWN : -ERR_UNAVAILABLE, slice_of(NULL, 0));
    }
    if (st->restart && knows_leader(st))
        start_attempt(s, group);
    uint64_t due_ms = st->waits.first_due != NULL ? group_wait_turn(s, group) : GROUP_NEVER;

    if (st->floor < st->end)
        due_ms = group_min(due_ms, pending_at(st, st->floor)->deadline_ms);
    if (s->founding == 0 || (st->floor == st->end && !st->asked && st->waits.count == 0))
        return due_ms;
    if (!knows_leader(st))
        return group_min(due_ms, find_leader(s, group));
    forward_unsent(s, group);
    if (s->now_ms >= st->probe_due_ms) {
        /* A message may be lost, or the announcement of another leader. */
        forward(s, group, st->unsent);
        if (st->floor < st->end || st->probing)
            find_leader(s, group);
        st->probing = true;
        st->probe_due_ms = s->now_ms + 2 * (uint64_t)group_retry_ms(s);
    } else if (st->received - st->reported >= LIMIT_GROUP_WINDOW / 4) {
        forward(s, group, st->unsent);
    }
    return group_min(due_ms, st->probe_due_ms);
}
