/* The handlers of the messages that every group needs. ../../dispatch/ decodes them, and handles the others. */
#include "core/linearizable/group/set/group_set_impl.h"

int group_receive_message(struct group_set *s, struct group_peer from, const struct group_msg *m)
{
    struct group_replica *r = &s->replicas[m->u.FIND.group];

    switch (m->kind) {
    case GROUP_MSG_PING:
    case GROUP_MSG_TIMED_PING:
        group_link_on_ping(s, from, m);
        return 0;
    case GROUP_MSG_TIMED_PONG:
        group_path_on_pong(s, from.member, &m->u.TIMED_PONG);
        group_link_on_pong(s, from.member, m->u.TIMED_PONG.group, m->u.TIMED_PONG.running);
        return 0;
    case GROUP_MSG_TIME:
        group_time_on_time(r, &m->u.TIME);
        return 0;
    case GROUP_MSG_BUSY:
        group_path_on_busy(s, from.member, m->u.BUSY.pause_ms);
        return 0;
    case GROUP_MSG_PROGRESS:
        group_forwarder_on_progress(s, &s->forwarders[r->group.number], &m->u.PROGRESS);
        group_forwarder_on_progress(s, &s->controls[r->group.number], &m->u.PROGRESS);
        return 0;
    case GROUP_MSG_UPLOAD:
        return group_upload_receive(r, &m->u.UPLOAD);
    case GROUP_MSG_UPLOADED:
        return group_forwarder_on_uploaded(s, &m->u.UPLOADED);
    case GROUP_MSG_RELOAD:
        group_replica_on_reload(r, &m->u.RELOAD);
        return 0;
    case GROUP_MSG_POWER_CUT:
        if (group_set_running(s, r->group.number) != NULL)
            group_power_cut_receive(r, from.member, &m->u.POWER_CUT);
        return 0;
    case GROUP_MSG_ERA_QUERY:
        group_era_check_on_query(s, group_set_running(s, m->u.ERA_QUERY.group), from,
                                 &m->u.ERA_QUERY);
        return 0;
    case GROUP_MSG_ERA_ANSWER:
        group_era_check_on_answer(r, from.member, &m->u.ERA_ANSWER);
        return 0;
    case GROUP_MSG_FIND:
        group_lead_on_find(r, from);
        return 0;
    case GROUP_MSG_LEADER:
        group_forwarder_on_leader(s, &s->forwarders[r->group.number], from, &m->u.LEADER);
        group_forwarder_on_leader(s, &s->controls[r->group.number], from, &m->u.LEADER);
        return 0;
    case GROUP_MSG_FORWARD:
        return group_lead_on_forward(r, from, &m->u.FORWARD);
    case GROUP_MSG_ANSWER:
        return group_forwarder_on_answer(s, &m->u.ANSWER);
    case GROUP_MSG_EARLY:
        return group_forwarder_on_early(s, &m->u.EARLY);
    case GROUP_MSG_PIECE:
        return group_forwarder_on_piece(s, &m->u.PIECE);
    case GROUP_MSG_WOKEN:
        return group_forwarder_on_woken(s, &m->u.WOKEN);
    case GROUP_MSG_REFUSED:
        group_forwarder_on_refused(s, &m->u.REFUSED);
        return 0;
    default:
        return -ERR_FORMAT;
    }
}
