/* Takes requests out of the forwarders when their keys belong elsewhere or are locked, so that shard_route.c sends them again. */
#include "core/linearizable/shard/shard_impl.h"

/* Give the unanswered requests from before the first split pipelines, so that they can be routed again. */
static void adopt(struct group_set *s, struct group_forwarder *f)
{
    for (uint64_t number = f->floor; number < f->end; number++) {
        struct group_pending *p = group_forwarder_pending(f, number);
        bool blocks = group_forwarder_item(f, number).tag & GROUP_BLOCKS;
        uint32_t previous = p->behind != 0 && !group_forwarder_is_answered(f, number - p->behind)
                                ? group_forwarder_pending(f, number - p->behind)->pipeline_id
                                : 0;

        if (p->answered || p->pipeline_id != 0 || p->token == GROUP_NO_TOKEN ||
            (blocks && previous == 0))
            continue;
        uint64_t name = shard_route_adopt(s, group_database(f->group), previous, !blocks);

        if (blocks)
            group_blocked_client_set_pipeline(f, p->token, name);
        else
            p->pipeline_id = (uint32_t)name;
    }
}

/* In this attempt the leader executes none of the connection's later requests, and its later writes have not run in an earlier
 * attempt either. So they can be taken back. What stays in the session is garbage. */
static void take_back_pipeline(struct group_set *s, struct group_forwarder *f, uint64_t first,
                               int status, uint64_t age_ms)
{
    uint32_t pipeline_id = group_forwarder_pending(f, first)->pipeline_id;

    ASSERT(!f->is_control && pipeline_id != 0);
    for (uint64_t number = first, end = f->end;
         number < end && shard_route_has_sent(s, pipeline_id); number++) {
        struct group_pending *p = group_forwarder_pending(f, number);

        if (p->pipeline_id != pipeline_id || p->answered ||
            (number > first && GROUP_BUG(SHARD_REROUTE_OVERTAKEN)))
            continue;
        const struct shard_returned returned = {.shard = group_shard(f->group),
                                                .token = p->token,
                                                .request = group_forwarder_item(f, number),
                                                .age_ms = p->age_ms != 0 ? p->age_ms : age_ms,
                                                .status = number == first ? status : 0};
        bool taken = shard_route_take_back(s, pipeline_id, &returned);

        group_forwarder_withdraw(f, number);
        if (!taken)
            s->host.reply(s->host.context, p->token, -ERR_NOMEM, slice_of(NULL, 0));
    }
}

/* After a split, each connection would otherwise need an attempt of its own. If no earlier attempt has sent a request of the
 * session, none has been executed. */
static void take_back(struct group_set *s, struct group_forwarder *f)
{
    bool takes_all =
        shard_route_is_outdated(s, group_forwarder_pending(f, f->floor)->pipeline_id) &&
        (f->repeated <= f->floor || GROUP_BUG(SPLIT_TAKES_BACK_REPEATED));

    take_back_pipeline(s, f, f->floor, -ERR_REROUTE, 0);
    for (uint64_t number = f->floor + 1; takes_all && number < f->end; number++) {
        const struct group_pending *p = group_forwarder_pending(f, number);

        if (p->pipeline_id != 0 && !p->answered && shard_route_is_outdated(s, p->pipeline_id))
            take_back_pipeline(s, f, number, -ERR_REROUTE, 0);
    }
}

/* The next unanswered request of the same connection, or f->end. */
static uint64_t successor_of(const struct group_forwarder *f, uint64_t number)
{
    uint64_t next = number + 1;

    while (next < f->end && (group_forwarder_pending(f, next)->behind != next - number ||
                             group_forwarder_is_answered(f, next)))
        next++;
    return next;
}

/* The oldest request was deferred as GROUP_UNNAMED_CLIENT. It goes back at once, with a name for the leader's WAKE. */
static void take_back_unnamed(struct group_set *s, struct group_forwarder *f, uint64_t age_ms)
{
    uint64_t last = 0, end = f->end;
    uint32_t count = 0;

    for (uint64_t number = f->floor; number < end; number = successor_of(f, number), count++)
        last = number;
    uint32_t pipeline_id = shard_route_name(s, f->group, last, count);

    for (uint64_t number = f->floor; number < end; number = successor_of(f, number)) {
        struct group_pending *p = group_forwarder_pending(f, number);

        ASSERT(p->client == GROUP_UNNAMED_CLIENT && p->pipeline_id == 0 && !p->answered);
        p->pipeline_id = pipeline_id;
        if (pipeline_id == 0) {
            group_forwarder_withdraw(f, number);
            s->host.reply(s->host.context, p->token, -ERR_NOMEM, slice_of(NULL, 0));
        }
    }
    if (pipeline_id == 0)
        return;
    take_back_pipeline(s, f, f->floor, -ERR_LOCKED, age_ms);
    shard_route_on_unlocked(s, f->group, pipeline_id);
}

void shard_reroute_on_request_ending(struct group_set *s, struct group_forwarder *f,
                                     uint64_t number, int status, struct slice reply)
{
    ASSERT(!f->is_control && (status == 0 || number == f->floor));
    /* A long request cannot wait for a lock at the leader. A split takes those before there are shards. */
    if (status == -ERR_REROUTE && s->open_bits[group_database(f->group)] == 0) {
        adopt(s, f);
        group_blocked_client_move_all(s, f, shard_route_has_moved);
    }
    const struct group_pending *p = group_forwarder_pending(f, number);

    if (status == -ERR_LOCKED && p->pipeline_id == 0 && p->client != 0 && !p->answered) {
        take_back_unnamed(s, f, load_le64(reply.data));
        return;
    }
    if (p->pipeline_id == 0 || p->answered)
        return;
    if ((status == -ERR_UNKNOWN || status == -ERR_UNAVAILABLE) && f->timed_out &&
        p->deadline_ms <= s->now_ms)
        shard_route_on_timeout(s, f->group, p->pipeline_id);
    if (status == -ERR_REROUTE)
        take_back(s, f);
    else if (status == -ERR_LOCKED)
        take_back_pipeline(s, f, number, status, load_le64(reply.data));
    else
        shard_route_on_reply(s, p->pipeline_id);
}

/* A new shard is tracked like the old ones, but reports no change from before its first heartbeat. Its answers so far may be
 * from an attempt that another has superseded, and must not enter a session. */
static void follow_new_shard(struct group_set *s, struct group_id group)
{
    enum group_track mode = s->forwarders[group_of(group_database(group)).number].tracking.mode;

    s->controls[group.number].seen = (struct group_position){0};
    if (mode == GROUP_TRACK_OFF)
        return;
    group_set_track(s, group, mode);
    s->forwarders[group.number].tracking.interrupted = true;
}

static void follow_split(struct group_set *s, uint32_t database, uint32_t old_shards)
{
    if (old_shards == 1)
        adopt(s, &s->forwarders[group_of(database).number]);
    for (uint32_t shard = 0; shard < old_shards; shard++)
        group_blocked_client_move_all(s, &s->forwarders[group_of_shard(database, shard).number],
                                      shard_route_has_moved);
    for (uint32_t shard = old_shards; shard >> s->open_bits[database] == 0; shard++)
        follow_new_shard(s, group_of_shard(database, shard));
    shard_wait_move_all(s, database);
    shard_inquiry_wake(s);
}

static void follow_failover(struct group_set *s, uint32_t database, uint32_t old_shards)
{
    for (uint32_t shard = 1u << s->open_bits[database]; shard < old_shards; shard++) {
        struct group_id group = group_of_shard(database, shard);

        group_blocked_client_move_all(s, &s->forwarders[group.number], shard_route_has_moved);
        if (s->forwarders[group.number].tracking.mode != GROUP_TRACK_OFF)
            group_set_track(s, group, GROUP_TRACK_OFF);
    }
    shard_wait_move_all(s, database);
}

void shard_reroute_on_map_changed(struct group_set *s, uint32_t database, uint8_t old_bits)
{
    if (s->open_bits[database] > old_bits)
        follow_split(s, database, 1u << old_bits);
    else
        follow_failover(s, database, 1u << old_bits);
}
