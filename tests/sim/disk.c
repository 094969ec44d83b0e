/* The store of the simulator: keeps the promises of store/store.h, and no more than those. What is written is visible at
 * once, survives the process from then on and a power cut after a group commit (with --early that may take a second,
 * unless somebody asks for it); a power cut keeps a random prefix of what was not durable. Dots are reserved durably in
 * blocks. A vnode that has forgotten something takes a new id. */
#define RANDOM_STREAM RANDOM_DISK
#include "tests/sim/sim.h"

#include "base/check.h"
#include "base/err.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/pages.h"

#include <stdlib.h>

struct blob *disk_blob_make(struct slice bytes)
{
    struct blob *b = malloc(sizeof *b + bytes.len);

    ASSERT(b != NULL);
    b->refs = 1;
    b->len = (uint32_t)bytes.len;
    if (bytes.len > 0)
        memcpy(b->bytes, bytes.data, bytes.len);
    return b;
}

void disk_blob_drop(struct blob *b)
{
    if (b != NULL && --b->refs == 0)
        free(b);
}

static void blob_set(struct blob **to, struct blob *from)
{
    if (from != NULL)
        from->refs++;
    disk_blob_drop(*to);
    *to = from;
}

unsigned disk_add_row(struct sim *s, struct slice key)
{
    if (s->rows == SIM_ROWS)
        sim_fail(s, "the simulator has too few rows");
    struct key *row = &s->key[s->rows];

    if (s->rows >= s->keys)
        snprintf(row->name, sizeof row->name, "receipt%u", s->rows);
    row->slice = slice_of(disk_blob_make(key)->bytes, key.len);
    row->position = position_of(key);
    row->partition = position_partition(&row->position, s->q_bits);
    unsigned *link = &s->first_row[row->partition];

    while (*link != NO_ROW && position_compare(&s->key[*link].position, &row->position) < 0)
        link = &s->key[*link].next_row;
    row->next_row = *link;
    *link = s->rows;
    return s->rows++;
}

unsigned disk_row_at(const struct sim *s, const struct position *pos)
{
    FOR_ROWS (s, position_partition(pos, s->q_bits), k)
        if (position_compare(&s->key[k].position, pos) == 0)
            return k;
    return NO_ROW;
}

static struct disk *disk_of(struct worker *w)
{
    return &w->sim->node[w->node].disk;
}

static bool owns(struct worker *w, unsigned key)
{
    return worker_of_key(w->sim, w->node, key) == w->index;
}

/* The vnode has forgotten something: what it will issue must not be mistaken for what it has. */
static void new_identity(struct sim *s, struct vnode *v)
{
    do
        v->id = rand_next(sim_rand(s));
    while (v->id == 0);
    v->next = 1;
    v->reserved = s->block;
    v->reserving = false;
    if (COORD_BUG(HORIZON_SURVIVES) && v->horizon_ms != 0)
        return;
    v->standing = STANDING_MISSING;
    v->horizon_ms = 0;
}

bool disk_is_fresh(const struct sim *s, unsigned node, unsigned partition)
{
    const struct node *n = &s->node[node];

    if (s->dcs != NULL &&
        (!dc_bootstraps(s, n->site) || !ring_keeps(&n->index, partition, n->view.self)))
        return false;
    return !n->disk.used[partition] && n->view.epoch == 1;
}

static void note_written(struct sim *s, unsigned node, unsigned partition)
{
    struct vnode *v = &s->node[node].disk.vnode[partition];

    v->written_us = s->now;
    v->written_ms = node_wall_ms(s, node);
}

void disk_vnode_create(struct sim *s, unsigned node, unsigned partition)
{
    struct disk *d = &s->node[node].disk;
    struct vnode *v = &d->vnode[partition];

    ASSERT(v->id == 0);
    new_identity(s, v);
    if (disk_is_fresh(s, node, partition))
        v->standing = STANDING_WHOLE;
    v->whole_us = s->now;
    d->used[partition] = true;
    v->stamp_ms = node_wall_ms(s, node);
    note_written(s, node, partition);
}

/* Whoever uses what was lent by an earlier load uses poison. */
static void poison(struct worker *w)
{
    if (w->lent == NULL)
        return;
    memset(w->lent->bytes, 0xdd, w->lent->len);
    free(w->lent);
    w->lent = NULL;
}

static uint64_t append(struct worker *w, struct op op)
{
    struct journal *j = &w->journal;

    if (j->count == j->capacity) {
        j->capacity = j->capacity ? 2 * j->capacity : 64;
        j->ops = realloc(j->ops, j->capacity * sizeof j->ops[0]);
        ASSERT(j->ops != NULL);
    }
    j->ops[j->count++] = op;
    return j->first_lsn + j->count - 1;
}

void disk_append(struct worker *w, struct op op)
{
    ASSERT(owns(w, op.key));
    poison(w);
    append(w, op);
}

struct slice disk_lend(struct worker *w, struct slice bytes)
{
    poison(w);
    w->lent = disk_blob_make(bytes);
    return slice_of(w->lent->bytes, w->lent->len);
}

static void note_damage(struct worker *w, unsigned key)
{
    struct vnode *v = &disk_of(w)->vnode[w->sim->key[key].partition];
    bool away = v->standing == STANDING_AWAY;

    oracle_copy_lost(w->sim, w->node, key);
    new_identity(w->sim, v);
    if (away) /* anti-entropy has still to go over it */
        v->standing = STANDING_AWAY;
    w->must_scrub = w->sim->conf.leaf_bytes != 0;
}

int disk_load(struct worker *w, unsigned key, struct slice *object)
{
    struct image *live = &disk_of(w)->live;

    ASSERT(owns(w, key));
    poison(w);
    if (live->object[key] == NULL)
        return -ERR_NOTFOUND;
    if (live->damaged[key] != SOUND) {
        if (COORD_BUG(CORRUPT_IS_MISSING)) {
            blob_set(&live->object[key], NULL);
            return -ERR_NOTFOUND;
        }
        if (live->damaged[key] == DAMAGED) {
            note_damage(w, key);
            blob_set(&disk_of(w)->flushed[key], NULL); /* one goes with the other */
        }
        live->damaged[key] = DAMAGE_TOLD;
        /* The row goes, as in store.h. Runs without anti-entropy and pages keep it in mind. */
        if (w->sim->repair || w->sim->conf.leaf_bytes != 0) {
            blob_set(&live->object[key], NULL);
            blob_set(&disk_of(w)->durable.object[key], NULL);
            blob_set(&live->given[key], NULL);
            blob_set(&disk_of(w)->durable.given[key], NULL);
            live->damaged[key] = disk_of(w)->durable.damaged[key] = SOUND;
            disk_of(w)->mended_us[key] = w->sim->now;
        }
        return -ERR_CORRUPT;
    }
    *object = disk_lend(w, slice_of(live->object[key]->bytes, live->object[key]->len));
    return 0;
}

static void apply(struct image *image, const struct op *op)
{
    if (op->kind == OP_PUT) { /* without an object: it is dropped */
        blob_set(&image->object[op->key], op->object);
        if (op->given)
            blob_set(&image->given[op->key], op->object);
        image->damaged[op->key] = SOUND;
    } else if (op->kind == OP_HINT_ADD) {
        image->hints[op->key] |= 1u << op->target;
    } else {
        image->hints[op->key] &= ~(1u << op->target);
    }
}

int disk_store(struct worker *w, unsigned key, struct slice object, uint64_t *lsn)
{
    struct disk *d = disk_of(w);
    struct blob *b = disk_blob_make(object);
    struct op op = {.kind = OP_PUT, .given = !w->sim->merging, .key = (uint16_t)key, .object = b};
    struct blob *old = d->live.object[key];

    ASSERT(owns(w, key));
    poison(w);
    if (w->sim->merging && w->sim->chaos && !w->sim->calm && sim_percent(w->sim, 2)) {
        disk_blob_drop(b);
        return -ERR_DISKFULL;
    }
    if (key >= w->sim->keys)
        check_receipt(w->sim, object);
    else if (!w->sim->commands)
        oracle_stored(w->sim, w->node, key,
                      old != NULL && d->live.damaged[key] == SOUND ? slice_of(old->bytes, old->len)
                                                                   : slice_of(NULL, 0),
                      slice_of(b->bytes, b->len));
    if (key < w->sim->keys && w->sim->mergeable)
        history_stored(w->sim, w->node, key, slice_of(b->bytes, b->len));
    if (d->vnode[w->sim->key[key].partition].id == 0)
        disk_vnode_create(w->sim, w->node, w->sim->key[key].partition);
    if (op.given)
        note_written(w->sim, w->node, w->sim->key[key].partition);
    if (d->dirty_ms[key] == 0)
        d->dirty_ms[key] = node_wall_ms(w->sim, w->node);
    d->stored_us[key] = w->sim->now;
    if (d->live.damaged[key] != SOUND)
        d->mended_us[key] = w->sim->now;
    apply(&d->live, &op);
    pages_check_complete(w->sim, w->node, key, "when it stores it");
    *lsn = append(w, op);
    return 0;
}

bool disk_store_in_file(struct worker *w, unsigned key, struct slice object)
{
    struct disk *d = disk_of(w);
    struct journal *j = &w->journal;
    bool is_taken = d->live.object[key] != NULL || d->flushed[key] != NULL || d->dirty_ms[key] != 0;
    uint64_t lsn;

    for (uint32_t i = 0; i < j->count; i++)
        is_taken |= j->ops[i].key == key;
    if ((is_taken && !COORD_BUG(APPEND_OVERWRITES)) || disk_store(w, key, object, &lsn) != 0)
        return false;
    const struct op op = j->ops[--j->count]; /* it passes the journal */

    sim_trace(w->sim, "append", w->node, key, 0);
    apply(&d->durable, &op);
    blob_set(&d->flushed[key], op.object);
    disk_blob_drop(op.object);
    d->dirty_ms[key] = 0;
    return true;
}

int disk_drop(struct worker *w, unsigned key, uint64_t *lsn)
{
    struct op op = {.kind = OP_PUT, .key = (uint16_t)key};
    struct disk *d = disk_of(w);

    ASSERT(owns(w, key));
    poison(w);
    sim_trace(w->sim, "drop", w->node, key, 0);
    if (key < w->sim->keys && pages_are_missing(w->sim, w->node, key)) {
        d->mended_us[key] = w->sim->now;
        blob_set(&d->flushed[key], NULL); /* store_witness_dot() flushes before the next exchange */
        blob_set(&d->live.given[key], NULL);
        blob_set(&d->durable.given[key], NULL);
    }
    pages_note_purge(w->sim, w->node, key);
    if (d->dirty_ms[key] == 0)
        d->dirty_ms[key] = node_wall_ms(w->sim, w->node);
    apply(&d->live, &op);
    *lsn = append(w, op);
    return 0;
}

void disk_vnode_drop(struct sim *s, unsigned node, unsigned partition)
{
    struct disk *d = &s->node[node].disk;
    struct worker *w = &s->node[node].worker[ring_worker_of(partition, (uint16_t)s->workers)];

    sim_trace(s, "drop vnode", node, partition, 0);
    FOR_ROWS (s, partition, k) {
        for (uint32_t i = 0; i < w->journal.count; i++)
            ASSERT(w->journal.ops[i].key != k);
        pages_erase(s, node, k);
        blob_set(&d->live.object[k], NULL);
        blob_set(&d->durable.object[k], NULL);
        blob_set(&d->flushed[k], NULL);
        blob_set(&d->live.given[k], NULL);
        blob_set(&d->durable.given[k], NULL);
        d->dirty_ms[k] = 0;
        d->live.damaged[k] = d->durable.damaged[k] = SOUND;
    }
    memset(&d->vnode[partition], 0, sizeof d->vnode[partition]);
}

void disk_flush(struct sim *s, unsigned node, unsigned partition)
{
    struct disk *d = &s->node[node].disk;

    FOR_ROWS (s, partition, k) {
        if (d->live.damaged[k] == DAMAGED)
            continue;
        blob_set(&d->flushed[k], d->live.damaged[k] == SOUND ? d->durable.object[k] : NULL);
        if (d->live.object[k] == d->durable.object[k])
            d->dirty_ms[k] = 0;
    }
}

int disk_hint(struct worker *w, enum op_kind kind, unsigned key, unsigned target, uint64_t *lsn)
{
    struct op op = {.kind = (uint8_t)kind, .key = (uint16_t)key, .target = (uint8_t)target};

    ASSERT(owns(w, key) && target != w->node);
    apply(&disk_of(w)->live, &op);
    if (kind == OP_HINT_ADD)
        disk_of(w)->hint_ms[key][target] = node_wall_ms(w->sim, w->node);
    *lsn = append(w, op);
    return 0;
}

static void reserved(struct sim *s, const struct event *e)
{
    struct worker *w = e->p;
    struct vnode *v = &s->node[w->node].disk.vnode[e->a];

    if (node_defer(s, w->node, e))
        return;
    if (!w->up || w->incarnation != e->b || !v->reserving)
        return;
    v->reserving = false;
    v->reserved += s->block;
    sim_trace(s, "reserved", w->node, e->a, v->reserved);
    worker_turn(w);
}

int disk_next_dot(struct worker *w, unsigned partition, struct dot *out)
{
    struct sim *s = w->sim;
    struct vnode *v = &disk_of(w)->vnode[partition];

    if (v->id == 0)
        disk_vnode_create(s, w->node, partition);
    if (v->next + s->block / 2 > v->reserved && !v->reserving) {
        v->reserving = true;
        sim_after(s, sim_range(s, 50, s->sync_us), reserved, w, partition, w->incarnation);
    }
    if (v->next > v->reserved)
        return -ERR_BUSY;
    *out = (struct dot){v->id, v->next++};
    oracle_dot_issued(s, *out);
    return 0;
}

int disk_witness(struct worker *w, unsigned partition, struct dot seen)
{
    struct vnode *v = &disk_of(w)->vnode[partition];

    if (v->id == 0 || seen.vnode != v->id || seen.n < v->next || COORD_BUG(BACKUP_KEEPS_ID))
        return 0;
    new_identity(w->sim, v);
    v->standing = STANDING_AWAY; /* a copy from a backup */
    sim_trace(w->sim, "new vnode id", w->node, partition, v->id);
    return 1;
}

static void make_durable(struct worker *w, uint32_t count)
{
    struct journal *j = &w->journal;

    for (uint32_t i = 0; i < count; i++) {
        if (j->ops[i].page != NULL)
            pages_apply(&j->ops[i], w->node, PAGES_DURABLE);
        else
            apply(&disk_of(w)->durable, &j->ops[i]);
        disk_blob_drop(j->ops[i].object);
    }
    if (count > 0)
        memmove(j->ops, j->ops + count, (j->count - count) * sizeof j->ops[0]);
    j->count -= count;
    j->first_lsn += count;
}

static void synced(struct sim *s, const struct event *e)
{
    struct worker *w = e->p;

    if (node_defer(s, w->node, e))
        return;
    if (!w->up || w->incarnation != e->b)
        return;
    uint64_t lsn = w->journal.syncing;

    make_durable(w, (uint32_t)(lsn + 1 - w->journal.first_lsn));
    w->journal.syncing = 0;
    if (w->durable < lsn)
        w->durable = lsn;
    sim_trace(s, "durable", w->node * 10u + w->index, lsn, 0);
    coord_durable(w->coord, w->durable, s->now);
    coord_synced(w->coord, lsn, s->now);
    worker_turn(w);
}

static void early(struct sim *s, const struct event *e)
{
    struct worker *w = e->p;

    if (node_defer(s, w->node, e) || !w->up || w->incarnation != e->b || w->durable >= e->a)
        return;
    w->durable = e->a;
    coord_durable(w->coord, w->durable, s->now);
    worker_turn(w);
}

static void second(struct sim *s, const struct event *e)
{
    struct worker *w = e->p;

    if (!node_defer(s, w->node, e) && w->up && w->incarnation == e->b)
        worker_turn(w);
}

/* Is there to be a sync now? */
static bool sync_is_due(struct worker *w)
{
    struct journal *j = &w->journal;
    struct sim *s = w->sim;

    if (!s->options.early || coord_awaits_sync(w->coord) != 0)
        return true;
    if (j->next_us == 0) {
        j->next_us = s->now + SEC(1);
        sim_after(s, SEC(1), second, w, 0, w->incarnation);
    }
    return s->now >= j->next_us;
}

void disk_kick(struct worker *w)
{
    struct journal *j = &w->journal;
    struct sim *s = w->sim;
    uint64_t slow = s->node[w->node].slow_us + s->node[w->node].slow_sync_us;

    if ((COORD_BUG(SYNC_LIES) || s->options.early) && j->count > 0 &&
        w->durable < j->first_lsn + j->count - 1)
        sim_after(s, 1, early, w, j->first_lsn + j->count - 1, w->incarnation);
    if (j->syncing != 0 || j->count == 0 || s->node[w->node].disk_hangs || !sync_is_due(w))
        return;
    j->next_us = 0;
    j->syncing = j->first_lsn + j->count - 1;
    sim_after(s, sim_range(s, 50, s->sync_us) + (slow > 0 ? sim_range(s, 0, slow) : 0), synced, w,
              0, w->incarnation);
}

bool disk_crashed(struct worker *w, bool power)
{
    struct disk *d = disk_of(w);
    struct journal *j = &w->journal;

    w->tail_lost = power;
    make_durable(w, power || COORD_BUG(SENT_BEFORE_WRITTEN)
                        ? (uint32_t)sim_range(w->sim, 0, j->count)
                        : j->count);
    bool forgets = power || j->count > 0;

    for (uint32_t i = 0; i < j->count; i++)
        disk_blob_drop(j->ops[i].object);
    j->first_lsn += j->count;
    j->count = 0;
    j->syncing = j->next_us = 0;
    poison(w);
    for (unsigned k = 0; k < w->sim->rows; k++) {
        if (!owns(w, k))
            continue;
        if (d->live.object[k] != d->durable.object[k])
            blob_set(&d->lost[k], d->live.object[k]);
        blob_set(&d->live.object[k], d->durable.object[k]);
        d->live.damaged[k] = d->durable.damaged[k];
        blob_set(&d->live.given[k], d->durable.given[k]);
        d->live.hints[k] = d->durable.hints[k];
        pages_copy(w->sim, w->node, k, PAGES_LIVE, PAGES_DURABLE);
        pages_check_complete(w->sim, w->node, k, "after a crash");
    }
    return forgets;
}

void disk_started(struct worker *w)
{
    struct sim *s = w->sim;

    for (unsigned p = 0; p < 1u << s->q_bits; p++) {
        struct vnode *v = &disk_of(w)->vnode[p];

        if (v->id == 0 || ring_worker_of(p, (uint16_t)s->workers) != w->index)
            continue;
        if (COORD_BUG(DOT_REUSED))
            v->reserved -= s->block;
        v->late_ms = node_wall_ms(s, w->node);
        v->purges = false;
        v->next = v->reserved + 1;
        v->reserved += s->block;
        v->reserving = false;
        /* What the power cut took from here may have reached others. Who goes on with the same id would
         * claim to have seen it, and would make them drop it. */
        if (w->tail_lost && !COORD_BUG(POWER_CUT_KEEPS_ID)) {
            uint64_t horizon_ms = v->horizon_ms;

            new_identity(s, v);
            if (!s->options.early)
                v->horizon_ms = horizon_ms; /* nothing as old as that was in the tail */
        }
    }
    w->tail_lost = false;
}

static void image_copy(struct image *to, const struct image *from)
{
    for (unsigned k = 0; k < SIM_ROWS; k++) {
        blob_set(&to->object[k], from->object[k]);
        blob_set(&to->given[k], from->given[k]);
        to->damaged[k] = from->damaged[k];
    }
    memcpy(to->hints, from->hints, sizeof to->hints);
}

void disk_wipe(struct sim *s, unsigned node)
{
    struct disk *d = &s->node[node].disk;
    static const struct image empty;

    ASSERT(!s->node[node].up);
    image_copy(&d->live, &empty);
    image_copy(&d->durable, &empty);
    for (unsigned k = 0; k < SIM_ROWS; k++) {
        blob_set(&d->flushed[k], NULL);
        blob_set(&d->lost[k], NULL);
    }
    for (unsigned k = 0; k < s->keys; k++)
        pages_erase(s, node, k);
    oracle_disk_replaced(s, node);
    memset(d->dirty_ms, 0, sizeof d->dirty_ms);
    if (!COORD_BUG(HORIZON_SURVIVES)) {
        memset(d->vnode, 0, sizeof d->vnode);
        return;
    }
    for (unsigned p = 0; p < SIM_PARTITIONS; p++)
        if (d->vnode[p].id != 0)
            new_identity(s, &d->vnode[p]);
}

void disk_backup(struct sim *s, unsigned node)
{
    struct disk *d = &s->node[node].disk;

    if (d->has_backup && sim_percent(s, 70))
        return; /* the older a backup, the more a node has forgotten that comes back with it */
    d->has_backup = true;
    image_copy(&d->backup, &d->durable);
    for (unsigned k = 0; k < s->keys; k++)
        pages_copy(s, node, k, PAGES_BACKUP, PAGES_DURABLE);
    memcpy(d->backup_vnode, d->vnode, sizeof d->vnode);
}

void disk_restore(struct sim *s, unsigned node)
{
    struct disk *d = &s->node[node].disk;

    ASSERT(!s->node[node].up);
    if (!d->has_backup)
        return;
    image_copy(&d->live, &d->backup);
    image_copy(&d->durable, &d->backup);
    memcpy(d->vnode, d->backup_vnode, sizeof d->vnode);
    for (unsigned k = 0; k < SIM_ROWS; k++) {
        blob_set(&d->flushed[k], d->backup.object[k]);
        pages_copy(s, node, k, PAGES_LIVE, PAGES_BACKUP);
        pages_copy(s, node, k, PAGES_DURABLE, PAGES_BACKUP);
        blob_set(&d->live.given[k], NULL);
        blob_set(&d->durable.given[k], NULL);
        d->dirty_ms[k] = 0;
    }
    oracle_disk_replaced(s, node);
    forfeit_note_restore(s, node);
    s->node[node].unnoticed = sim_percent(s, 40);
    for (unsigned p = 0; p < SIM_PARTITIONS; p++)
        if (d->vnode[p].id != 0 && !COORD_BUG(BACKUP_KEEPS_ID) && !s->node[node].unnoticed) {
            new_identity(s, &d->vnode[p]); /* the files are not the ones that it knew */
            d->vnode[p].standing = STANDING_AWAY;
        }
}

void disk_renew(struct sim *s, unsigned node, unsigned partition, uint64_t id)
{
    struct vnode *v = &s->node[node].disk.vnode[partition];

    if (v->id == id && id != 0 && !COORD_BUG(BACKUP_KEEPS_ID)) {
        new_identity(s, v);
        v->standing = STANDING_AWAY;
    }
}

void disk_damage(struct sim *s, unsigned node, unsigned key)
{
    struct disk *d = &s->node[node].disk;

    if (s->conf.leaf_bytes != 0 && sim_percent(s, 50) && pages_damage(s, node, key))
        note_damage(&s->node[node].worker[worker_of_key(s, node, key)], key);
    else if (d->durable.object[key] != NULL && d->durable.object[key] == d->live.object[key])
        d->durable.damaged[key] = d->live.damaged[key] = DAMAGED;
}

void disk_forget(struct sim *s, unsigned node, unsigned key)
{
    struct disk *d = &s->node[node].disk;

    blob_set(&d->live.object[key], NULL);
    blob_set(&d->durable.object[key], NULL);
    blob_set(&d->flushed[key], NULL);
    pages_erase(s, node, key);
    oracle_copy_lost(s, node, key);
    new_identity(s, &d->vnode[s->key[key].partition]);
}

unsigned disk_hints(const struct sim *s, unsigned node)
{
    unsigned count = 0;

    for (unsigned k = 0; k < s->rows; k++)
        count += (unsigned)__builtin_popcount(s->node[node].disk.live.hints[k]);
    return count;
}

void disk_purge(struct worker *w, unsigned partition)
{
    static struct object o;
    struct sim *s = w->sim;
    struct disk *d = &s->node[w->node].disk;
    uint64_t lsn;

    FOR_ROWS (s, partition, k) {
        const struct blob *b = d->live.object[k];

        if (b == NULL || b != d->flushed[k] || d->live.damaged[k] != SOUND || s->purges_paused)
            continue;
        ASSERT(object_open(&o, slice_of(b->bytes, b->len)) == 0);
        if (!horizon_purges(&o, node_wall_ms(s, w->node), d->vnode[partition].horizon_ms))
            continue;
        if (k < s->keys)
            check_purge(s, w->node, k);
        disk_drop(w, k, &lsn);
        worker_turn(w);
    }
}
