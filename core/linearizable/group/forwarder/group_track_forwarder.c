/* Client tracking in a forwarder. It passes the leader's reports to the host, and finds out when one may be missing.
 *
 * Reports are WOKEN messages, so the loss of one starts a new attempt. A leader forgets what a forwarder tracks when the
 * attempt ends. A heartbeat is a read that names the forwarder's mode. Its reply shows that the leader had a majority,
 * and that it has sent the reports of all earlier changes. */
#include "core/linearizable/group/forwarder/group_forwarder.h"

#include "base/varint.h"

static void invalidate_all(struct group_set *s, struct group_id group)
{
    ASSERT(s->forwarders[group.number].tracking.mode != GROUP_TRACK_OFF);
    s->host.track(s->host.context, group, DATA_FLUSHED, GROUP_MISSED_TOKEN, slice_of(NULL, 0));
}

static void send_heartbeat(struct group_set *s, struct group_id group)
{
    struct group_forwarder *f = &s->forwarders[group.number];
    struct group_tracking *t = &f->tracking;
    uint8_t mode = (uint8_t)t->mode;
    bool sent = group_forwarder_submit(s, f, &(struct group_pipeline){0}, GROUP_NO_TOKEN,
                                       GROUP_TRACKED, slice_of(&mode, 1), slice_of(NULL, 0)) == 0;

    t->heartbeat = sent ? f->end - 1 : 0;
    t->sent_ms = s->now_ms;
    t->due_ms = s->now_ms + s->options.election_ms;
    /* An earlier heartbeat has told the leader this mode, unless it is new. */
    t->interrupted |= !sent && !t->confirmed;
}

void group_set_track(struct group_set *s, struct group_id id, enum group_track mode)
{
    ASSERT(group_is_known(s, id) && s->host.track != NULL);
    struct group_forwarder *f = &s->forwarders[id.number];
    struct group_tracking *t = &f->tracking;

    if (mode == t->mode)
        return;
    if (t->mode == GROUP_TRACK_OFF)
        *t = (struct group_tracking){.first = f->end,
                                     .deadline_ms = s->now_ms + group_track_timeout_ms(s)};
    t->mode = mode;
    t->confirmed = false;
    if (mode != GROUP_TRACK_OFF || !s->stopping)
        send_heartbeat(s, id);
    group_forwarder_wake(s, f);
}

bool group_set_track_confirmed(const struct group_set *s, struct group_id id)
{
    return s->forwarders[id.number].tracking.confirmed;
}

void group_track_on_attempt(struct group_forwarder *f)
{
    if (f->tracking.first >= f->fresh || GROUP_BUG(TRACKING_SURVIVES_ATTEMPT))
        return;
    f->tracking.interrupted = true;
    f->tracking.due_ms = 0;
}

/* The host learns of an interruption only now, because the new leader did not report what changed before. */
void group_track_on_heartbeat(struct group_set *s, struct group_forwarder *f, bool answered)
{
    struct group_tracking *t = &f->tracking;
    bool interrupted = t->interrupted;

    if (f->floor - 1 != t->heartbeat)
        return;
    t->heartbeat = 0;
    if (!answered) {
        t->interrupted |= !t->confirmed;
        return;
    }
    t->confirmed = true;
    t->interrupted = false;
    t->deadline_ms = group_max(t->deadline_ms, t->sent_ms + group_track_timeout_ms(s));
    if (interrupted && t->mode != GROUP_TRACK_OFF)
        invalidate_all(s, f->group);
}

int group_track_on_report(struct group_set *s, struct group_id group, struct slice report)
{
    struct group_forwarder *f = &s->forwarders[group.number];
    struct group_item access;

    /* The heartbeat that ended the tracking has not reached the leader. */
    if (f->tracking.mode == GROUP_TRACK_OFF && f->tracking.heartbeat == 0)
        send_heartbeat(s, group);
    while (group_msg_take_item(&report, &access)) {
        const uint8_t *end = access.bytes.data + access.bytes.len;
        uint64_t number;
        const uint8_t *key = varint_load(access.bytes.data, end, &number);

        if (key == NULL || access.tag > DATA_FLUSHED || end - key > LIMIT_KEY)
            return -ERR_FORMAT;
        if (f->tracking.mode != GROUP_TRACK_OFF)
            s->host.track(s->host.context, group, (enum data_access)access.tag,
                          group_forwarder_token(f, number), slice_of(key, (size_t)(end - key)));
    }
    return report.len == 0 ? 0 : -ERR_FORMAT;
}

uint64_t group_track_turn(struct group_set *s, struct group_id group)
{
    struct group_tracking *t = &s->forwarders[group.number].tracking;

    ASSERT(t->mode != GROUP_TRACK_OFF);
    if (t->heartbeat == 0 && s->now_ms >= t->due_ms)
        send_heartbeat(s, group);
    if (s->now_ms >= t->deadline_ms) {
        t->deadline_ms = s->now_ms + group_track_timeout_ms(s);
        if (!GROUP_BUG(TRACKING_WITHOUT_LEADER))
            invalidate_all(s, group);
    }
    return t->heartbeat == 0 ? group_min(t->due_ms, t->deadline_ms) : t->deadline_ms;
}
