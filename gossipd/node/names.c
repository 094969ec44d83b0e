/* Names members and their states, for logs and for administrators. See gossipd.h. */
#include "gossipd/node/gossipd.h"

#include <stdio.h>

const char *admin_state_label(uint8_t state)
{
    return state == MEMBER_FAULTY ? "down" : ring_state_name(state);
}

const char *admin_name(struct gossipd *g, const struct node_id *id, char *out, size_t size)
{
    const struct member_row *row = member_find(&g->members, id);
    char hex[2 * NODE_ID_BYTES + 1];

    node_id_format(id, hex);
    snprintf(out, size, "%s", row != NULL ? row->m.name : hex);
    return out;
}

const char *admin_member_label(const struct member *m)
{
    if (!m->unfinished)
        return admin_state_label(m->state);
    return m->lingers ? "left, handing off data" : "left, down with data to hand off";
}
