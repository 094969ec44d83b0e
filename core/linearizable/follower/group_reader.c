/* The connections' side of reads from replicas. See group_reader.h. */
#include "core/linearizable/follower/group_reader.h"

#include "base/hashmap.h"
#include "core/linearizable/follower/group_read.h"
#include "core/linearizable/shard/shard_impl.h"

#include <stdlib.h>

#define OTHER_CLUSTER  "BADTOKEN the token is from another cluster"
#define OTHER_DATABASE "BADTOKEN the token is from another database: select that one first"
#define MORE_SHARDS                                                                                \
    "TRYAGAIN the token names more shards than this node knows of: send the command again"
#define FROM_FUTURE                                                                                \
    "-BADTOKEN the token is from the future: this database has not committed that much\r\n"
#define LOST_ERA                                                                                   \
    "-BADTOKEN the token is from before a forced recovery, which may have lost its writes: get a " \
    "new token on a new connection\r\n"

/* A lane whose session to the leader is full tries again after this time. */
#define BUSY_MS 2

#define NO_REPLICA UINT32_MAX

/* A lane has one connection's unanswered reads of one shard, or checks one shard's position in a token. It has at most one
 * READ in flight. So its reads run in order, and each on rows at least as new as those of the one before.
 *
 *   DUE ◄──► AT_REPLICA          a declined READ goes to the next replica
 *    │           │
 *    └──► FOR_LEADER ──► AT_LEADER (only a check; reads become ordinary requests, and the lane ends) */
enum lane_state { LANE_DUE, LANE_AT_REPLICA, LANE_FOR_LEADER, LANE_AT_LEADER };

struct lane {
    struct hashmap_node node;     /* its hash is the serial of the last READ */
    struct lane *next, *previous; /* among those of its state */
    enum lane_state state;
    struct group_reader *reader;
    struct group_id group;
    bool checks;
    struct group_position checked;
    struct buf requests, tokens; /* items; a uint64_t for each */
    uint32_t sent;               /* requests in the READ */
    uint32_t replica;            /* that has it, as an index of `wanted` */
    uint32_t declined;           /* READs in a row */
    struct group_peer peer;
    uint64_t deadline_ms; /* of its state */
};

struct reader_shard {
    struct group_position seen;
    struct lane *lane; /* of reads */
};

struct group_reader {
    struct group_set *set;
    uint64_t since_ms;
    uint64_t founding; /* of the positions */
    struct {
        uint32_t count;
        struct reader_shard *shards;
    } databases[LIMIT_DATABASES];
    bool forgot; /* a position, for lack of memory. It then only uses the leader */
    bool closed;

    uint32_t lanes;
    uint8_t database, bits;       /* of those */
    struct group_pipeline passed; /* its reads that have become ordinary requests */

    /* The outcome of group_reader_after() so far. */
    uint32_t checks;
    uint64_t check_token;
    const char *check_error;
    bool check_failed;
};

struct group_readers {
    struct hashmap lanes;
    struct lane_list {
        struct lane *first, *last;
    } in[LANE_AT_LEADER + 1];
    uint64_t serial;
    uint32_t pending;
    size_t bytes;
    uint64_t avoided_until_ms[GROUP_NUMBERS][LIMIT_RAFT_MEMBERS]; /* by index of `wanted` */
};

/* Readers and their positions. */

struct group_reader *group_reader_open(struct group_set *s, uint64_t since_ms)
{
    ASSERT(s->view != NULL);
    if (s->followers->readers == NULL &&
        (s->followers->readers = calloc(1, sizeof *s->followers->readers)) != NULL)
        s->followers->readers->serial = s->host.random_bits(s->host.context) & GROUP_PING_REST / 2;
    struct group_reader *reader = s->followers->readers != NULL ? calloc(1, sizeof *reader) : NULL;

    if (reader != NULL)
        *reader = (struct group_reader){.set = s, .since_ms = since_ms, .founding = s->founding};
    return reader;
}

static void free_if_done(struct group_reader *reader)
{
    if (!reader->closed || reader->lanes > 0)
        return;
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        free(reader->databases[database].shards);
    free(reader);
}

void group_reader_close(struct group_reader *reader)
{
    if (reader == NULL)
        return;
    ASSERT(!reader->closed);
    reader->closed = true;
    free_if_done(reader);
}

/* A node that joins another cluster gets other groups. */
static void follow_founding(struct group_reader *reader)
{
    if (reader->founding == reader->set->founding)
        return;
    reader->founding = reader->set->founding;
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        for (uint32_t shard = 0; shard < reader->databases[database].count; shard++)
            reader->databases[database].shards[shard].seen = (struct group_position){0};
}

/* NULL without memory, which cannot happen once the group has had a lane. */
static struct reader_shard *reader_shard_of(struct group_reader *reader, struct group_id group)
{
    uint32_t database = group_database(group), old = reader->databases[database].count;
    uint32_t count = 1u << reader->set->known_bits[database];

    ASSERT(group_is_known(reader->set, group));
    follow_founding(reader);
    if (group_shard(group) >= old) {
        struct reader_shard *shards =
            realloc(reader->databases[database].shards, count * sizeof *shards);

        if (shards == NULL)
            return NULL;
        memset(shards + old, 0, (count - old) * sizeof *shards);
        reader->databases[database].shards = shards;
        reader->databases[database].count = count;
    }
    return &reader->databases[database].shards[group_shard(group)];
}

/* An answer from before the connection's time may be of a lost era, and would spoil its tokens. */
static void observe_forwarder(struct group_reader *reader, const struct group_forwarder *f)
{
    if (f->seen_ms < reader->since_ms)
        return;
    struct reader_shard *state = reader_shard_of(reader, f->group);

    reader->forgot |= state == NULL;
    if (state != NULL)
        group_position_raise(&state->seen, f->seen);
}

static void observe_group(struct group_reader *reader, struct group_id group)
{
    observe_forwarder(reader, &reader->set->forwarders[group.number]);
    if (!GROUP_BUG(FOLLOWER_MISSES_TRANSACTION))
        observe_forwarder(reader, &reader->set->controls[group.number]);
}

void group_reader_observe(struct group_reader *reader, struct group_id group, bool all_shards)
{
    uint32_t database = group_database(group);

    if (!all_shards)
        observe_group(reader, group);
    for (uint32_t shard = 0; all_shards && shard < 1u << reader->set->open_bits[database]; shard++)
        observe_group(reader, group_of_shard(database, shard));
}

int group_reader_token(struct group_reader *reader, uint32_t database, struct group_token *out)
{
    out->founding = reader->set->founding;
    out->database = (uint8_t)database;
    out->bits = reader->set->open_bits[database];
    for (uint32_t shard = 0; shard < 1u << out->bits; shard++) {
        const struct reader_shard *state = reader_shard_of(reader, group_of_shard(database, shard));

        if (state == NULL || reader->forgot)
            return -ERR_NOMEM;
        out->seen[shard] = state->seen;
    }
    return 0;
}

const char *group_reader_refusal(const struct group_reader *reader, uint32_t database,
                                 const struct group_token *seen)
{
    if (seen->founding != reader->set->founding)
        return OTHER_CLUSTER;
    if (seen->database != database)
        return OTHER_DATABASE;
    return seen->bits > reader->set->open_bits[database] ? MORE_SHARDS : NULL;
}

/* The choice of a replica. */

static uint32_t count_wanted(const struct group_replica *r)
{
    return r->wanted_count + r->wanted_learners;
}

/* This node's replica, or else another one of this data centre. Nodes prefer different ones. */
static uint32_t choose_replica(const struct group_set *s, struct group_id group, uint16_t *member)
{
    const struct group_replica *r = &s->replicas[group.number];
    const uint64_t *avoided_until_ms = s->followers->readers->avoided_until_ms[group.number];
    const struct ring_view *view = s->view;
    uint32_t count = count_wanted(r), chosen = NO_REPLICA;

    ASSERT(count <= LIMIT_RAFT_MEMBERS);
    for (uint32_t i = 0; r->wanted_here && i < count; i++)
        if (node_id_equal(&r->wanted[i], &view->members[view->self].id))
            chosen = i;
    *member = view->self;
    if (chosen != NO_REPLICA && s->now_ms >= avoided_until_ms[chosen])
        return chosen;
    for (uint32_t turn = 0; turn < count; turn++) {
        uint32_t i = (view->self + turn) % count;

        if (s->now_ms >= avoided_until_ms[i] &&
            (*member = ring_find(view, &r->wanted[i])) != RING_NO_OWNER &&
            view->members[*member].state != MEMBER_FAULTY && !ring_avoids(view, *member) &&
            group_link_present(s, *member))
            return i;
    }
    return NO_REPLICA;
}

static bool may_request(const struct group_reader *reader)
{
    return reader->set->founding != 0 && !reader->forgot;
}

bool group_reader_has_replica(const struct group_reader *reader, struct group_id group)
{
    return may_request(reader) && choose_replica(reader->set, group, &(uint16_t){0}) != NO_REPLICA;
}

void group_reader_note_passed(const struct group_reader *reader, struct group_id group)
{
    reader->set->host.event(reader->set->host.context, group, GROUP_EVENT_READ_PASSED);
}

/* Lanes. */

static void unlink_lane(struct group_readers *all, struct lane *lane)
{
    struct lane_list *list = &all->in[lane->state];

    *(lane->previous != NULL ? &lane->previous->next : &list->first) = lane->next;
    *(lane->next != NULL ? &lane->next->previous : &list->last) = lane->previous;
}

static void link_lane(struct group_set *s, struct lane *lane, enum lane_state state)
{
    struct lane_list *list = &s->followers->readers->in[state];

    lane->state = state;
    lane->deadline_ms =
        s->now_ms + (state == LANE_AT_REPLICA ? 2 * group_read_wait_ms(s) : s->options.timeout_ms);
    lane->next = NULL;
    lane->previous = list->last;
    *(list->last != NULL ? &list->last->next : &list->first) = lane;
    list->last = lane;
    if (state == LANE_DUE || state == LANE_FOR_LEADER)
        s->due_ms = 0;
}

static void enter(struct group_set *s, struct lane *lane, enum lane_state state)
{
    ASSERT(lane->state <= LANE_AT_REPLICA ? state != lane->state && state != LANE_AT_LEADER
                                          : state == LANE_AT_LEADER && lane->checks);
    unlink_lane(s->followers->readers, lane);
    link_lane(s, lane, state);
}

static struct lane *new_lane(struct group_reader *reader, struct group_id group)
{
    struct group_readers *all = reader->set->followers->readers;
    struct lane *lane = malloc(sizeof *lane);

    if (lane == NULL)
        return NULL;
    *lane = (struct lane){.reader = reader, .group = group};
    reader->lanes++;
    reader->database = (uint8_t)group_database(group);
    reader->bits = reader->set->open_bits[reader->database];
    all->bytes += sizeof *lane;
    hashmap_add(&all->lanes, &lane->node, ++all->serial);
    link_lane(reader->set, lane, LANE_DUE);
    return lane;
}

static void free_lane(struct group_readers *all, struct lane *lane)
{
    struct group_reader *reader = lane->reader;

    ASSERT(reader->lanes > 0 && all->bytes >= sizeof *lane + buf_len(&lane->requests));
    if (!lane->checks)
        reader->databases[group_database(lane->group)].shards[group_shard(lane->group)].lane = NULL;
    unlink_lane(all, lane);
    hashmap_remove(&all->lanes, &lane->node);
    all->bytes -= sizeof *lane + buf_len(&lane->requests);
    buf_free(&lane->requests);
    buf_free(&lane->tokens);
    free(lane);
    reader->lanes--;
    free_if_done(reader);
}

static uint64_t first_token(const struct lane *lane)
{
    ASSERT(buf_len(&lane->tokens) >= sizeof(uint64_t));
    return load_le64(buf_head(&lane->tokens));
}

static void drop_first(struct group_readers *all, struct lane *lane)
{
    struct slice rest = group_bytes(&lane->requests);

    ASSERT(group_msg_take_item(&rest, &(struct group_item){0}) && all->pending > 0);
    all->bytes -= buf_len(&lane->requests) - rest.len;
    all->pending--;
    buf_consume(&lane->requests, buf_len(&lane->requests) - rest.len);
    buf_consume(&lane->tokens, sizeof(uint64_t));
}

/* The host may add reads to the lane meanwhile. */
static void answer_first(struct group_set *s, struct lane *lane, int status, struct slice reply)
{
    uint64_t token = first_token(lane);

    drop_first(s->followers->readers, lane);
    s->host.reply(s->host.context, token, status, reply);
}

int group_reader_read(struct group_reader *reader, struct group_id group, uint64_t token,
                      struct slice request)
{
    struct group_set *s = reader->set;
    struct group_readers *all = s->followers->readers;
    uint32_t database = group_database(group);

    ASSERT(!reader->closed && reader->checks == 0);
    ASSERT(request.len > 0 && request.len <= LIMIT_GROUP_READ);
    /* A read that was passed on can see more than any replica has. */
    if ((!shard_route_is_idle(s, &reader->passed) && !GROUP_BUG(FOLLOWER_PASSES_LEADER_READ)) ||
        (reader->lanes > 0 &&
         (reader->database != database || reader->bits != s->open_bits[database])))
        return -ERR_AGAIN;
    if (all->bytes >= LIMIT_GROUP_WINDOW)
        return -ERR_BUSY;
    struct reader_shard *state = reader_shard_of(reader, group);

    if (state == NULL || (state->lane == NULL && !(state->lane = new_lane(reader, group))))
        return -ERR_NOMEM;
    struct lane *lane = state->lane;
    size_t before = buf_len(&lane->requests);
    uint8_t *slot = buf_reserve(&lane->tokens, sizeof token);
    uint8_t *to = slot != NULL ? group_msg_add_item(&lane->requests, 0, request.len) : NULL;

    if (to == NULL) /* the next turn frees a lane that is empty */
        return -ERR_NOMEM;
    memcpy(to, request.data, request.len);
    store_le64(slot, token);
    buf_filled(&lane->tokens, sizeof token);
    all->bytes += buf_len(&lane->requests) - before;
    all->pending++;
    return 0;
}

/* Checks of tokens. */

static bool add_check(struct group_reader *reader, const struct group_token *seen, uint32_t shard)
{
    struct group_id group = group_of_shard(seen->database, shard);
    struct lane *lane = reader_shard_of(reader, group) != NULL ? new_lane(reader, group) : NULL;

    if (lane == NULL)
        return false;
    lane->checks = true;
    lane->checked = seen->seen[shard];
    reader->checks++;
    return true;
}

int group_reader_after(struct group_reader *reader, const struct group_token *seen, uint64_t token)
{
    ASSERT(!reader->closed && reader->checks == 0);
    ASSERT(group_reader_refusal(reader, seen->database, seen) == NULL);
    if (reader->set->followers->readers->bytes >= LIMIT_GROUP_WINDOW)
        return -ERR_BUSY;
    /* Shard 0 always has a check, so that even an empty token gets its outcome in a turn. */
    if (!add_check(reader, seen, 0))
        return -ERR_NOMEM;
    reader->set->followers->readers->pending++;
    reader->check_token = token;
    reader->check_error = NULL;
    reader->check_failed = false;
    for (uint32_t shard = 1; shard < 1u << seen->bits; shard++)
        if (seen->seen[shard].era != 0 && !add_check(reader, seen, shard))
            reader->check_failed = true;
    return 0;
}

/* `known` is a position of the group that is no older than the bound, or than the check if it is below the token's. It is
 * NULL if neither a replica nor the leader has answered. */
static void end_check(struct group_set *s, struct lane *lane, const struct group_position *known)
{
    struct group_reader *reader = lane->reader;

    ASSERT(lane->checks && reader->checks > 0);
    if (known == NULL)
        reader->check_failed = true;
    else if (lane->checked.era < known->era && !GROUP_BUG(FOLLOWER_ACCEPTS_LOST_ERA))
        reader->check_error = LOST_ERA;
    else if (group_position_is_before(*known, lane->checked))
        reader->check_error = FROM_FUTURE;
    else
        group_position_raise(&reader_shard_of(reader, lane->group)->seen, lane->checked);
    uint64_t token = reader->check_token;
    const char *reply = reader->check_error != NULL ? reader->check_error
                        : reader->check_failed      ? NULL
                                                    : "+OK\r\n";
    bool last = --reader->checks == 0;

    free_lane(s->followers->readers, lane);
    if (!last)
        return;
    s->followers->readers->pending--;
    s->host.reply(s->host.context, token, reply != NULL ? GROUP_FROM_REPLICA : -ERR_UNAVAILABLE,
                  reply != NULL ? slice_str(reply) : slice_of(NULL, 0));
}

void group_readers_on_ping(struct group_set *s, uint64_t serial, const struct group_confirmation *c)
{
    struct lane *lane = hashmap_find(&s->followers->readers->lanes, serial);

    ASSERT(lane != NULL && lane->state == LANE_AT_LEADER);
    end_check(s, lane, c != NULL ? &c->commit : NULL);
}

/* LANE_DUE. */

static struct slice next_requests(struct lane *lane)
{
    struct slice all = group_bytes(&lane->requests), rest = all;

    for (lane->sent = 0; all.len - rest.len < LIMIT_GROUP_READ / 16 &&
                         group_msg_take_item(&rest, &(struct group_item){0});)
        lane->sent++;
    return slice_of(all.data, all.len - rest.len);
}

static void send_to_replica(struct group_set *s, struct lane *lane)
{
    struct group_readers *all = s->followers->readers;
    uint16_t member;

    if (!may_request(lane->reader) ||
        lane->declined >= count_wanted(&s->replicas[lane->group.number]) ||
        (lane->replica = choose_replica(s, lane->group, &member)) == NO_REPLICA) {
        enter(s, lane, LANE_FOR_LEADER);
        return;
    }
    struct group_position floor =
        lane->checks ? lane->checked : reader_shard_of(lane->reader, lane->group)->seen;

    hashmap_remove(&all->lanes, &lane->node);
    hashmap_add(&all->lanes, &lane->node, ++all->serial);
    lane->peer = group_link_owner(s, member, lane->group);
    enter(s, lane, LANE_AT_REPLICA);
    group_link_send(
        s, lane->peer, lane->group,
        &(struct group_msg){GROUP_MSG_READ, .u.READ = {.serial = all->serial,
                                                       .era = floor.era,
                                                       .index = floor.index,
                                                       .bits = lane->reader->bits,
                                                       .requests = next_requests(lane)}});
}

static void start(struct group_set *s, struct lane *lane)
{
    if (lane->checks && lane->checked.era == 0)
        end_check(s, lane, &(struct group_position){0});
    else if (!lane->checks && buf_len(&lane->tokens) == 0)
        free_lane(s->followers->readers, lane);
    else
        send_to_replica(s, lane);
}

/* LANE_AT_REPLICA. */

static void try_next_replica(struct group_set *s, struct lane *lane, uint64_t avoid_ms)
{
    ASSERT(lane->state == LANE_AT_REPLICA && lane->replica < LIMIT_RAFT_MEMBERS);
    s->followers->readers->avoided_until_ms[lane->group.number][lane->replica] =
        s->now_ms + avoid_ms;
    lane->declined++;
    enter(s, lane, LANE_DUE);
}

static bool is_valid(const struct lane *lane, const struct group_msg_READ_ANSWER *m)
{
    struct slice rest = m->replies;
    struct group_item reply;
    uint32_t count = 0;

    for (; group_msg_take_item(&rest, &reply); count++)
        if (reply.bytes.len == 0)
            return false;
    return rest.len == 0 && count <= lane->sent && m->outcome < GROUP_READ_OUTCOMES &&
           (m->outcome != GROUP_READ_SERVED || (m->era != 0 && (lane->checks || count > 0)));
}

int group_readers_on_answer(struct group_set *s, const struct group_msg_READ_ANSWER *m)
{
    struct lane *lane = s->followers->readers != NULL
                            ? hashmap_find(&s->followers->readers->lanes, m->serial)
                            : NULL;
    struct group_position at = {m->era, m->index};
    struct slice rest = m->replies;
    struct group_item reply;

    if (lane == NULL || lane->state != LANE_AT_REPLICA || lane->group.number != m->group)
        return 0;
    if (!is_valid(lane, m))
        return -ERR_FORMAT;
    if (m->era != 0 && !group_failover_admits(s, lane->group, m->era)) {
        try_next_replica(s, lane, s->options.election_ms);
        return 0;
    }
    if (lane->checks && m->outcome == GROUP_READ_SERVED) {
        end_check(s, lane, &at);
        return 0;
    }
    if (rest.len > 0 && !GROUP_BUG(FOLLOWER_NOT_MONOTONIC))
        group_position_raise(&reader_shard_of(lane->reader, lane->group)->seen, at);
    for (; group_msg_take_item(&rest, &reply); lane->declined = 0) {
        s->host.event(s->host.context, lane->group, GROUP_EVENT_REPLICA_READ);
        answer_first(s, lane, GROUP_FROM_REPLICA, reply.bytes);
    }
    for (uint32_t i = 0; m->outcome == GROUP_READ_OFF && i < LIMIT_RAFT_MEMBERS; i++)
        s->followers->readers->avoided_until_ms[m->group][i] = s->now_ms + s->options.election_ms;
    if (!lane->checks && buf_len(&lane->tokens) == 0)
        free_lane(s->followers->readers, lane);
    else if (m->outcome == GROUP_READ_UNFIT)
        try_next_replica(s, lane, s->options.election_ms);
    else
        enter(s, lane, m->outcome == GROUP_READ_SERVED ? LANE_DUE : LANE_FOR_LEADER);
    return 0;
}

void group_readers_link_down(struct group_set *s, struct group_peer peer)
{
    for (struct lane *lane = s->followers->readers->in[LANE_AT_REPLICA].first, *next; lane != NULL;
         lane = next) {
        next = lane->next;
        if (group_peer_equal(lane->peer, peer))
            try_next_replica(s, lane, group_pause_ms(s));
    }
}

/* LANE_FOR_LEADER. */

static void pass_check(struct group_set *s, struct lane *lane)
{
    bool cut_off = group_set_is_cut_off(s, lane->group);

    if (!cut_off && shard_follower_ping(s, lane->group, GROUP_PING_CHECK | lane->node.hash) == 0)
        enter(s, lane, LANE_AT_LEADER);
    else if (cut_off || s->now_ms >= lane->deadline_ms)
        end_check(s, lane, NULL);
}

/* After a split the lane's keys are in several shards. */
static int pass_first(struct group_set *s, struct lane *lane)
{
    struct group_reader *reader = lane->reader;
    struct slice rest = group_bytes(&lane->requests);
    struct group_item request;

    ASSERT(group_msg_take_item(&rest, &request));
    if (reader->bits == s->open_bits[reader->database])
        return group_set_route_to(s, lane->group, &reader->passed, first_token(lane), 0,
                                  request.bytes);
    return group_set_route(s, reader->database, &reader->passed, first_token(lane), 0,
                           request.bytes);
}

/* All of the lane's reads go, so that they share one round trip and keep their order. */
static void pass_reads(struct group_set *s, struct lane *lane)
{
    bool cut_off = group_set_is_cut_off(s, lane->group);

    while (buf_len(&lane->tokens) > 0) {
        if (!cut_off && pass_first(s, lane) == 0) {
            group_reader_note_passed(lane->reader, lane->group);
            drop_first(s->followers->readers, lane);
            lane->deadline_ms = s->now_ms + s->options.timeout_ms;
        } else if (cut_off || s->now_ms >= lane->deadline_ms) {
            answer_first(s, lane, -ERR_UNAVAILABLE, slice_of(NULL, 0));
        } else {
            return;
        }
    }
    free_lane(s->followers->readers, lane);
}

/* The set. */

uint64_t group_readers_turn(struct group_set *s)
{
    struct lane_list *in = s->followers->readers->in;

    while (in[LANE_AT_REPLICA].first != NULL && in[LANE_AT_REPLICA].first->deadline_ms <= s->now_ms)
        try_next_replica(s, in[LANE_AT_REPLICA].first, group_pause_ms(s));
    while (in[LANE_DUE].first != NULL)
        start(s, in[LANE_DUE].first);
    for (struct lane *lane = in[LANE_FOR_LEADER].first, *next; lane != NULL; lane = next) {
        next = lane->next;
        (lane->checks ? pass_check : pass_reads)(s, lane);
    }
    uint64_t due_ms = in[LANE_DUE].first != NULL          ? 0
                      : in[LANE_FOR_LEADER].first != NULL ? s->now_ms + BUSY_MS
                                                          : GROUP_NEVER;

    return in[LANE_AT_REPLICA].first != NULL
               ? group_min(due_ms, in[LANE_AT_REPLICA].first->deadline_ms)
               : due_ms;
}

uint32_t group_readers_pending(const struct group_set *s)
{
    return s->followers->readers->pending;
}

void group_readers_close(struct group_set *s)
{
    for (enum lane_state state = LANE_DUE; state <= LANE_AT_LEADER; state++)
        while (s->followers->readers->in[state].first != NULL)
            free_lane(s->followers->readers, s->followers->readers->in[state].first);
    ASSERT(s->followers->readers->bytes == 0);
    hashmap_free(&s->followers->readers->lanes);
    free(s->followers->readers);
    s->followers->readers = NULL;
}
