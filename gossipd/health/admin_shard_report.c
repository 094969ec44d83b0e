/* Sends and fetches the reports of the shards: see admin_shard_report.h. Runs in gossipd. */
#include "gossipd/health/admin_shard_report.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/hash.h"
#include "base/rand.h"
#include "base/varint.h"

#include <stdlib.h>
#include <string.h>

#define DATABASE_BLOCKS (LIMIT_SHARDS / BLOCK_SHARDS)
#define FETCHES         16 /* in flight. Their answers must leave room for probes in the socket's queue */
#define MEMBER_FETCHES  8 /* from one member, so that one which has died does not take all */
#define STREAM_FETCHES  4 /* over TCP: membership needs streams too */
#define FETCH_US        300000u
#define REMOTE_FETCH_US 700000u  /* from another data centre */
#define WANTED_US       2000000u /* no poll waits longer for the blocks that one BLOCKS lists */

static_assert(SHARD_INDEX_BYTES + PACKET_HEADER + 32 <= LIMIT_DATAGRAM, "BLOCKS fits a datagram");

/* What this node knows of one member's shards. */
struct source {
    struct node_id id;
    uint64_t sequence, heard_us; /* of its newest BLOCKS */
    bool stream;                 /* fetch over TCP */
    uint32_t fetches;            /* in flight */
    uint32_t wanted_count, next; /* blocks are fetched in turn, so that none starves */
    bool listed[SHARD_BLOCKS];   /* in that BLOCKS */
    bool wanted[SHARD_BLOCKS];   /* listed with another hash, and not being fetched */
    struct admin_shard_report report;
};

struct fetch {
    struct source *source; /* NULL: the entry is free */
    uint32_t number;
    bool stream;
    uint64_t deadline_us;
    uint32_t missing; /* replicas that BLOCK announces and that have not arrived */
    struct shard_block
        block; /* its sequence identifies the request. `replicas` is NULL until BLOCK arrives */
};

/* gossipd has one thread. */
static struct source *sources[LIMIT_MEMBERS]; /* by index in the view */
static struct fetch fetches[FETCHES];
static uint64_t last_sequence;

/* ---- blocks ---- */

static struct group_id group_at(uint32_t number, uint32_t bit)
{
    return group_of_shard(number / DATABASE_BLOCKS, number % DATABASE_BLOCKS * BLOCK_SHARDS + bit);
}

static uint32_t count_bits(uint32_t bits)
{
    return (uint32_t)__builtin_popcount(bits);
}

static struct report_replica *replica_at(const struct shard_block *b, uint32_t bit)
{
    return b->held >> bit & 1 ? &b->replicas[count_bits(b->held & ((1u << bit) - 1))] : NULL;
}

static uint32_t block_of(struct group_id group)
{
    return group_database(group) * DATABASE_BLOCKS + group_shard(group) / BLOCK_SHARDS;
}

static void clear_block(struct shard_block *b)
{
    free(b->replicas);
    *b = (struct shard_block){0};
}

const struct report_replica *admin_shard_report_find(const struct admin_shard_report *r,
                                                     struct group_id group)
{
    ASSERT(group.number < GROUP_NUMBERS && group_shard(group) > 0);
    return replica_at(&r->blocks[block_of(group)], group_shard(group) % BLOCK_SHARDS);
}

/* ---- this node's replicas ---- */

/* The result is valid until the next call. */
static struct shard_block read_block(const struct gossipd *g, const struct ring_view *view,
                                     uint32_t number, uint64_t now_us)
{
    static struct report_replica replicas[BLOCK_SHARDS];
    struct shard_block b = {.replicas = replicas};
    struct report_replica *r = replicas;

    for (uint32_t bit = number % DATABASE_BLOCKS == 0;
         bit < BLOCK_SHARDS && group_is_announced(view, group_at(number, bit)); bit++) {
        admin_replica_read(g, view, group_at(number, bit), now_us, r);
        if (r->status.state == GROUP_ABSENT)
            continue;
        b.held |= 1u << bit;
        r++;
    }
    b.hash = hash64_seed(replicas, (size_t)(r - replicas) * sizeof *r, b.held);
    return b;
}

const struct admin_shard_report *admin_shard_report_local(const struct gossipd *g,
                                                          const struct ring_view *view)
{
    static struct admin_shard_report own;
    uint64_t now_us = clock_mono_us();

    for (uint32_t number = 0; number < SHARD_BLOCKS; number++) {
        struct shard_block b = read_block(g, view, number, now_us);
        size_t bytes = count_bits(b.held) * sizeof *b.replicas;

        if (b.hash == own.blocks[number].hash)
            continue;
        clear_block(&own.blocks[number]);
        if (bytes == 0)
            continue;
        struct report_replica *copy = malloc(bytes);

        if (copy == NULL)
            return NULL;
        b.replicas = memcpy(copy, b.replicas, bytes);
        own.blocks[number] = b;
    }
    return &own;
}

size_t admin_shard_report_index(const struct gossipd *g, uint8_t out[SHARD_INDEX_BYTES])
{
    uint64_t now_us = clock_mono_us();
    uint8_t *at = out;

    for (uint32_t number = 0; number < SHARD_BLOCKS; number++) {
        const struct shard_block b = read_block(g, &g->view, number, now_us);

        if (b.held == 0)
            continue;
        *at = (uint8_t)number;
        at = store_le64(at + 1, b.hash);
    }
    return (size_t)(at - out);
}

static void send_block(struct gossipd *g, const struct node_id *requester, bool stream,
                       const struct gossip_BLOCK_REQUEST *m)
{
    static uint8_t members[BLOCK_SHARDS][REPLICA_MEMBERS_BYTES];
    const struct member_row *row = member_find(&g->members, requester);
    struct gossip list[1 + BLOCK_SHARDS];
    unsigned count = 1;

    if (row == NULL || row == &g->members.row[0] || m->block >= SHARD_BLOCKS)
        return;
    /* The workers were mapped for the BLOCKS that this request follows. */
    const struct shard_block b = read_block(g, &g->view, m->block, clock_mono_us());

    list[0] = (struct gossip){.kind = GOSSIP_BLOCK,
                              .u.BLOCK = {.sequence = m->sequence, .hash = b.hash, .held = b.held}};
    for (uint32_t bit = 0; bit < BLOCK_SHARDS; bit++)
        if (b.held >> bit & 1)
            list[count++] = admin_replica_encode(replica_at(&b, bit), group_at(m->block, bit),
                                                 m->sequence, members[bit]);
    admin_replica_send(g, &row->m, list, count, stream);
}

/* ---- fetching ---- */

uint64_t admin_shard_report_sequence(void)
{
    /* A random start keeps answers to an earlier run of this process from counting. */
    if (last_sequence == 0)
        last_sequence = rand_id() >> 1;
    return ++last_sequence;
}

bool admin_shard_report_was_issued(uint64_t sequence)
{
    return sequence <= last_sequence;
}

static void set_wanted(struct source *s, uint32_t number, bool wanted)
{
    s->wanted_count += (uint32_t)wanted - s->wanted[number];
    s->wanted[number] = wanted;
}

/* The block is fetched again if it does not count for the newest BLOCKS. */
static void end_fetch(struct fetch *f)
{
    struct source *s = f->source;

    ASSERT(s->fetches > 0);
    s->fetches--;
    set_wanted(s, f->number,
               s->listed[f->number] && s->report.blocks[f->number].sequence < s->sequence);
    clear_block(&f->block);
    f->source = NULL;
}

static void begin_fetch(struct gossipd *g, struct fetch *f, struct source *s,
                        const struct member *from)
{
    ASSERT(s->wanted_count > 0);
    while (!s->wanted[s->next])
        s->next = (s->next + 1) % SHARD_BLOCKS;
    *f = (struct fetch){.source = s,
                        .number = s->next,
                        .stream = s->stream,
                        .deadline_us =
                            loop_now_us(g->loop) + (from->site == 0 ? FETCH_US : REMOTE_FETCH_US),
                        .block.sequence = admin_shard_report_sequence()};
    set_wanted(s, f->number, false);
    s->next = (s->next + 1) % SHARD_BLOCKS;
    s->fetches++;

    const struct gossip request = {
        .kind = GOSSIP_BLOCK_REQUEST,
        .u.BLOCK_REQUEST = {.sequence = f->block.sequence, .block = (uint8_t)f->number}};

    admin_replica_send(g, from, &request, 1, f->stream);
}

/* The members take turns. Returns RING_NO_OWNER if none has a block that may be fetched now. */
static uint16_t next_source(const struct gossipd *g, bool may_stream)
{
    static uint16_t member;

    for (uint16_t i = 0; i < ring_node_count(&g->view); i++) {
        member = (uint16_t)((member + 1) % ring_node_count(&g->view));
        const struct source *s = sources[member];

        if (s != NULL && s->wanted_count > 0 && s->fetches < MEMBER_FETCHES &&
            (may_stream || !s->stream) && loop_now_us(g->loop) < s->heard_us + WANTED_US &&
            node_id_equal(&s->id, &g->view.members[member].id))
            return member;
    }
    return RING_NO_OWNER;
}

bool admin_shard_report_continue(struct gossipd *g)
{
    uint32_t used = 0, streams = 0;

    for (struct fetch *f = fetches; f < fetches + FETCHES; f++) {
        if (f->source != NULL && loop_now_us(g->loop) >= f->deadline_us) {
            f->source->stream = true;
            end_fetch(f);
        }
        used += f->source != NULL;
        streams += f->source != NULL && f->stream;
    }
    for (struct fetch *f = fetches; f < fetches + FETCHES; f++) {
        if (f->source != NULL)
            continue;
        uint16_t member = next_source(g, streams < STREAM_FETCHES);

        if (member == RING_NO_OWNER)
            break;
        begin_fetch(g, f, sources[member], &g->view.members[member]);
        used++;
        streams += f->stream;
    }
    return used > 0;
}

/* A new ring may give a member's index to another node. NULL without memory. */
static struct source *source_of(uint16_t member, const struct node_id *id)
{
    if (sources[member] == NULL)
        sources[member] = calloc(1, sizeof *sources[member]);
    struct source *s = sources[member];

    if (s == NULL || node_id_equal(&s->id, id))
        return s;
    for (struct fetch *f = fetches; f < fetches + FETCHES; f++)
        if (f->source == s)
            end_fetch(f);
    for (uint32_t number = 0; number < SHARD_BLOCKS; number++)
        clear_block(&s->report.blocks[number]);
    *s = (struct source){.id = *id};
    return s;
}

static void take_index(struct gossipd *g, const struct node_id *sender, bool stream,
                       const struct gossip_BLOCKS *m)
{
    uint16_t member = ring_find_anywhere(&g->view, sender);
    struct source *s = member != RING_NO_OWNER ? source_of(member, sender) : NULL;

    if (s == NULL || m->sequence < s->sequence || !admin_shard_report_was_issued(m->sequence) ||
        m->blocks.len % SHARD_INDEX_ENTRY != 0)
        return;
    /* A poll that asks again must not undo the choice of TCP. */
    s->stream = stream || (s->stream && m->sequence == s->sequence);
    s->sequence = m->sequence;
    s->heard_us = loop_now_us(g->loop);
    memset(s->listed, 0, sizeof s->listed);
    for (size_t at = 0; at < m->blocks.len; at += SHARD_INDEX_ENTRY) {
        uint32_t number = m->blocks.data[at];

        if (number >= SHARD_BLOCKS)
            continue;
        struct shard_block *b = &s->report.blocks[number];

        s->listed[number] = true;
        if (b->hash == load_le64(m->blocks.data + at + 1) && b->sequence < m->sequence)
            b->sequence = m->sequence;
    }
    for (uint32_t number = 0; number < SHARD_BLOCKS; number++) {
        if (!s->listed[number])
            clear_block(&s->report.blocks[number]);
        set_wanted(s, number, s->listed[number] && s->report.blocks[number].sequence < m->sequence);
    }
    for (const struct fetch *f = fetches; f < fetches + FETCHES; f++)
        if (f->source == s)
            set_wanted(s, f->number, false);
    admin_shard_report_continue(g);
}

static struct fetch *find_fetch(const struct node_id *sender, uint64_t sequence)
{
    for (struct fetch *f = fetches; f < fetches + FETCHES; f++)
        if (f->source != NULL && f->block.sequence == sequence &&
            node_id_equal(&f->source->id, sender))
            return f;
    return NULL;
}

/* A block replaces the former one only as a whole, because an older poll may still need that. */
static void finish_if_complete(struct gossipd *g, struct fetch *f)
{
    struct shard_block *kept = &f->source->report.blocks[f->number];

    if (f->missing != 0)
        return;
    if (f->block.sequence > kept->sequence) {
        clear_block(kept);
        *kept = f->block;
        f->block.replicas = NULL;
    }
    end_fetch(f);
    admin_shard_report_continue(g);
}

static void take_block(struct gossipd *g, const struct node_id *sender,
                       const struct gossip_BLOCK *m)
{
    struct fetch *f = find_fetch(sender, m->sequence);

    if (f == NULL || f->block.replicas != NULL)
        return;
    if (m->held != 0) {
        f->block.replicas = calloc(count_bits(m->held), sizeof *f->block.replicas);
        if (f->block.replicas == NULL)
            return;
    }
    f->block.hash = m->hash;
    f->block.held = f->missing = m->held;
    finish_if_complete(g, f);
}

/* A REPLICA that overtakes its BLOCK is dropped. The fetch then times out. */
static void take_replica(struct gossipd *g, const struct node_id *sender,
                         const struct gossip_REPLICA *m)
{
    struct fetch *f = find_fetch(sender, m->sequence);
    uint32_t bit = m->shard % BLOCK_SHARDS;

    if (f == NULL || m->group >= LIMIT_DATABASES ||
        block_of(group_of_shard(m->group, m->shard)) != f->number || !(f->missing >> bit & 1) ||
        !admin_replica_decode(m, replica_at(&f->block, bit)))
        return;
    f->missing &= ~(1u << bit);
    finish_if_complete(g, f);
}

bool admin_shard_report_receive(struct gossipd *g, const struct node_id *sender, bool stream,
                                const struct gossip *m)
{
    if (m->kind == GOSSIP_BLOCKS)
        take_index(g, sender, stream, &m->u.BLOCKS);
    else if (m->kind == GOSSIP_BLOCK_REQUEST)
        send_block(g, sender, stream, &m->u.BLOCK_REQUEST);
    else if (m->kind == GOSSIP_BLOCK)
        take_block(g, sender, &m->u.BLOCK);
    else if (m->kind == GOSSIP_REPLICA && m->u.REPLICA.shard != 0)
        take_replica(g, sender, &m->u.REPLICA);
    else
        return false;
    return true;
}

const struct admin_shard_report *admin_shard_report_of(uint16_t member, const struct node_id *id,
                                                       uint64_t sequence)
{
    const struct source *s = sources[member];

    if (s == NULL || s->sequence < sequence || !node_id_equal(&s->id, id))
        return NULL;
    for (uint32_t number = 0; number < SHARD_BLOCKS; number++)
        if (s->listed[number] && s->report.blocks[number].sequence < sequence)
            return NULL;
    return &s->report;
}
