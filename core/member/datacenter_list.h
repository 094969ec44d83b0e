/* The list of a cluster's data centres, with the placement of its linearizable databases. Pure.
 *
 * Any node may change its copy, and copies merge in any order. A data centre keeps its entry for good, so that one that
 * was removed cannot return. A cluster that has only ever had one data centre has no list. */
#ifndef CLOCKWISE_CORE_MEMBER_DATACENTER_LIST_H
#define CLOCKWISE_CORE_MEMBER_DATACENTER_LIST_H

#include "core/proto/gossip.h"
#include "core/ring/ring.h"

#define DATACENTER_ENTRIES     32 /* present and former data centres */
#define DATACENTER_ENTRY_BYTES (8 + 4 + 4 + 1 + LIMIT_NAME)
#define DATACENTER_PLACE_BYTES (8 + 1 + 8 + 8 * LIMIT_DATACENTERS)

struct datacenter_entry {
    uint64_t id;
    uint32_t rank; /* lower for one that joined earlier */
    uint32_t
        generation; /* rises when a leave is cancelled, which is the only way for the state to fall */
    uint8_t state; /* enum datacenter_state, from DATACENTER_JOINING on */
    char name[LIMIT_NAME];
};

/* In replicas_in[0] of a default placement: every data centre but the home. No data centre has
 * this ID, because theirs are odd. */
#define DATACENTER_ALL_OTHERS 2

/* The greater version wins, and then the greater bytes. Version 0 is the default placement, so an operator's always wins. */
struct datacenter_place {
    uint64_t version;
    uint8_t survive; /* enum ring_survival */
    uint64_t home;
    uint64_t replicas_in[LIMIT_DATACENTERS]; /* 0: unused */
};

struct datacenter_list {
    uint64_t origin;   /* the ID of the first data centre, which names the list; 0: there is none */
    uint64_t founding; /* of the groups; 0: not known yet */
    uint8_t databases;
    uint8_t count;
    struct datacenter_entry entry[DATACENTER_ENTRIES]; /* by rank, then by ID */
    struct datacenter_place place[LIMIT_DATABASES];
};

/* What the slices of a DATACENTERS message point to. */
struct datacenter_list_bytes {
    uint8_t entries[DATACENTER_ENTRIES * DATACENTER_ENTRY_BYTES];
    uint8_t places[LIMIT_DATABASES * DATACENTER_PLACE_BYTES];
};

static inline bool datacenter_entry_is_gone(const struct datacenter_entry *e)
{
    return e->state >= DATACENTER_LEFT;
}

/* NULL if there is none. By name, only a data centre that is not gone. */
const struct datacenter_entry *datacenter_list_find(const struct datacenter_list *l, uint64_t id);
const struct datacenter_entry *datacenter_list_find_name(const struct datacenter_list *l,
                                                         const char *name);

/* The data centres that are not gone. Concurrent joins can make them more than LIMIT_DATACENTERS. */
unsigned datacenter_list_present(const struct datacenter_list *l);

/* The home of a database: the one that was asked for while that is active, or else the oldest active one. NULL without a
 * list. */
const struct datacenter_entry *datacenter_list_home(const struct datacenter_list *l, uint32_t db);

/* Give each database that has the default placement a non-voting replica in every other data centre, present or future. */
void datacenter_list_add_standbys(struct datacenter_list *l);

/* Add an entry, or raise the one with its ID. Returns whether the list has changed. A full list takes no new entry.
 * If no active data centre remains, the oldest that is leaving becomes active again. */
bool datacenter_list_raise(struct datacenter_list *l, const struct datacenter_entry *e);

/* Both have the same origin. Returns whether *into has changed. */
bool datacenter_list_merge(struct datacenter_list *into, const struct datacenter_list *from);

/* 0 without a list. */
uint64_t datacenter_list_digest(const struct datacenter_list *l);

struct gossip_DATACENTERS datacenter_list_encode(const struct datacenter_list *l,
                                                 struct datacenter_list_bytes *bytes);

/* -ERR_FORMAT. */
int datacenter_list_decode(const struct gossip_DATACENTERS *g, struct datacenter_list *out);

#endif
