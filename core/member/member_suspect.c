/* Membership: suspicions, what confirms them, and what ends them. */
#include "base/check.h"
#include "base/number.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/planted.h"

#include <string.h>

#define CONFIRMATIONS 3 /* beyond the first accuser, that make a suspicion shortest */
#define CHECKERS      4 /* members, about, that check a suspicion they hear of */
#define CHECK_TRIES   3
#define TOLD_AT_ONCE  3
#define REFUTED_TO    6 /* members that hear of a refutation from the suspect itself */
#define TOLD_REMOTE                                                                                \
    2 /* members of other data centres that hear at once how a suspicion has ended */
#define REMOTE_CHECKS (MEMBER_CHECKS / 2) /* the other slots stay free during a cut */

struct neighbours {
    uint32_t known, alive; /* without this node */
};

static struct neighbours count_neighbours(const struct membership *m)
{
    struct neighbours n = {.known = m->count - 1u, .alive = m->alive_count - 1u};

    if (member_own_datacenter(m)[0] == 0 || COORD_BUG(REMOTE_CONFIRMERS))
        return n;
    for (const struct member_row *row = m->row + 1; row < m->row + m->count; row++) {
        n.known -= member_is_remote(m, row);
        n.alive -= member_is_remote(m, row) && row->m.state == MEMBER_ALIVE;
    }
    return n;
}

/* How long a suspicion lasts with so many confirmations out of those that can be had: from the whole
 * time to a third of it, by the logarithm (Lifeguard §IV-B). Where nobody else can confirm, half.
 * With the default of 5 s the shortest is 1.65 s: a member that is frozen for 1.5 s just when a lost
 * packet made it suspect still has the time to refute. */
static uint64_t lasts(const struct membership *m, unsigned confirmations)
{
    static const uint32_t percent[CONFIRMATIONS + 1][CONFIRMATIONS + 1] = {
        {50, 50, 50, 50}, {100, 33, 33, 33}, {100, 58, 33, 33}, {100, 67, 47, 33}};
    uint32_t others = count_neighbours(m).alive; /* neither this node nor the suspect */

    if (others > CONFIRMATIONS)
        others = CONFIRMATIONS;
    if (confirmations > CONFIRMATIONS)
        confirmations = CONFIRMATIONS;
    if (COORD_BUG(SHORT_SUSPICION) && confirmations > 0)
        return m->conf.suspicion_us / 10;
    return m->conf.suspicion_us * percent[others][confirmations] / 100;
}

/* Confirmations do not shorten the suspicion of a remote member: they all crossed the same network. */
static uint64_t lasts_for(const struct membership *m, const struct member_row *row)
{
    if (member_is_remote(m, row) && !COORD_BUG(REMOTE_TIMEOUT_SHORT))
        return max_u64(m->conf.suspicion_us, 2 * member_remote_timeout_us(m));
    return lasts(m, row->confirmers - 1u);
}

/* Tell a few members at once what is now known of this one. Other data centres hear only of this one's members. */
static void tell_some(struct membership *m, const struct member_row *row, unsigned most)
{
    uint16_t start = (uint16_t)rand_below(&m->rand, m->count);
    bool travels = member_own_datacenter(m)[0] != 0 && !member_is_remote(m, row) &&
                   row->m.state != MEMBER_SUSPECT;
    unsigned local = most, remote = travels ? TOLD_REMOTE : 0;

    for (uint16_t k = 0; k < m->count && local + remote > 0; k++) {
        const struct member_row *to = &m->row[(start + k) % m->count];
        unsigned *left = member_is_remote(m, to) ? &remote : &local;

        if (*left == 0 || to == &m->row[0] || to == row || to->m.state != MEMBER_ALIVE)
            continue;
        struct gossip news = member_news_of(m, row);
        struct member_endpoint at = member_endpoint_of(&to->m);
        member_send(m, &at, &news, NULL);
        --*left;
    }
}

/* A data centre that was cut off holds all others for faulty. Its reports would take healthy nodes down when the cut ends. */
bool member_screen_report(struct membership *m, const struct node_id *sender,
                          const struct member *news)
{
    const struct member_row *from = member_find(m, sender), *row = member_find(m, &news->id);

    if ((news->state != MEMBER_SUSPECT && news->state != MEMBER_FAULTY) || from == NULL ||
        !member_is_remote(m, from) || strcmp(from->m.datacenter, news->datacenter) == 0 ||
        row == &m->row[0] || COORD_BUG(REMOTE_REPORT_BELIEVED))
        return false;
    if (row != NULL && !member_is_remote(m, row) && row->m.state == MEMBER_ALIVE &&
        news->incarnation >= row->m.incarnation && !COORD_BUG(REMOTE_REPORT_DROPPED)) {
        struct gossip report = member_news_of(m, row);
        struct member_endpoint to = member_endpoint_of(&row->m);

        report.u.NEWS.state = news->state;
        report.u.NEWS.incarnation = news->incarnation;
        report.u.NEWS.by = slice_of(sender->b, NODE_ID_BYTES);
        member_send(m, &to, &report, NULL);
    }
    return true;
}

void member_refute(struct membership *m, uint64_t above)
{
    struct member_row *self = &m->row[0];

    if (COORD_BUG(NOBODY_REFUTES))
        return;
    m->counts[MEMBER_COUNT_refutations]++;
    if (self->m.incarnation <= above)
        self->m.incarnation = above + 1;
    member_index_update(m, self);
    if (m->health < MEMBER_HEALTH_WORST)
        m->health++; /* we were too slow for somebody */
    tell_some(m, self, REFUTED_TO);
    m->host.changed(m->host.arg, MEMBER_CHANGED_ROWS);
}

/* ---- checks ---- */

static void send_check(struct membership *m, struct member_check *c, const struct member_row *row,
                       uint64_t now_us)
{
    struct gossip probe = member_probe_message(c->sequence, &row->m.id);
    struct member_endpoint to = member_endpoint_of(&row->m);

    /* The answer to any try counts, so a remote member gets more than its timeout in all. */
    c->next_us = now_us + (member_is_remote(m, row) ? member_remote_timeout_us(m) / 2
                                                    : m->conf.probe_timeout_us);
    member_send(m, &to, &probe, row);
    if (++c->tries == 2)
        member_send_stream(m, row, &probe);
}

void member_check(struct membership *m, struct member_row *row, uint64_t now_us)
{
    struct member_check *vacant = NULL;
    unsigned usable = member_is_remote(m, row) ? REMOTE_CHECKS : MEMBER_CHECKS;

    for (unsigned i = 0; i < MEMBER_CHECKS; i++) {
        if (m->check[i].sequence == 0 && i < usable)
            vacant = &m->check[i];
        else if (m->check[i].sequence != 0 && node_id_equal(&m->check[i].id, &row->m.id))
            return; /* under way */
    }
    if (vacant == NULL)
        return;
    *vacant = (struct member_check){.id = row->m.id, .sequence = ++m->sequence};
    m->counts[MEMBER_COUNT_probes]++;
    send_check(m, vacant, row, now_us);
}

void member_check_ack(struct membership *m, uint64_t sequence, uint64_t now_us)
{
    for (unsigned i = 0; i < MEMBER_CHECKS; i++)
        if (m->check[i].sequence == sequence && sequence != 0) {
            struct member_row *row = member_find(m, &m->check[i].id);

            if (row != NULL)
                row->checked_us = now_us;
            m->counts[MEMBER_COUNT_acks]++;
            m->check[i].sequence = 0;
        }
}

/* Whoever has accused a member goes on asking: each question tells it what it has to refute. */
static void step_check(struct membership *m, struct member_check *c, uint64_t now_us)
{
    struct member_row *row = member_find(m, &c->id);

    if (row != NULL && c->tries == CHECK_TRIES) {
        m->counts[MEMBER_COUNT_probes_failed]++;
        member_suspect(m, row, 0, true, now_us);
    }
    if (row == NULL || row->m.state >= MEMBER_FAULTY ||
        (c->tries >= CHECK_TRIES && row->m.state == MEMBER_ALIVE))
        c->sequence = 0;
    else
        send_check(m, c, row, now_us);
}

/* ---- suspicions ---- */

/* False if it has been accused in this name already. */
static bool accuse(struct member_row *row, uint16_t by)
{
    for (unsigned i = 0; i < row->confirmers; i++)
        if (row->confirmer[i] == by)
            return false;
    if (row->confirmers == MEMBER_CONFIRMERS)
        return false;
    row->confirmer[row->confirmers++] = by;
    return true;
}

/* What we have found out ourselves is what we pass on. */
static void put_first(struct member_row *row, uint16_t by)
{
    for (unsigned i = 1; i < row->confirmers; i++)
        if (row->confirmer[i] == by) {
            row->confirmer[i] = row->confirmer[0];
            row->confirmer[0] = by;
        }
}

void member_suspect(struct membership *m, struct member_row *row, uint16_t by, bool direct,
                    uint64_t now_us)
{
    bool own = by == 0;
    bool first = row->m.state == MEMBER_ALIVE;

    if (row->m.state > MEMBER_SUSPECT || row == &m->row[0])
        return;
    if (first) {
        member_set_state(m, row, MEMBER_SUSPECT, now_us);
        row->suspicions++;
        row->suspected_us = now_us;
        row->forgiven_us = 0;
        m->counts[MEMBER_COUNT_suspicions]++;
    }
    if (!accuse(row, by))
        return;
    if (!first)
        m->counts[MEMBER_COUNT_confirmations]++;
    row->faulty_at_us = row->suspected_us + lasts_for(m, row);
    member_spread(m, row);
    if (own) {
        put_first(row, by);
        tell_some(m, row, TOLD_AT_ONCE);
    }
    /* The suspect is to hear of it in any case. In large clusters those see to that whom an accuser has
     * told, which brings further accusers soon, and a few of those that hear of it later. */
    bool checks = direct || rand_below(&m->rand, max_u64(count_neighbours(m).known, 1)) <= CHECKERS;
    if (first && checks && !COORD_BUG(NOT_CHECKED))
        member_check(m, row, now_us);
}

uint64_t member_suspect_step(struct membership *m, uint64_t now_us)
{
    uint64_t next = UINT64_MAX;

    for (unsigned i = 0; i < MEMBER_CHECKS; i++) {
        struct member_check *c = &m->check[i];

        if (c->sequence != 0 && now_us >= c->next_us)
            step_check(m, c, now_us);
        if (c->sequence != 0 && c->next_us < next)
            next = c->next_us;
    }
    for (uint16_t i = 0; i < m->suspect_count;) {
        struct member_row *row = &m->row[m->suspect[i]];

        if (now_us >= row->faulty_at_us &&
            !COORD_BUG(NEVER_FAULTY)) { /* which takes it from the list */
            m->counts[MEMBER_COUNT_verdicts]++;
            member_set_state(m, row, MEMBER_FAULTY, now_us);
            tell_some(m, row, TOLD_AT_ONCE);
            continue;
        }
        if (row->faulty_at_us < next && !COORD_BUG(NEVER_FAULTY))
            next = row->faulty_at_us;
        i++;
    }
    return next;
}

/* ---- pauses of our own ---- */

/* What of `more` may still be given to something that was given so much before. */
static uint64_t forgive(const struct membership *m, uint64_t *given, uint64_t more)
{
    uint64_t left = m->conf.suspicion_us > *given ? m->conf.suspicion_us - *given : 0;

    more = more < left ? more : left;
    *given += more;
    return more;
}

/* We did not run for a while: what others failed to answer meanwhile says nothing about them. What
 * was under way gets that time again, and some for answers that wait to be read; but not without end,
 * so that a machine that is always late still comes to an end with a dead member. */
void member_notice_pause(struct membership *m, uint64_t now_us)
{
    if (m->promised_us == 0 || COORD_BUG(PAUSE_UNFORGIVEN) ||
        now_us < m->promised_us + m->conf.probe_timeout_us / 2)
        return;
    uint64_t more = now_us - m->promised_us + m->conf.probe_timeout_us;

    m->counts[MEMBER_COUNT_own_pauses]++;
    for (struct member_probe *p = m->probe; p < m->probe + 2; p++) {
        uint64_t given = forgive(m, &p->forgiven_us, more);

        p->indirect_us += given;
        p->end_us += given;
    }
    for (unsigned i = 0; i < MEMBER_CHECKS; i++)
        m->check[i].next_us += forgive(m, &m->check[i].forgiven_us, more);
    for (uint16_t i = 0; i < m->suspect_count; i++) {
        struct member_row *row = &m->row[m->suspect[i]];
        uint64_t given = forgive(m, &row->forgiven_us, more);

        row->suspected_us += given;
        row->faulty_at_us += given;
    }
}
