/* Gives answers to their connections, and notes which connections have work at the end of the turn. See clients.h. */
#include "workers/client/clients.h"

#include "workers/client/command_clock.h"

bool clients_any_waits(const struct clients *c)
{
    return c->stalled.first != NULL || c->throttled.first != NULL || c->crossing_lines != 0 ||
           c->walkers[0].line.first != NULL || c->walkers[1].line.first != NULL ||
           group_schedule_earliest(&c->groups.schedule) == 0;
}

void clients_reply(struct clients *c, uint64_t token, const struct coord_reply *answer)
{
    uint32_t part;
    struct pending *p = pending_answered(&c->pending, token, &part);

    if (p != NULL)
        clients_answer(c, p, part, answer);
}

void clients_answer(struct clients *c, struct pending *p, uint32_t part,
                    const struct coord_reply *answer)
{
    pending_prefetch(p->next);
    struct conn *conn = p->conn;

    if (conn != NULL && conn->copies)
        conn_charge_copy(conn, answer->object.len);
    else if (p->read || p->write)
        c->engine->answered(c->engine->arg, p->write, c->engine->now_us - p->started_us);
    c->answered = true;
    if (clients_any_waits(c))
        clients_finish_turn(c);
    if (conn == NULL) {
        if (p->owner != NULL)
            p->answer(p, part, answer, NULL);
        if (p->waiting == 0)
            pending_release(&c->pending, p);
        return;
    }
    conn_answered(conn, p);
    if (p->write && answer->status == 0 && answer->got != 0) {
        if (conn->written.copies == 0 || answer->got < conn->written.copies)
            conn->written.copies = answer->got;
        conn->written.unsynced |= (answer->flags & PUT_UNSYNCED) != 0;
    }
    if (conn->stall == CONN_PIPELINE || conn->stall == CONN_ORDER || conn->stall == CONN_OUTPUT ||
        conn->waits.first != NULL)
        clients_dirty(c, conn);
    if (p->finish != NULL) {
        command_clock_answer(p, part, answer, &p->parts);
        conn_took_part(conn, p, answer);
        if (p->waiting > 0)
            return;
    }
    struct resp_out *out = conn_answer_out(conn, p);
    size_t before = resp_len(out);
    uint64_t errors = c->stats.command_errors;
    if (p->finish != NULL)
        command_clock_finish(p, out);
    else
        command_clock_answer(p, part, answer, out);
    size_t len = resp_len(out) - before;
    if (len > LIMIT_VALUE)
        len = conn_check_reply(conn, p->write, out, before);
    conn_learn_size(conn, len);
    command_ended(conn, p, c->stats.command_errors != errors);
    conn_ready(conn, p);
}

void clients_finish_turn(struct clients *c)
{
    loop_defer(c->loop, &c->flush, c->hooks.flush_turn, c);
}

void clients_dirty(struct clients *c, struct conn *conn)
{
    if (conn->is_dirty)
        return;
    conn->is_dirty = true;
    conn->next_dirty = c->dirty;
    c->dirty = conn;
    clients_finish_turn(c);
}

void clients_stall(struct clients *c, struct conn *conn, struct conn_list *list)
{
    if (conn->stalled != NULL)
        return;
    conn->stalled = list;
    conn->next_stalled = NULL;
    conn->previous_stalled = list->last;
    if (list->last != NULL)
        list->last->next_stalled = conn;
    else
        list->first = conn;
    list->last = conn;
    if (!c->retry.armed)
        loop_arm(c->loop, &c->retry, loop_now_us(c->loop) + CLIENTS_RETRY_US, c->hooks.retry_due,
                 c);
}

void clients_unstall(struct conn *conn)
{
    struct conn_list *list = conn->stalled;

    if (list == NULL)
        return;
    conn->stalled = NULL;
    if (conn->previous_stalled != NULL)
        conn->previous_stalled->next_stalled = conn->next_stalled;
    else
        list->first = conn->next_stalled;
    if (conn->next_stalled != NULL)
        conn->next_stalled->previous_stalled = conn->previous_stalled;
    else
        list->last = conn->previous_stalled;
}

struct conn *clients_find(const struct clients *c, uint64_t id)
{
    struct conn *conn = *clients_bucket(c, id);

    while (conn != NULL && conn->id != id)
        conn = conn->next_bucket;
    return conn;
}

void clients_count_error(struct clients *c, const char *text)
{
    c->stats.command_errors++;
    activity_errors(c->activity.errors, text, 1);
}

const struct client_stats *clients_stats(const struct clients *c)
{
    return &c->stats;
}
