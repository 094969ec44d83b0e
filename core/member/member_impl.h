/* Shared between the files of core/member/member*.c and nobody else. */
#ifndef CLOCKWISE_CORE_MEMBER_IMPL_H
#define CLOCKWISE_CORE_MEMBER_IMPL_H

#include "core/member/member_change.h"

#define MEMBER_HEALTH_WORST 8 /* Lifeguard's bound of the local health multiplier */

/* How long a member of another data centre may take to answer a probe. */
static inline uint64_t member_remote_timeout_us(const struct membership *m)
{
    return m->conf.probe_timeout_us > 2000000 ? m->conf.probe_timeout_us : 2000000;
}

/* member_index.c */
void member_index_init(struct membership *m, void *memory, uint32_t rows);
/* Enter a row under its id, name and place; take it out before any of these change. */
void member_index_add(struct membership *m, struct member_row *row);
void member_index_remove(struct membership *m, struct member_row *row);
/* State or incarnation have changed. */
void member_index_update(struct membership *m, struct member_row *row);
/* Some row of this name (of those that have not left); NULL. */
struct member_row *member_find_name(const struct membership *m, const char *name);
static inline uint16_t member_number(const struct membership *m, const struct member_row *row)
{
    return row == NULL ? MEMBER_NO_ROW : (uint16_t)(row - m->row);
}
/* The group in whose hash a row is. */
unsigned member_group(const struct member_row *row);
/* News about a row is to be passed on, or was once. */
void member_spread(struct membership *m, struct member_row *row);
void member_spread_less(struct membership *m, struct member_row *row);
void member_spread_no_more(struct membership *m, struct member_row *row);
/* Rows with news, freshest first, those told longest ago first among these: at most `size`. */
unsigned member_news_list(struct membership *m, struct member_row **out, unsigned size);

/* member_refuse.c */
/* Tell somebody that it cannot be a member, and remember it. `taken`: whose name or id it has; or "".
 * `to` NULL: only remember it. */
void member_refuse(struct membership *m, const struct member_endpoint *to, const struct member *who,
                   enum gossip_refusal reason, const char *taken);
/* A packet has come from there. Refuse its sender again if that speaks less than member_protocol_floor(). */
void member_repeat_refusal(struct membership *m, const struct member_endpoint *to);
/* Whoever lives there now is welcome. */
void member_forgive(struct membership *m, const struct member *who);
/* Somebody says, or this node sees, that the cluster cannot have it. If that lasts it is final; one that passes was
 * about an address that we have just left. */
void member_note_refusal(struct membership *m, uint32_t reason, uint64_t now_us);
/* This node cannot do with the cluster's ring: it says so to all, and goes. */
void member_refuse_cluster(struct membership *m, const char *why);
void member_take_refusal(struct membership *m, const struct node_id *sender,
                         const struct gossip_REFUSED *g, uint64_t now_us);

/* member_news.c */
bool member_same_place(const struct member *a, const struct member *b);
/* Take a row's state over and let everyone know. */
void member_set_state(struct membership *m, struct member_row *row, uint8_t state, uint64_t now_us);
struct gossip member_news_of(const struct membership *m, const struct member_row *row);
int member_take_news(struct membership *m, const struct node_id *sender,
                     const struct member_endpoint *from, const struct gossip_NEWS *news,
                     uint64_t now_us);

/* member_sync.c */
void member_take_sync(struct membership *m, const struct node_id *sender,
                      const struct gossip_SYNC *g);
int member_take_digest(struct membership *m, struct member_row *row,
                       const struct member_endpoint *from, const struct gossip_DIGEST *g,
                       uint64_t now_us);

/* member_upgrade.c */
void member_digest_upgrade(const struct membership *m, struct gossip_DIGEST *out);
void member_take_upgrade_digest(struct membership *m, struct member_row *row,
                                const struct gossip_DIGEST *g);

/* member_suspect.c */
/* Suspect a member, or confirm the suspicion, because the one in row `by` got no answer from it; direct:
 * it says so itself. */
void member_suspect(struct membership *m, struct member_row *row, uint16_t by, bool direct,
                    uint64_t now_us);
/* Probe a member that others suspect, or that a worker misses, beside the round. */
void member_check(struct membership *m, struct member_row *row, uint64_t now_us);
void member_check_ack(struct membership *m, uint64_t sequence, uint64_t now_us);
/* What is due of checks and suspicions; returns when to come again. */
uint64_t member_suspect_step(struct membership *m, uint64_t now_us);
/* Is this a failure report from a data centre that is neither this node's nor the member's own? A local member is then sent
 * the report, so that it can refute it. */
bool member_screen_report(struct membership *m, const struct node_id *sender,
                          const struct member *news);
/* Speak up against what is said of this node: its incarnation becomes higher than `above`. */
void member_refute(struct membership *m, uint64_t above);

/* member_clock.c */
bool member_is_ahead(const struct membership *m, uint64_t incarnation); /* see MEMBER_AHEAD_MS */
void member_take_clock(const struct membership *m, struct member_row *row, uint64_t wall_ms);

/* member_pause.c */
void member_notice_pause(struct membership *m, uint64_t now_us);

/* member_ring.c */
#define MEMBER_VERSION_BYTES (8 + NODE_ID_BYTES)
#define MEMBER_CHANGE_BYTES  (3 + 2 * NODE_ID_BYTES)
/* What the slices of a RING point to. */
struct member_ring_bytes {
    uint8_t owner[2 * LIMIT_PARTITIONS], next[2 * LIMIT_PARTITIONS];
    uint8_t weights[2 * LIMIT_MEMBERS];
    uint8_t history[MEMBER_HISTORY * MEMBER_VERSION_BYTES];
    uint8_t changes[LIMIT_STAGED * MEMBER_CHANGE_BYTES];
};
/* Versions as bytes, newest first; returns how many bytes. */
size_t member_write_history(const struct member_version *list, uint8_t count, uint8_t *out);
static inline bool member_sound_history(struct slice bytes)
{
    return bytes.len % MEMBER_VERSION_BYTES == 0 &&
           bytes.len <= MEMBER_HISTORY * MEMBER_VERSION_BYTES;
}
/* The number of versions; the bytes must be sound. */
uint8_t member_read_history(struct slice bytes, struct member_version *list);
/* `r` is this node's ring, or that of another data centre. */
struct gossip member_ring_message(const struct membership *m, const struct member_ring *r,
                                  struct member_ring_bytes *bytes);
void member_take_document(struct member_ring *r, const struct gossip_RING *g);
bool member_ring_has(const struct member_ring *r, const struct node_id *id);
void member_view_member(const struct membership *m, const struct member_ring *r, uint16_t i,
                        struct member *to);
/* The ring is about to become the version (epoch, proposer): remember the one before, and begin the
 * steps anew. */
void member_ring_advance(struct membership *m, uint64_t epoch, const struct node_id *proposer);
int member_take_ring(struct membership *m, const struct node_id *sender,
                     const struct gossip_RING *g, uint64_t now_us);
/* <0, 0, >0: that version against the ring that is known here. */
int member_ring_compare(const struct membership *m, uint64_t epoch, const uint8_t *proposer);
/* Whose name a document bears that everybody derives by himself: a hash of what it is derived from. So
 * documents derived from different things have different versions. */
struct node_id member_derived_proposer(const void *from, size_t len);
/* The versions of a ring, its own first, then its history, into out (MEMBER_HISTORY + 1); their number. */
unsigned member_versions(const struct member_ring *r, struct member_version *out);
/* The place of a version in such a list, or count. */
unsigned member_find_version(const struct member_version *list, unsigned count, uint64_t epoch,
                             const uint8_t *proposer);
/* member_missed.c: the ring has just been taken over, and `old` was the one before. If whoever committed it had missed
 * a completion that was known here, go on to the document that has it. */
void member_keep_completion(struct membership *m, const struct member_ring *old);
/* Put members that took the place of others into the ring, where it still names those. */
void member_mend_ring(struct membership *m);

/* member_bootstrap.c */
void member_try_bootstrap(struct membership *m);
/* Give up if this node's data centre, or its settings, rule out any ring. */
void member_refuse_stranger(struct membership *m, uint64_t now_us);

/* member_datacenter.c */
const char *member_own_datacenter(const struct membership *m);
const struct datacenter_entry *member_own_entry(const struct membership *m); /* NULL: not listed */
void member_list_changed(struct membership *m);
void member_name_ring(struct membership *m);
int member_take_datacenters(struct membership *m, const struct node_id *sender,
                            const struct gossip_DATACENTERS *g);
bool member_ring_lists(const struct gossip_RING *g, const struct node_id *id);
/* Is a well-formed ring one for this node's data centre? If not, it is dealt with here. */
bool member_sort_ring(struct membership *m, const struct node_id *sender,
                      const struct gossip_RING *g);
void member_send_datacenters(const struct membership *m,
                             void (*emit)(void *arg, const struct gossip *g), void *arg);
void member_digest_datacenter(const struct membership *m, struct gossip_DIGEST *out);
/* Returns whether to start an exchange. `row` may be NULL. */
bool member_take_datacenter_digest(struct membership *m, struct member_row *row,
                                   const struct gossip_DIGEST *g, uint64_t now_us);
void member_view_datacenters(const struct membership *m, struct ring_view *out);

/* member_split.c */
enum member_ring_verdict {
    MEMBER_RING_COMPARE, /* the greater version wins */
    MEMBER_RING_ADOPT,   /* whatever its version */
    MEMBER_RING_IGNORE
};
/* How to treat a well-formed ring. Records a conflict, and may stop this node. */
enum member_ring_verdict member_split_judge_ring(struct membership *m, const struct node_id *sender,
                                                 const struct gossip_RING *g, uint64_t now_us);
/* A message from another node with this node's ID. */
int member_split_take_clone(struct membership *m, const struct member_endpoint *from,
                            const struct gossip *g, uint64_t now_us);
void member_split_tick(struct membership *m, uint64_t now_us);

/* member_change.c. All do nothing while m->change is NULL. */
size_t member_write_changes(const struct ring_change *list, uint32_t count, uint8_t *out);
/* The number of entries, or -ERR_FORMAT. */
int member_read_changes(struct slice bytes, struct ring_change *list);
int member_take_steps(struct membership *m, const struct gossip_STEPS *g);
int member_take_staged(struct membership *m, const struct gossip_STAGED *g);
uint64_t member_change_hash(const struct membership *m);
/* Which steps and staged changes does the other side lack? */
void member_compare_changes(struct membership *m, const struct gossip_SYNC *g);
/* A hash of each member's steps: 8 bytes for each member of the ring. Returns how many bytes. */
size_t member_steps_hashes(const struct membership *m, uint8_t *out);
/* What there is to say: of the members marked in `which` (NULL: of all that have said anything). */
void member_tell_changes(const struct membership *m, const uint64_t *which, bool staged,
                         void (*emit)(void *arg, const struct gossip *g), void *arg);
/* Start exchanges with many nodes, so that a change does not wait for their probes. */
void member_tell_widely(struct membership *m);
void member_forget_steps(struct membership *m);
/* A ring that is not a successor of the one here has won over it. */
void member_note_lost(struct membership *m, const struct gossip_RING *winner);

/* member_probe.c */
void member_send(struct membership *m, const struct member_endpoint *to, const struct gossip *first,
                 const struct member_row *about);
/* Try by a stream what datagrams did not bring about. */
void member_send_stream(struct membership *m, const struct member_row *row,
                        const struct gossip *probe);
struct gossip member_probe_message(uint64_t sequence, const struct node_id *target);
int member_take_probe(struct membership *m, const struct member_endpoint *from,
                      const struct gossip_PROBE *g);
void member_take_ack(struct membership *m, const struct node_id *sender, const struct gossip_ACK *g,
                     uint64_t now_us);
void member_take_nack(struct membership *m, const struct gossip_NACK *g);
int member_take_probe_for(struct membership *m, const struct member_endpoint *from,
                          const struct gossip_PROBE_FOR *g, uint64_t now_us);
/* A new row: it is to be probed in this round, at a random place. */
void member_enter_round(struct membership *m, uint16_t row);
struct member_endpoint member_endpoint_of(const struct member *m);

#endif
