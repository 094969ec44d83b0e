/* Membership: the ring document: exchange, replacement, and the view made of it. */
#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/member/member_leaver.h"
#include "core/member/member_split.h"
#include "core/planted.h"

#include <string.h>

bool member_ring_has(const struct member_ring *r, const struct node_id *id)
{
    for (uint16_t i = 0; i < r->count; i++)
        if (!r->left[i] && node_id_equal(&r->id[i], id))
            return true;
    return false;
}

bool member_in_ring(const struct membership *m, const struct node_id *id)
{
    return member_ring_has(&m->ring, id);
}

void member_ring_advance(struct membership *m, uint64_t epoch, const struct node_id *proposer)
{
    struct member_ring *r = &m->ring;

    if (r->epoch != 0) {
        memmove(&r->history[1], &r->history[0], (MEMBER_HISTORY - 1) * sizeof r->history[0]);
        r->history[0] = (struct member_version){r->epoch, r->proposer};
        r->history_count += r->history_count < MEMBER_HISTORY;
    }
    r->epoch = epoch;
    r->proposer = *proposer;
    member_forget_steps(m);
}

/* ---- the message ---- */

static uint16_t u16_at(struct slice s, size_t i)
{
    return (uint16_t)(s.data[2 * i] | s.data[2 * i + 1] << 8);
}

size_t member_write_history(const struct member_version *list, uint8_t count, uint8_t *out)
{
    for (uint8_t i = 0; i < count; i++) {
        uint8_t *at = out + i * MEMBER_VERSION_BYTES;

        store_le64(at, list[i].epoch);
        memcpy(at + 8, list[i].proposer.b, NODE_ID_BYTES);
    }
    return (size_t)count * MEMBER_VERSION_BYTES;
}

uint8_t member_read_history(struct slice bytes, struct member_version *list)
{
    uint8_t count = (uint8_t)(bytes.len / MEMBER_VERSION_BYTES);

    for (uint8_t i = 0; i < count; i++) {
        const uint8_t *at = bytes.data + i * MEMBER_VERSION_BYTES;

        list[i].epoch = load_le64(at);
        memcpy(list[i].proposer.b, at + 8, NODE_ID_BYTES);
    }
    return count;
}

struct gossip member_ring_message(const struct membership *m, const struct member_ring *r,
                                  struct member_ring_bytes *bytes)
{
    uint32_t q = 1u << r->q_bits;
    bool moving = memcmp(r->owner, r->next, q * sizeof r->owner[0]) != 0;

    for (uint32_t p = 0; p < q; p++) {
        store_le16(bytes->owner + 2 * p, r->owner[p]);
        store_le16(bytes->next + 2 * p, r->next[p]);
    }
    for (uint16_t i = 0; i < r->count; i++)
        store_le16(bytes->weights + 2 * i, r->weight[i]);
    size_t history = member_write_history(r->history, r->history_count, bytes->history);
    size_t changes = member_write_changes(r->change, r->change_count, bytes->changes);
    return (struct gossip){
        .kind = GOSSIP_RING,
        .u.RING = {.epoch = r->epoch,
                   .proposer = slice_of(r->proposer.b, NODE_ID_BYTES),
                   .q_bits = r->q_bits,
                   .n = r->n,
                   .members = slice_of(r->id, (size_t)r->count * NODE_ID_BYTES),
                   .states = slice_of(r->left, r->count),
                   .owner = slice_of(bytes->owner, 2 * (size_t)q),
                   .next = slice_of(bytes->next, moving ? 2 * (size_t)q : 0),
                   .going = slice_of(r->going, r->count),
                   .weights = slice_of(bytes->weights, 2 * (size_t)r->count),
                   .history = slice_of(bytes->history, history),
                   .changes = slice_of(bytes->changes, changes),
                   .changed = r->changed.epoch,
                   .changed_by = slice_of(r->changed.proposer.b, NODE_ID_BYTES),
                   .written_off = slice_of(r->written_off, r->count),
                   .db0_linearizable = m->conf.db0_linearizable,
                   .founding = r->founding.id,
                   .databases = r->founding.databases,
                   .datacenter = slice_str(r->datacenter.name),
                   .datacenter_id = r->datacenter.id,
                   .added = r->datacenter.added,
                   .relayed = r != &m->ring,
                   .protocol_min = r->protocol_min,
                   .leavers = slice_of(r->leaver, member_leaver_hash(r) != 0 ? r->count : 0)},
    };
}

int member_ring_compare(const struct membership *m, uint64_t epoch, const uint8_t *proposer)
{
    const struct member_ring *r = &m->ring;

    if (epoch != r->epoch)
        return epoch < r->epoch ? -1 : 1;
    return memcmp(proposer, r->proposer.b, NODE_ID_BYTES);
}

/* Does every entry of a table name somebody who is in the ring? */
static bool sound_table(const struct gossip_RING *g, struct slice table, size_t q)
{
    for (size_t p = 0; p < q; p++)
        if (u16_at(table, p) >= g->states.len || g->states.data[u16_at(table, p)] != 0)
            return false;
    return true;
}

/* Is everybody named once, and only those own something who may? */
static bool sound_members(const struct gossip_RING *g, size_t q)
{
    const struct node_id *id = (const struct node_id *)(const void *)g->members.data;
    size_t count = g->states.len;

    for (size_t i = 0; i < count; i++) {
        if (g->states.data[i] > 1 || node_id_is_zero(&id[i]) ||
            (g->going.len > 0 && g->going.data[i] > MEMBER_GONE) ||
            (g->leavers.len > 0 && g->leavers.data[i] > LEAVER_FINISHED))
            return false;
        for (size_t k = 0; k < i; k++)
            if (node_id_equal(&id[i], &id[k]))
                return false;
    }
    /* Whoever is going owns nothing in the next table. */
    for (size_t p = 0; p < q && g->going.len > 0 && g->next.len > 0; p++)
        if (g->going.data[u16_at(g->next, p)] != MEMBER_STAYS)
            return false;
    return true;
}

static bool sound_datacenter(const struct gossip_RING *g)
{
    if (g->datacenter.len == 0)
        return g->datacenter_id == 0 && !g->added && !g->relayed;
    return g->datacenter_id != 0 && g->datacenter.len < LIMIT_NAME &&
           memchr(g->datacenter.data, 0, g->datacenter.len) == NULL;
}

static bool sound(const struct gossip_RING *g, size_t q)
{
    size_t count = g->states.len;
    struct ring_change list[LIMIT_STAGED];

    return g->proposer.len == NODE_ID_BYTES && g->epoch != 0 && g->epoch < UINT64_MAX / 2 &&
           count >= 1 && count <= LIMIT_MEMBERS && g->members.len == count * NODE_ID_BYTES &&
           g->n >= 1 && g->n <= LIMIT_REPLICAS && g->owner.len == 2 * q &&
           (g->next.len == 0 || g->next.len == 2 * q) &&
           (g->going.len == 0 || g->going.len == count) &&
           (g->leavers.len == 0 || g->leavers.len == count) &&
           (g->weights.len == 0 || g->weights.len == 2 * count) &&
           (g->written_off.len == 0 || g->written_off.len == count) && sound_datacenter(g) &&
           g->databases <= LIMIT_DATABASES && member_sound_history(g->history) &&
           member_read_changes(g->changes, list) >= 0 && sound_table(g, g->owner, q) &&
           (g->next.len == 0 || sound_table(g, g->next, q)) && sound_members(g, q);
}

unsigned member_versions(const struct member_ring *r, struct member_version *out)
{
    out[0] = (struct member_version){r->epoch, r->proposer};
    memcpy(&out[1], r->history, r->history_count * sizeof r->history[0]);
    return r->history_count + 1u;
}

unsigned member_find_version(const struct member_version *list, unsigned count, uint64_t epoch,
                             const uint8_t *proposer)
{
    unsigned i = 0;

    while (i < count &&
           (list[i].epoch != epoch || memcmp(list[i].proposer.b, proposer, NODE_ID_BYTES) != 0))
        i++;
    return i;
}

/* Is this version the ring in force, or one before it? */
static bool has_version(const struct member_ring *r, uint64_t epoch, const uint8_t *proposer)
{
    struct member_version list[MEMBER_HISTORY + 1];
    unsigned count = member_versions(r, list);

    return member_find_version(list, count, epoch, proposer) < count;
}

bool member_ring_known(const struct membership *m, const struct member_row *row)
{
    return !row->ring_heard || row->ring_epoch == 0 || member_is_remote(m, row) ||
           has_version(&m->ring, row->ring_epoch, row->ring_proposer.b);
}

/* Is this the ring of a cluster that was founded apart? A ring that follows from one which this node is in,
 * or is its rival, names this node or has a version in common with it: whoever has left stays named, and
 * what its rival does not name has joined later than they parted. */
static bool is_foreign(const struct membership *m, const struct gossip_RING *g)
{
    const struct member_ring *r = &m->ring;
    const uint8_t *self = m->row[0].m.id.b;

    if (r->epoch == 0 || !member_in_ring(m, &m->row[0].m.id))
        return false;
    for (size_t at = 0; at < g->members.len; at += NODE_ID_BYTES)
        if (memcmp(g->members.data + at, self, NODE_ID_BYTES) == 0)
            return false;
    for (size_t at = 0; at < g->history.len; at += MEMBER_VERSION_BYTES)
        if (has_version(r, load_le64(g->history.data + at), g->history.data + at + 8))
            return false;
    return true;
}

static void forget_ring(struct membership *m)
{
    memset(&m->ring, 0, sizeof m->ring);
    m->ring.q_bits = m->conf.q_bits;
    m->ring.n = m->conf.n;
    member_forget_steps(m);
}

void member_take_document(struct member_ring *r, const struct gossip_RING *g)
{
    size_t count = g->states.len, q = (size_t)1 << g->q_bits;
    const struct node_id *id = (const struct node_id *)(const void *)g->members.data;
    uint8_t leaver[LIMIT_MEMBERS] = {0};

    /* Marks outlive a document. The caller merges those of the new one. */
    for (uint16_t i = 0; i < r->count && !COORD_BUG(NEW_RING_DROPS_LEAVERS); i++) {
        uint16_t at = node_id_find(id, count, &r->id[i]);

        if (at != RING_NO_OWNER)
            leaver[at] = r->leaver[i];
    }
    memcpy(r->leaver, leaver, sizeof leaver);
    r->epoch = g->epoch;
    memcpy(r->proposer.b, g->proposer.data, NODE_ID_BYTES);
    r->q_bits = g->q_bits;
    r->n = g->n;
    r->count = (uint16_t)count;
    memcpy(r->id, g->members.data, g->members.len);
    memcpy(r->left, g->states.data, count);
    for (size_t i = 0; i < count; i++) {
        r->going[i] = g->going.len == 0 ? MEMBER_STAYS : g->going.data[i];
        r->weight[i] = g->weights.len == 0 ? 0 : u16_at(g->weights, i);
        r->written_off[i] = g->written_off.len != 0 && g->written_off.data[i] != 0;
    }
    for (size_t p = 0; p < q; p++) {
        r->owner[p] = u16_at(g->owner, p);
        r->next[p] = g->next.len == 0 ? r->owner[p] : u16_at(g->next, p);
    }
    r->history_count = member_read_history(g->history, r->history);
    r->change_count = (uint8_t)member_read_changes(g->changes, r->change);
    memset(&r->changed, 0, sizeof r->changed);
    r->changed.epoch = g->changed;
    if (g->changed_by.len == NODE_ID_BYTES)
        memcpy(r->changed.proposer.b, g->changed_by.data, NODE_ID_BYTES);

    const struct member_founding theirs = {.id = g->founding, .databases = g->databases};

    if (r->founding.id == 0 || member_founding_is_known(&theirs))
        r->founding = theirs;
    if (g->protocol_min > r->protocol_min)
        r->protocol_min = g->protocol_min;
    if (g->datacenter_id != 0) {
        r->datacenter = (struct member_site){.id = g->datacenter_id, .added = g->added != 0};
        memcpy(r->datacenter.name, g->datacenter.data, g->datacenter.len);
    }
}

/* The setting in which a ring contradicts this node's configuration, as a sentence; or NULL. */
static const char *contradiction(const struct membership *m, const struct gossip_RING *g)
{
    if (g->q_bits != m->conf.q_bits)
        return "the ring has another number of partitions than the configuration: correct "
               "[cluster] partitions";
    if (g->db0_linearizable != 0 && !m->conf.db0_linearizable)
        return "the cluster was bootstrapped with db0_mode = linearizable, which cannot change: "
               "start with --profile redis, or correct [cluster] db0_mode, or start a new cluster "
               "with an empty data_dir";
    if (g->db0_linearizable == 0 && m->conf.db0_linearizable)
        return "the cluster was bootstrapped with db0_mode = available, which cannot change: "
               "start with --profile dynamo, or correct [cluster] db0_mode, or start a new cluster "
               "with an empty data_dir";
    return NULL;
}

int member_take_ring(struct membership *m, const struct node_id *sender,
                     const struct gossip_RING *g, uint64_t now_us)
{
    if (g->q_bits > 16 || !sound(g, (size_t)1 << g->q_bits))
        return -ERR_FORMAT;
    member_leaver_merge(m, g);
    if (!member_sort_ring(m, sender, g))
        return 0;
    enum member_ring_verdict verdict = member_split_judge_ring(m, sender, g, now_us);

    if (verdict == MEMBER_RING_IGNORE)
        return 0;
    if (contradiction(m, g) != NULL) {
        if (m->ring.epoch == 0)
            member_refuse_cluster(m, contradiction(m, g));
        return -ERR_FORMAT;
    }
    if (verdict == MEMBER_RING_ADOPT) {
        forget_ring(m);
    } else if (member_ring_compare(m, g->epoch, g->proposer.data) <= 0) {
        return 0;
    } else if (is_foreign(m, g)) {
        m->counts[MEMBER_COUNT_foreign]++;
        return 0;
    }
    member_note_lost(m, g);
    const struct member_ring old = m->ring;
    member_take_document(&m->ring, g);
    member_leaver_merge(m, g);
    member_forget_steps(m);
    member_keep_completion(m, &old);
    member_mend_ring(m);
    m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
    return 0;
}

/* ---- documents that nobody commits ---- */

struct node_id member_derived_proposer(const void *from, size_t len)
{
    struct hash128 h = hash128(from, len);
    struct node_id id;

    store_le64(id.b, h.high);
    store_le64(id.b + 8, h.low);
    return id;
}

static struct node_id mending_proposer(const struct member_ring *r, const struct node_id *id)
{
    uint8_t from[8 + 2 * NODE_ID_BYTES];

    store_le64(from, r->epoch);
    memcpy(from + 8, r->proposer.b, NODE_ID_BYTES);
    memcpy(from + 8 + NODE_ID_BYTES, id->b, NODE_ID_BYTES);
    return member_derived_proposer(from, sizeof from);
}

/* The same node with a new id: everyone who learns of it makes the same document of the one before,
 * and of another one another. Two such changes made on two sides of a partition are one above the other when the sides meet; what
 * the losing document had more than the other is then done again, on top. */
void member_mend_ring(struct membership *m)
{
    struct member_ring *r = &m->ring;

    if (r->epoch == 0)
        return;
    for (uint16_t k = 1; k < m->count; k++) {
        struct member_row *row = &m->row[k];

        if (node_id_is_zero(&row->before) || member_in_ring(m, &row->m.id))
            continue;
        for (uint16_t i = 0; i < r->count; i++) {
            /* The place of one that is being removed is not to be had: this is a new node, that may be joined. */
            if (!node_id_equal(&r->id[i], &row->before) || r->left[i] || r->going[i] == MEMBER_GONE)
                continue;
            if (member_ring_is_standalone(r)) { /* no replica is left to rebuild the node from */
                memset(&row->before, 0, sizeof row->before);
                forget_ring(m);
                m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
                return;
            }
            const struct node_id proposer = mending_proposer(r, &row->m.id);
            member_ring_advance(m, r->epoch + 1, &proposer);
            r->id[i] = row->m.id;
            m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
        }
    }
}

/* ---- the view ---- */

/* A node that restarts empty takes the row of its old ID, and only its own data centre can replace that ID in the ring. If that
 * data centre is lost, an unknown version would disable features everywhere else. Returns 0 if nothing implies the version. */
static uint8_t implied_protocol(const struct membership *m, const struct node_id *id)
{
    uint8_t floor = member_protocol_floor(m);

    for (const struct member_row *row = m->row + 1; row < m->row + m->count; row++)
        if (node_id_equal(&row->before, id))
            return row->m.protocol;
    return floor >= m->row[0].m.protocol ? floor : 0;
}

/* A member of the ring, as gossip knows it and as the ring has it. */
void member_view_member(const struct membership *m, const struct member_ring *r, uint16_t i,
                        struct member *to)
{
    const struct member_row *row = member_find(m, &r->id[i]);
    char id[2 * NODE_ID_BYTES + 1];

    if (row != NULL) {
        *to = row->m;
    } else { /* in the ring, but nobody has told us who it is: not reachable */
        to->id = r->id[i];
        to->workers = 1;
        to->state = MEMBER_FAULTY;
        to->name[0] = '?';
        if (r != &m->ring)
            to->protocol = implied_protocol(m, &r->id[i]);
    }
    if (r->weight[i] != 0)
        to->weight = r->weight[i];
    to->going = r->left[i] ? MEMBER_STAYS : r->going[i];
    to->written_off = !r->left[i] && r->written_off[i];
    to->lingers = r->left[i] && to->state < MEMBER_FAULTY;
    to->unfinished = member_leaver_is_unfinished(r, i);
    if (to->unfinished && row == NULL) { /* an operator needs a name to force-remove it */
        node_id_format(&to->id, id);
        memcpy(to->name, id, min_u64(sizeof id, sizeof to->name - 1));
    }
    if (r->left[i])
        to->state = MEMBER_LEFT;
    else if (to->state == MEMBER_LEFT) /* it says so, but the ring does not */
        to->state = MEMBER_FAULTY;
}

void member_view(const struct membership *m, struct ring_view *out)
{
    const struct member_ring *r = &m->ring;
    uint64_t version = out->version;

    memset(out, 0, sizeof *out);
    out->version = version;
    out->epoch = r->epoch;
    out->proposer = r->proposer;
    memcpy(out->cluster, m->conf.cluster, sizeof out->cluster);
    out->q_bits = r->q_bits;
    /* Raised in the configuration after the ring was founded: more nodes keep each partition from now on. */
    out->n = r->n > m->conf.n ? r->n : m->conf.n;
    out->protocol_min = member_protocol_min(m);
    out->self = RING_NO_OWNER;
    out->member_count = r->count;
    for (uint16_t i = 0; i < r->count; i++) {
        member_view_member(m, r, i, &out->members[i]);
        if (node_id_equal(&r->id[i], &m->row[0].m.id))
            out->self = i;
    }
    uint32_t q = 1u << r->q_bits;
    for (uint32_t p = 0; p < q; p++) {
        out->owner[p] = r->epoch == 0 ? RING_NO_OWNER : r->owner[p];
        out->next[p] = r->epoch == 0 ? RING_NO_OWNER : r->next[p];
    }
    member_view_datacenters(m, out);
    if (r->epoch != 0 && ring_change_is_open(out))
        ring_change_phases(out, m->change == NULL ? NULL : m->change->progress, m->conf.quorum);
}
