/* Which vnode is compacted next. See compact.h. */
#include "store/compact.h"

#include "base/err.h"
#include "base/log.h"
#include "store/engine.h"
#include "store/room.h"

enum { LOOK_US = 100000, ERASURE_LOOK_US = 20000, JOURNAL_US = 120000000 };

void store_set_compaction(struct store *s, const struct compaction_conf *conf)
{
    s->compact.conf = *conf;
}

void store_compact(struct store *s)
{
    s->compact.asked_us = s->now_us;
    s->compact.look_us = 0;
    for (uint32_t p = 0; p < s->partitions; p++)
        if (s->vnodes[p] != NULL) {
            s->vnodes[p]->compaction.asked = true;
            store_flush(s, p, false);
        }
}

void store_erase(struct store *s)
{
    s->compact.erasure = COMPACT_MOVING_JOURNAL;
    s->compact.erasure_deadline_us = 0; /* s->now_us may be old */
    journal_begin_erasure(s->journal);
}

static void erase_vnodes(struct store *s)
{
    s->compact.erasure = COMPACT_ERASING;
    runs_begin_erasure();
    store_compact(s);
    for (uint32_t i = 0; i < s->open_count; i++)
        compaction_erase(&s->open[i]->compaction);
}

static bool has_pending_vnode(const struct store *s)
{
    for (uint32_t i = 0; i < s->open_count; i++) {
        const struct vnode *v = s->open[i];

        if (v->compaction.asked || v->compaction.running)
            return true;
    }
    return false;
}

static void advance_erasure(struct store *s)
{
    struct compact *c = &s->compact;
    struct journal_stats journal;

    c->erasure_look_us = s->now_us + ERASURE_LOOK_US;
    if (c->erasure_deadline_us == 0)
        c->erasure_deadline_us = s->now_us + JOURNAL_US;
    enum journal_erasure stage = journal_erasure(s->journal);

    journal_stats(s->journal, &journal);
    /* On a full disk, the compaction may make the room that the journal needs. */
    if (c->erasure == COMPACT_MOVING_JOURNAL && (stage != JOURNAL_ERASURE_MOVING || journal.full))
        erase_vnodes(s);
    if (c->erasure == COMPACT_ERASING && has_pending_vnode(s)) {
        c->erasure_deadline_us = s->now_us + JOURNAL_US;
        return;
    }
    if (stage != JOURNAL_ERASURE_NONE) {
        if (s->now_us < c->erasure_deadline_us && !journal.full && !engine_flush_is_stuck(s))
            return;
        log_warn("cannot erase the deleted values in %s, because the disk is full or too slow; run "
                 "clockwise compact again later",
                 s->journal_dir);
        s->stats.compaction.failed++;
    }
    c->erasure = COMPACT_NOT_ERASING;
    runs_end_erasure();
}

/* Deletes that came before the request free their pages only when they are flushed. */
static bool awaits_flush(const struct store *s, const struct vnode *v)
{
    return v->compaction.asked && !v->compaction.running && v->retry_us == 0 &&
           ((v->listed && v->live_since_us <= s->compact.asked_us) ||
            (v->frozen_lsn != 0 && v->frozen_since_us <= s->compact.asked_us));
}

static uint64_t due_us(struct store *s, struct vnode *v)
{
    if (v->ruined || (v->renewing && !v->compaction.running)) {
        /* A new ID takes only a moment, unless the disk is full. */
        if (v->compaction.erases && !v->ruined && v->retry_us == 0)
            return COMPACTION_NEVER;
        s->stats.compaction.failed += v->compaction.erases;
        v->compaction.asked = v->compaction.erases = false;
        return COMPACTION_NEVER;
    }
    if (awaits_flush(s, v))
        return COMPACTION_NEVER;
    const struct compaction_format format = {runs_choose_encoding(!s->conf.no_compression),
                                             s->flush_conf.btree_bytes};

    compaction_set_format(&v->compaction, format, &v->runs);
    return compaction_due(&v->compaction, &s->compact.conf, s->now_us, v->file_bytes,
                          v->free_bytes);
}

/* The smallest copy goes first: on a nearly full disk, it makes room for the larger ones. */
static struct vnode *choose(struct store *s)
{
    struct vnode *best = NULL;

    for (uint32_t i = 0; i < s->open_count; i++) {
        struct vnode *v = s->open[i];

        if (due_us(s, v) <= s->now_us &&
            (best == NULL || v->file_bytes - v->free_bytes < best->file_bytes - best->free_bytes))
            best = v;
    }
    return best;
}

void compact_turn(struct store *s)
{
    struct compact *c = &s->compact;
    struct vnode *v = c->chosen ? s->vnodes[c->partition] : NULL;

    if (c->erasure != COMPACT_NOT_ERASING && s->now_us >= c->erasure_look_us)
        advance_erasure(s);
    /* Jobs of a compaction never follow each other directly, so a flush can start between them. */
    if (v != NULL && (v->want & VNODE_COMPACT || (v->busy && v->work.todo & VNODE_COMPACT)))
        return;
    if (v == NULL || !v->compaction.running) {
        if (s->now_us < c->look_us)
            return;
        v = choose(s);
        c->chosen = v != NULL;
        c->partition = v != NULL ? v->partition : 0;
        c->look_us = s->now_us + LOOK_US;
    }
    if (v == NULL || due_us(s, v) > s->now_us || (v->busy && v->work.todo & VNODE_REPLACE))
        return;
    compaction_start(&v->compaction, &c->conf, room_needed(s), false);
    engine_submit_with_room(s, v, VNODE_COMPACT);
}

void compact_collect(struct store *s, struct vnode *v)
{
    compaction_collect(&v->compaction, &s->compact.conf, s->now_us, &v->env, &s->stats.compaction,
                       "vnode", v->partition);
    if (v->compaction.job.status != -ERR_BUSY)
        s->compact.look_us = 0;
}
