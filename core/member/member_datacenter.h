/* Membership across data centres. Pure. Part of core/member/member.h.
 *
 * SWIM knows the nodes of all data centres. Each data centre has its own ring, which only its own nodes change. All nodes
 * keep a copy of the other rings, and of the list of data centres (core/member/datacenter_list.h).
 *
 * A ring bears the name and the ID of its data centre. A ring without them takes them once all its members announce the same
 * name. The seed nodes of each data centre bootstrap its ring. If all seeds are new and have the same seed list, their data
 * centres are active at once. Any later one waits for a commit.
 *
 * A data centre raises its own state when all its members have announced that they are done with the present one. A node
 * ignores the list of a data centre that is gone, so two sides that force-remove each other cannot stop each other. */
#ifndef CLOCKWISE_CORE_MEMBER_DATACENTER_H
#define CLOCKWISE_CORE_MEMBER_DATACENTER_H

#include "core/member/member_change.h"

/* Is this node in another data centre than this one? */
bool member_is_remote(const struct membership *m, const struct member_row *row);

/* Is it in the ring of this data centre or of another that is not gone, and has not left that? */
bool member_in_any_ring(const struct membership *m, const struct node_id *id);

/* The ring of another data centre, or NULL if it is not known. */
const struct member_ring *member_datacenter_ring(const struct membership *m, uint64_t id);

/* Of this node's data centre. */
enum datacenter_state member_datacenter_state(const struct membership *m);

/* Say whether this node has done its part in that state, and how old its oldest unshipped write is. Raises the state if all
 * members are done. Call it regularly. */
void member_datacenter_step(struct membership *m, bool done, uint32_t unshipped_ms,
                            uint64_t now_us);

/* What this node says about itself with every probe. */
struct gossip member_digest(const struct membership *m);

/* As in struct member_told. */
uint64_t member_seeds_digest(const struct membership *m);

/* Has another data centre confirmed this node's list? */
bool member_datacenter_is_confirmed(const struct membership *m);

/* Place a database, and tell the other nodes. The indices of data centres are those of member_view().
 *   -ERR_INVAL  the home or a replica's data centre is not active */
int member_datacenter_place(struct membership *m, uint32_t db, struct ring_placement placement);

/* ---- joining, leaving and removal ---- */

enum datacenter_refusal {
    DATACENTER_ALLOWED = 0,
    DATACENTER_NOT_ALONE,   /* other changes are staged with it */
    DATACENTER_UNKNOWN,     /* there is no such data centre, or none of its nodes answers */
    DATACENTER_UNNAMED,     /* this data centre has no name */
    DATACENTER_OUTSIDE,     /* this data centre is not part of the cluster */
    DATACENTER_LISTED,      /* it is part of the cluster already */
    DATACENTER_NAME_TAKEN,  /* another one with its name is */
    DATACENTER_GONE,        /* it has left or was removed */
    DATACENTER_TOO_MANY,    /* data centres, or nodes in all */
    DATACENTER_NOT_ACTIVE,  /* it cannot leave in its state */
    DATACENTER_LAST,        /* no other one has all the data */
    DATACENTER_OWN,         /* it cannot force-remove itself */
    DATACENTER_UNREACHABLE, /* `other` remains, and none of its nodes answers */
};

struct datacenter_plan {
    uint64_t id;
    enum datacenter_refusal refusal;
    struct datacenter_entry entry; /* as the commit would make it */
    char other[LIMIT_NAME];
    uint16_t nodes, nodes_up;
    uint32_t rehomed;  /* a bit for each database whose home it is */
    uint32_t standbys; /* a join: a bit for each database of which it gets a non-voting replica */
};

static inline bool ring_change_is_of_datacenter(const struct ring_change *c)
{
    return c->kind >= RING_JOIN_DATACENTER;
}

/* The change of this kind for the data centre of that name. -ERR_NOTFOUND if there is none, or if none of its nodes has been
 * heard: then those that are known are asked. */
int member_datacenter_change(struct membership *m, enum ring_change_kind kind, const char *name,
                             struct ring_change *out);

/* The name of the data centre that a change is about, or NULL. */
const char *member_datacenter_name(const struct membership *m, const struct ring_change *c);

/* Does the list have a change of a data centre? Then these functions plan and commit it, and not those of member_change.h. */
bool member_datacenter_is_changed_by(const struct ring_change *list, uint32_t count);

void member_datacenter_plan(const struct membership *m, const struct ring_change *list,
                            uint32_t count, struct datacenter_plan *out);

/* Commit the staged change, and unstage it. -ERR_DENIED with the plan's refusal; -ERR_STALE if its ID is another. */
int member_datacenter_commit(struct membership *m, uint64_t plan, struct datacenter_plan *out);

#endif
