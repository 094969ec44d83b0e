/* The safety checkers. They keep the committed history of each era, and compare logs, disks, states
 * and replies with it. A failure's message begins with the name of the property. */
#include "tests/raft/sim.h"

#include "base/hash.h"

#define FACTS (1 << 16)

struct committed {
    uint64_t term, digest;
    uint64_t in_term; /* in which it was first seen committed */
    uint64_t rows[ROWS];
};

struct era {
    uint64_t id, commit;
    uint64_t shown; /* the newest index that a reply has shown to a client */
    struct raft_config config;
    struct committed history[LOG_MAX];
};

/* (era, term, index) -> an entry's digest; (era, term, 0) -> the term's leader. */
struct fact {
    uint64_t key, value;
};

static struct era eras[ERAS_MAX];
static size_t era_count, fact_count;
static struct fact facts[FACTS];

void check_reset(void)
{
    struct raft_stored first;

    ASSERT(raft_bootstrap(world.initial_voters, world.initial_count, world.initial_voters[0].voter,
                          &first) == 0);
    memset(facts, 0, sizeof facts);
    fact_count = 0;
    era_count = 1;
    eras[0].id = first.vote.era;
    eras[0].commit = eras[0].shown = 1;
    eras[0].config = first.base.config;
    eras[0].history[1] = (struct committed){.term = 1, .in_term = 1};
}

static struct era *era_of(uint64_t id)
{
    for (size_t i = 0; i < era_count; i++)
        if (eras[i].id == id)
            return &eras[i];
    UNREACHABLE();
}

/* Records the fact. Returns false if it contradicts an earlier one. */
static bool agrees(uint64_t era, uint64_t term, uint64_t index, uint64_t value)
{
    uint64_t key = hash64((uint64_t[]){era, term, index}, 3 * sizeof key) | 1;
    size_t at = (key >> 1) % FACTS;

    while (facts[at].key != 0 && facts[at].key != key)
        at = (at + 1) % FACTS;
    if (facts[at].key == 0) {
        ASSERT(++fact_count < FACTS);
        facts[at] = (struct fact){key, value};
    }
    return facts[at].value == value;
}

/* Includes the previous entry's term, so equal digests mean equal logs by induction. */
static uint64_t digest_of(const struct image *image, uint64_t index)
{
    const struct record *r = &image->log[index];
    uint64_t fields[] = {
        r->term, r->time_ms, r->kind, r->row, r->len, r->value, image_term(image, index - 1)};
    uint8_t encoded[RAFT_CONFIG_BYTES];

    if (r->kind == RAFT_ENTRY_CONFIG)
        fields[5] = hash64(encoded, raft_config_encode(&world.configs[r->value], encoded));
    return hash64(fields, sizeof fields);
}

void check_append(const struct node *n, uint64_t index)
{
    const struct image *image = &n->disk.cached;
    const struct raft_point *base = &image->base.point;
    uint64_t before_ms = index - 1 == base->index ? base->time_ms : image->log[index - 1].time_ms;

    if (!agrees(image->era, image->log[index].term, index, digest_of(image, index)))
        fail("log matching: node %d has another entry %lu of term %lu, or another one before it",
             n->number, index, image->log[index].term);
    if (image->log[index].time_ms < before_ms)
        fail("time: entry %lu on node %d is older than the one before it", index, n->number);
}

void check_send(const struct node *n, const struct raft_msg *m)
{
    const struct image *disk = &n->disk.durable;
    struct raft_header h = raft_msg_header(m);

    if (disk->vote.term > h.term)
        return;
    if (m->kind == RAFT_MSG_VOTE_DONE && m->u.VOTE_DONE.granted && !m->u.VOTE_DONE.pre &&
        (disk->vote.term != h.term || disk->vote.voted_for != h.to))
        fail("durability: node %d sends a vote that is not on disk", n->number);
    if (m->kind != RAFT_MSG_APPEND_DONE)
        return;
    uint64_t synced = m->u.APPEND_DONE.synced;
    const struct image *cached = &n->disk.cached;

    if (disk->vote.term != h.term || synced > disk->last ||
        (synced > cached->base.point.index && image_term(disk, synced) != cached->log[synced].term))
        fail("durability: node %d acknowledges entry %lu, which is not on disk", n->number, synced);
}

bool member_intact(const struct raft_member *m, uint64_t era)
{
    const struct image *image = &node_of(&m->node)->disk.durable;

    return image->exists && image->vote.voter == m->voter && image->era == era;
}

bool could_win(const struct node *n)
{
    const struct image *own = &n->disk.durable;
    const struct raft_config *config = image_config(own);
    const struct raft_member *self = raft_config_find(config, &n->id);
    uint32_t votes = 0;

    if (self == NULL || self->learner || !member_intact(self, own->era))
        return false;
    for (uint32_t i = 0; i < config->count; i++) {
        const struct image *other = &node_of(&config->members[i].node)->disk.durable;

        if (config->members[i].learner || !member_intact(&config->members[i], own->era))
            continue;
        uint64_t own_term = image_term(own, own->last), term = image_term(other, other->last);

        votes += term != own_term ? term < own_term : other->last <= own->last;
    }
    return votes > raft_config_voters(config) / 2;
}

static bool holds(const struct image *image, const struct era *era, uint64_t index)
{
    return index < image->base.point.index ||
           (index <= image->last && image_term(image, index) == era->history[index].term);
}

/* Stronger than waiting for a loss: no election after a power cut of all nodes could cause one. */
void check_durable(void)
{
    FOR_NODES (n) {
        const struct image *disk = &n->disk.durable;

        if (disk->last == 0)
            continue;
        const struct era *era = era_of(disk->era);

        if (!holds(disk, era, era->commit) && could_win(n))
            fail("nothing committed is lost: node %d could be elected without entry %lu", n->number,
                 era->commit);
    }
}

static void record_commit(struct era *era, const struct image *image, uint64_t in_term)
{
    uint64_t index = ++era->commit;
    const struct record *r = &image->log[index];
    struct committed *c = &era->history[index];

    *c = era->history[index - 1];
    c->term = r->term;
    c->digest = digest_of(image, index);
    c->in_term = in_term;
    if (r->kind == RAFT_ENTRY_DATA)
        c->rows[r->row] = r->value;
    if (r->kind == RAFT_ENTRY_CONFIG) {
        era->config = world.configs[r->value];
        world.totals.changes++;
    }
}

static void check_commits(struct node *n, struct era *era, const struct raft_status *s)
{
    const struct image *image = &n->disk.cached;
    uint64_t known = era->commit;

    if (s->base_index > known || era->history[s->base_index].term != image->base.point.term) {
        fail("state machine safety: the log of node %d starts after uncommitted entry %lu",
             n->number, s->base_index);
        return;
    }
    if (n->checked_commit < s->base_index)
        n->checked_commit = s->base_index;
    while (n->checked_commit < s->commit) {
        uint64_t index = ++n->checked_commit;

        if (index > era->commit)
            record_commit(era, image, s->vote.term);
        else if (era->history[index].digest != digest_of(image, index))
            fail("state machine safety: node %d commits another entry %lu", n->number, index);
    }
    if (era->commit > known)
        check_durable();
    if (raft_state_usable(n->raft) &&
        memcmp(n->state.rows, era->history[s->applied].rows, sizeof n->state.rows) != 0)
        fail("state machine safety: the rows of node %d differ from the history at %lu", n->number,
             s->applied);
}

static void check_new_leader(struct node *n, const struct era *era, const struct raft_status *s)
{
    uint64_t index = era->commit;

    trace("node %d leads term %lu of era %u from entry %lu", n->number, s->vote.term,
          raft_era_number(era->id), s->last_index);
    world.totals.leaders++;
    n->checked_term = s->vote.term;
    n->checked_config = 0;
    if (!agrees(era->id, s->vote.term, 0, s->vote.voter))
        fail("election safety: node %d is the second leader of term %lu", n->number, s->vote.term);
    while (era->history[index].in_term > s->vote.term)
        index--;
    if (!holds(&n->disk.cached, era, index))
        fail("leader completeness: node %d leads without committed entry %lu", n->number, index);
    fault_aim(n);
}

/* Called before any commit of the change can be recorded, except in a group with one voter. */
static void check_change(struct node *n, const struct era *era, const struct raft_status *s)
{
    const struct raft_config *config = raft_members(n->raft);
    const struct image *image = &n->disk.cached;

    if (config->index == n->checked_config || config->index <= s->commit ||
        image->log[config->index].term != s->vote.term)
        return;
    n->checked_config = config->index;
    trace("node %d proposes %u voters and %u learners in entry %lu", n->number,
          raft_config_voters(config), config->count - raft_config_voters(config), config->index);
    if (era->history[s->commit].term != s->vote.term)
        fail("membership: node %d changes it before an entry of its term is committed", n->number);
    for (uint64_t i = s->commit + 1; i < config->index; i++)
        if (image->log[i].kind == RAFT_ENTRY_CONFIG)
            fail("membership: changes %lu and %lu overlap on node %d", i, config->index, n->number);
    fault_aim(n);
}

void check_node(struct node *n)
{
    struct raft_status s;

    raft_status(n->raft, &s);
    if (s.last_index == 0 || world.failure[0] != 0)
        return;
    struct era *era = era_of(s.vote.era);

    check_commits(n, era, &s);
    if (raft_members(n->raft)->index != image_config(&n->disk.cached)->index)
        fail("membership: node %d uses another configuration than its log has", n->number);
    if (s.role != RAFT_LEADER)
        return;
    if (n->checked_term != s.vote.term)
        check_new_leader(n, era, &s);
    check_change(n, era, &s);
}

/* A new era inherits what its initial voter knew to be committed. The rest of its log follows by commit. */
void check_new_era(const struct node *n, const struct raft_status *before)
{
    const struct era *old = era_of(before->vote.era);

    ASSERT(era_count < ERAS_MAX);
    struct era *era = &eras[era_count++];

    era->id = n->disk.cached.era;
    era->commit = era->shown = before->commit;
    era->config = *image_config(&n->disk.cached);
    for (uint64_t i = 1; i <= era->commit; i++) {
        era->history[i] = old->history[i];
        era->history[i].in_term = 0;
    }
}

void check_release(const struct node *n)
{
    const struct image *image = &n->disk.cached;
    const struct raft_member *m = raft_config_find(&era_of(image->era)->config, &n->id);

    world.totals.releases++;
    if (m != NULL && m->voter == image->vote.voter && !m->learner)
        fail("membership: node %d is released while it is a committed voter", n->number);
}

uint64_t check_read_floor(const struct node *n)
{
    return era_of(n->disk.cached.era)->shown;
}

/* The log orders the writes. A history is then linearizable if each read shows a committed moment no
 * earlier than all that replies had shown when it began. */
void check_reply(const struct node *n, const struct held *h)
{
    struct era *era = era_of(h->ticket.era);
    uint64_t index = h->is_read ? h->floor : h->ticket.index;

    while (h->is_read && index <= era->commit && era->history[index].rows[h->row] != h->value)
        index++;
    if (index > era->commit || era->history[index].rows[h->row] != h->value) {
        fail(h->is_read
                 ? "linearizability: node %d reads the stale or uncommitted value %lu"
                 : "nothing acknowledged is lost: node %d acknowledges uncommitted value %lu",
             n->number, h->value);
        return;
    }
    if (index > era->shown)
        era->shown = index;
    *(h->is_read ? &world.totals.reads : &world.totals.writes) += 1;
}
