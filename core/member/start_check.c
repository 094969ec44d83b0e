/* Compares a node's starts with what the other members remember. The rules are in start_check.h. */
#include "core/member/start_check.h"

#include "base/check.h"
#include "base/number.h"
#include "core/planted.h"

#include <string.h>

static uint64_t last_number(const struct start_history *h)
{
    return h->mark_count == 0 ? h->floor : h->marks[h->mark_count - 1].number;
}

void start_history_reset(struct start_history *h, uint64_t wall_ms)
{
    h->floor = max_u64(last_number(h), wall_ms);
    if (!COORD_BUG(STARTS_RESET_BY_CLOCK))
        h->floor = max_u64(h->floor, h->lost);
    h->lost = h->is_doubted = h->mark_count = 0;
}

void start_check_init(struct start_check *c, bool is_confirmed, uint64_t nonce, uint64_t now_us)
{
    ASSERT(nonce != 0 && c->history.mark_count <= START_MARKS &&
           c->history.peer_count <= LIMIT_MEMBERS);
    c->state = c->history.lost != 0 ? START_LOST : is_confirmed ? START_CONFIRMED : START_ASKING;
    c->inherits_doubt = c->history.is_doubted != 0 && !COORD_BUG(STARTS_DOUBT_FORGOTTEN);
    c->nonce = nonce;
    c->began_us = now_us;
}

/* Returns history.peer_count if the node has no entry. */
static uint32_t find_peer(const struct start_check *c, const struct node_id *id)
{
    uint32_t i = 0;

    while (i < c->history.peer_count && !node_id_equal(&c->history.peers[i].id, id))
        i++;
    return i;
}

/* Returns LIMIT_MEMBERS if the table is full. */
static uint32_t find_or_add_peer(struct start_check *c, const struct node_id *id)
{
    uint32_t i = find_peer(c, id);

    if (i == c->history.peer_count && i < LIMIT_MEMBERS) {
        c->history.peers[c->history.peer_count++] = (struct start_peer){.id = *id};
        c->links[i] = (struct start_link){0};
    }
    return i;
}

static void drop_former_members(struct start_check *c, const struct start_facts *f)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < c->history.peer_count; i++) {
        bool is_member = false;

        for (uint32_t k = 0; k < f->member_count; k++)
            is_member |= node_id_equal(&f->members[k].id, &c->history.peers[i].id);
        c->history.peers[kept] = c->history.peers[i];
        c->links[kept] = c->links[i];
        kept += is_member;
    }
    c->history.peer_count = kept;
}

struct answers {
    bool any, all, has_witness, can_be_asked;
};

static struct answers count_answers(const struct start_check *c, const struct start_facts *f)
{
    struct answers a = {.all = true};
    bool has_older = false, heard_older = false;

    for (const struct start_member *m = f->members; m < f->members + f->member_count; m++) {
        uint32_t i = find_peer(c, &m->id);
        bool is_checked = i < c->history.peer_count && c->links[i].is_checked;

        a.any |= is_checked;
        a.all &= is_checked || !m->speaks;
        a.has_witness |= is_checked && c->links[i].is_witness;
        a.can_be_asked |= m->speaks;
        has_older |= !m->speaks && !is_checked;
        heard_older |= !m->speaks && m->is_heard;
    }
    /* An old disk may be older than the members' upgrade. */
    a.all &= !has_older || heard_older || COORD_BUG(STARTS_TRUSTS_SAVED_PROTOCOL);
    a.any |= heard_older;
    return a;
}

static void begin_start(struct start_check *c, uint64_t wall_ms)
{
    struct start_history *h = &c->history;
    const struct start_mark mark = {max_u64(last_number(h) + 1, wall_ms), c->nonce, 0};

    ASSERT(!c->has_begun && c->state != START_LOST);
    if (h->mark_count == START_MARKS) {
        if (!COORD_BUG(STARTS_NO_FLOOR))
            h->floor = h->marks[0].number;
        memmove(h->marks, h->marks + 1, --h->mark_count * sizeof h->marks[0]);
    }
    h->marks[h->mark_count++] = mark;
    c->has_begun = c->is_dirty = c->is_urgent = true;
}

uint8_t start_check_update(struct start_check *c, const struct start_facts *f)
{
    const uint8_t everything = RING_DISK_HOLDS_DOTS | RING_DISK_RENEWS | RING_DISK_HOLDS_VOTES;

    if (c->state == START_LOST)
        return everything;
    if (!f->is_member) {
        c->began_us = f->now_us;
        return c->state == START_CONFIRMED ? 0 : everything;
    }
    if (c->history.peer_count == LIMIT_MEMBERS)
        drop_former_members(c, f);
    const struct answers a = count_answers(c, f);
    uint64_t waited_us = f->now_us - c->began_us;

    if (a.all || (a.has_witness && !c->inherits_doubt))
        c->state = START_CONFIRMED;
    else if (c->state == START_ASKING && waited_us >= START_DOTS_US)
        c->state = COORD_BUG(STARTS_SILENCE_CONFIRMS) ? START_CONFIRMED : START_DOUBTED;
    if (c->state == START_ASKING)
        return a.has_witness ? everything & ~RING_DISK_HOLDS_VOTES : everything;
    if (!c->has_begun && (a.can_be_asked || start_history_is_reset(&c->history)))
        begin_start(c, f->wall_ms);
    if (c->has_begun && c->history.is_doubted != (c->state == START_DOUBTED)) {
        c->history.is_doubted = c->state == START_DOUBTED;
        c->is_dirty = c->is_urgent = true;
    }
    if (c->state == START_CONFIRMED)
        return 0;
    bool votes = a.has_witness ||
                 ((a.any || COORD_BUG(STARTS_VOTES_UNANSWERED)) && waited_us >= START_VOTES_US);

    return votes ? RING_DISK_RENEWS : RING_DISK_RENEWS | RING_DISK_HOLDS_VOTES;
}

void start_check_count(struct start_check *c)
{
    if (!c->has_begun || COORD_BUG(STARTS_NO_COUNT))
        return;
    c->history.marks[c->history.mark_count - 1].count++;
    c->is_dirty = true;
}

void start_check_save(struct start_check *c, struct start_history *out)
{
    *out = c->history;
    c->is_dirty = c->is_urgent = false;
}

void start_check_saved(struct start_check *c, const struct start_history *h, bool is_durable)
{
    c->is_dirty |= !is_durable;
    if ((is_durable || COORD_BUG(STARTS_ANNOUNCES_UNSAVED)) && h->mark_count > 0 &&
        h->marks[h->mark_count - 1].id == c->nonce)
        c->saved = h->marks[h->mark_count - 1];
}

static bool needs_request(const struct start_check *c, const struct start_link *link)
{
    return !link->is_checked || (c->saved.id != 0 && (link->shown.id != c->saved.id ||
                                                      link->shown.count < c->saved.count));
}

static struct gossip_STARTS message_to(const struct start_check *c, uint32_t peer)
{
    const struct start_link *link = &c->links[peer];
    const struct start_mark *yours = &c->history.peers[peer].mark;
    const struct start_mark mine =
        link->is_checked || COORD_BUG(STARTS_ERASES_EVIDENCE) ? c->saved : (struct start_mark){0};

    return (struct gossip_STARTS){.number = mine.number,
                                  .id = mine.id,
                                  .count = mine.count,
                                  .your_number = yours->number,
                                  .your_id = yours->id,
                                  .your_count = yours->count,
                                  .witness = link->has_witness || COORD_BUG(STARTS_ANY_WITNESS)};
}

unsigned start_check_request(struct start_check *c, const struct node_id *to,
                             struct gossip_STARTS *out)
{
    uint32_t peer = find_or_add_peer(c, to);

    if (c->state == START_LOST || peer == LIMIT_MEMBERS || !needs_request(c, &c->links[peer]))
        return 0;
    *out = message_to(c, peer);
    out->nonce = c->nonce;
    c->links[peer].unanswered += c->links[peer].unanswered < UINT8_MAX;
    return c->links[peer].unanswered;
}

static bool is_listed(const struct start_history *h, struct start_mark mark)
{
    for (uint32_t i = 0; i < h->mark_count; i++)
        if (h->marks[i].id == mark.id && h->marks[i].number == mark.number)
            return mark.count <= h->marks[i].count;
    return false;
}

static void note_run(struct start_link *link, uint64_t run)
{
    if (run == 0 || run == link->run)
        return;
    link->run = run;
    link->has_witness = link->has_announced;
    if (!COORD_BUG(STARTS_WITNESS_SKIPS_RUNS))
        link->has_announced = false;
}

/* The envelope of gossip refuses the packets of earlier runs, so another ID is a later start. */
static void store_mark(struct start_check *c, uint32_t peer, struct start_mark mark)
{
    struct start_mark *held = &c->history.peers[peer].mark;

    c->links[peer].has_announced = true;
    if (mark.id == held->id && mark.count <= held->count)
        return;
    c->is_dirty = true;
    c->is_urgent |= mark.id != held->id;
    *held = mark;
}

bool start_check_receive(struct start_check *c, const struct node_id *sender,
                         const struct gossip_STARTS *m, struct gossip_STARTS *reply)
{
    const struct start_mark shown = {m->your_number, m->your_id, m->your_count};
    bool is_known = is_listed(&c->history, shown);
    uint32_t peer = find_or_add_peer(c, sender);

    if (!is_known && shown.number > c->history.floor) {
        c->history.lost = max_u64(c->history.lost, shown.number);
        c->state = START_LOST;
    }
    if (c->state == START_LOST || peer == LIMIT_MEMBERS)
        return false;
    struct start_link *link = &c->links[peer];
    bool is_first_answer = m->echo == c->nonce && !link->is_checked;

    note_run(link, m->nonce != 0 ? m->nonce : m->id);
    if (m->number != 0)
        store_mark(c, peer, (struct start_mark){m->number, m->id, m->count});
    if (is_first_answer) {
        link->is_checked = true;
        link->is_witness = m->witness != 0 && is_known;
    }
    link->shown = shown;
    link->unanswered = 0;
    *reply = message_to(c, peer);
    reply->echo = m->nonce;
    /* Only the first answer to a request causes another request, so each exchange ends. */
    if ((m->echo == 0 || is_first_answer) && needs_request(c, link))
        reply->nonce = c->nonce;
    return reply->echo != 0 || reply->nonce != 0;
}
