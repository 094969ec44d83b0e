/* What a write does to a mergeable state. */
#include "core/available/object/mergeable_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/object/hlc.h"
#include "core/planted.h"

#include <stdckdint.h>

/* Removing. */

/* The cells of an entry of a paged state come without their actors. */
static void note_removal(struct mergeable *s, uint64_t vnode, uint64_t ms)
{
    uint32_t at = mergeable_actor_at(s, vnode);

    if (at < s->actor_count && s->actors[at].seen.vnode == vnode && s->actors[at].removed_ms < ms)
        s->actors[at].removed_ms = ms;
}

/* Remove a live cell. Returns true if it stays, as a run that has been reset. */
static bool retire(struct mergeable *s, struct mergeable_cell *c, uint64_t now_ms)
{
    if (c->kind == MERGEABLE_VALUE) {
        note_removal(s, c->dot.vnode, now_ms);
        return false;
    }
    c->reset = c->total;
    c->reset_ms = now_ms;
    /* No other replica can know a run that this write has begun. */
    if (dot_equal(c->dot, s->write.dot) || COORD_BUG(RESET_DROPS_RUN))
        return false;
    s->reset_runs++;
    return true;
}

/* Remove the cells of a range that are not of the type `but`. Returns where the range ends now. */
static uint32_t remove_cells(struct mergeable *s, struct mergeable_range cells,
                             enum mergeable_type but, uint64_t now_ms)
{
    uint32_t kept = cells.first;

    for (uint32_t i = cells.first; i < cells.end; i++) {
        struct mergeable_cell *c = s->cells[i];

        if (c->type == but || !mergeable_is_live(c) || retire(s, c, now_ms))
            s->cells[kept++] = c;
    }
    if (kept < cells.end)
        memmove(s->cells + kept, s->cells + cells.end,
                (s->cell_count - cells.end) * sizeof(void *));
    s->cell_count -= cells.end - kept;
    return kept;
}

void mergeable_remove_cells(struct mergeable *s, uint64_t now_ms)
{
    remove_cells(s, (struct mergeable_range){0, s->cell_count}, MERGEABLE_NONE, now_ms);
}

/* The delete of the base takes the place of what it saw, so a newer SET survives it. */
void mergeable_keep_only(struct mergeable *s, enum mergeable_type type, uint64_t now_ms)
{
    remove_cells(s, (struct mergeable_range){0, s->cell_count}, type, now_ms);
    for (uint32_t i = 0; s->paged != NULL && i < s->paged->part_count; i++)
        if (s->paged->parts[i].size > 0 && s->paged->parts[i].type != type)
            mergeable_clear_part(s, &s->paged->parts[i], now_ms);
    if (s->has_base && type != MERGEABLE_STRING) {
        s->base_time = COORD_BUG(DELETE_TAKES_UNSEEN_SET)
                           ? hlc_later_than(s->write.time, s->base_time)
                           : hlc_later_than(0, s->base_time);
        s->has_base = s->base_assigned = false;
        s->base = slice_of(NULL, 0);
    }
    if (s->type != type) {
        s->type = MERGEABLE_NONE;
        s->size = 0;
    }
}

/* A hidden type must not appear when the visible one becomes empty. */
static void begin_change(struct mergeable *s)
{
    ASSERT(dot_valid(s->write.dot));
    if (!s->changed && !COORD_BUG(HIDDEN_TYPE_STAYS))
        mergeable_keep_only(s, s->type, s->write.now_ms);
    s->changed = true;
}

void mergeable_clear(struct mergeable *s)
{
    begin_change(s);
    mergeable_keep_only(s, MERGEABLE_NONE, s->write.now_ms);
}

void mergeable_expire(struct mergeable *s, uint64_t now_ms)
{
    mergeable_keep_only(s, MERGEABLE_NONE, now_ms);
}

static bool any_live(const struct mergeable *s, struct mergeable_range cells)
{
    for (uint32_t i = cells.first; i < cells.end; i++)
        if (mergeable_is_live(s->cells[i]))
            return true;
    return false;
}

static bool remove_inline(struct mergeable *s, struct slice name)
{
    if (!any_live(s, mergeable_find(s, s->type, name)))
        return false;
    begin_change(s);
    remove_cells(s, mergeable_find(s, s->type, name), MERGEABLE_NONE, s->write.now_ms);
    if (--s->size == 0)
        s->type = MERGEABLE_NONE;
    return true;
}

bool mergeable_remove(struct mergeable *s, struct slice name)
{
    struct mergeable_opened m;

    ASSERT(s->type != MERGEABLE_STRING);
    if (s->paged == NULL)
        return remove_inline(s, name);
    mergeable_open_member(s, mergeable_hash(name), &m);
    if (!remove_inline(&m.cells, name)) {
        mergeable_free(&m.cells);
        return false;
    }
    begin_change(s);
    mergeable_save_member(s, &m);
    return true;
}

void mergeable_set_expiry(struct mergeable *s, uint64_t expiry_ms)
{
    begin_change(s);
    /* A second change by the same write must not move ahead of the next write's time. */
    if (s->expiry_time != s->write.time)
        s->expiry_time = hlc_later_than(s->write.time, s->expiry_time);
    s->expiry_ms = expiry_ms;
}

/* Adding. */

static void become(struct mergeable *s, enum mergeable_type type)
{
    ASSERT(type != MERGEABLE_NONE);
    begin_change(s);
    if (s->type == MERGEABLE_NONE) {
        /* The write may be backdated, but a concurrent expiry asks for the real moment. */
        s->created = hlc_later_than(max_u64(s->write.time, s->write.now_ms << 16), s->created);
        if (s->expiry_ms != 0)
            mergeable_set_expiry(s, 0);
        else if (
            !COORD_BUG(
                HIDDEN_SET_EXPIRES_KEY)) /* a SET that the delete hides must not bring its expiry */
            s->expiry_time = max_u64(s->expiry_time, s->base_time);
    } else if (s->type != type) {
        mergeable_keep_only(s, type, s->write.now_ms);
    }
    s->type = type;
}

/* The member's place in the order of insertion. A new member is counted. */
static uint64_t enter_member(struct mergeable *s, struct mergeable_range cells)
{
    uint64_t position = UINT64_MAX;

    if (s->type == MERGEABLE_STRING) {
        s->size = 1;
        return 0;
    }
    if (!any_live(s, cells)) {
        s->size++;
        return ++s->last_position;
    }
    for (uint32_t i = cells.first; i < cells.end; i++)
        if (mergeable_is_live(s->cells[i]) && s->cells[i]->position < position)
            position = s->cells[i]->position;
    return position;
}

static bool make_room(struct mergeable *s)
{
    if (s->cell_count - s->reset_runs >= LIMIT_MERGEABLE_CELLS && !s->unlimited)
        mergeable_fail(s, -ERR_LIMIT);
    if (s->error != 0 || s->cell_count < s->cell_room)
        return s->error == 0;
    uint32_t room = 2 * s->cell_count + 4;
    struct mergeable_cell **cells = mergeable_alloc(s, room * sizeof(void *));

    if (cells == NULL)
        return false;
    if (s->cell_count > 0)
        memcpy(cells, s->cells, s->cell_count * sizeof(void *));
    s->cells = cells;
    s->cell_room = room;
    return true;
}

/* Insert a cell of this write among its member's. NULL after a failure. */
static struct mergeable_cell *add_cell(struct mergeable *s, struct mergeable_range *cells,
                                       enum mergeable_kind kind, struct slice name,
                                       uint64_t position)
{
    struct mergeable_cell *c = make_room(s) ? mergeable_alloc(s, sizeof *c) : NULL;
    uint32_t at = cells->first;

    if (c == NULL)
        return NULL;
    *c = (struct mergeable_cell){.type = (uint8_t)s->type,
                                 .kind = (uint8_t)kind,
                                 .name = mergeable_copy(s, name),
                                 .dot = s->write.dot,
                                 .time = s->write.time,
                                 .position = position};
    while (at < cells->end && mergeable_compare_cells(s->cells[at], c) < 0)
        at++;
    memmove(s->cells + at + 1, s->cells + at, (s->cell_count - at) * sizeof(void *));
    s->cells[at] = c;
    s->cell_count++;
    cells->end++;
    s->grown = true;
    return c;
}

typedef void write_fn(struct mergeable *s, enum mergeable_type type, struct slice name,
                      struct slice bytes);

static __attribute__((noinline)) void write_paged(struct mergeable *s, write_fn *write_inline,
                                                  struct slice name, struct slice bytes)
{
    struct mergeable_opened m;

    if (s->size == UINT32_MAX)
        mergeable_fail(s, -ERR_LIMIT);
    mergeable_open_member(s, mergeable_hash(name), &m);
    write_inline(&m.cells, s->type, name, bytes);
    mergeable_save_member(s, &m);
}

static inline void prepare_write(struct mergeable *s, enum mergeable_type type)
{
    if (s->store != NULL && s->cell_count > mergeable_inline_cells(s->store) && s->paged == NULL &&
        type != MERGEABLE_STRING) {
        begin_change(s);
        mergeable_make_paged(s);
    }
    become(s, type);
}

static inline void write_member(struct mergeable *s, write_fn *write_inline,
                                enum mergeable_type type, struct slice name, struct slice bytes)
{
    prepare_write(s, type);
    if (s->paged != NULL && type != MERGEABLE_STRING)
        write_paged(s, write_inline, name, bytes);
    else
        write_inline(s, type, name, bytes);
}

static void assign(struct mergeable *s, enum mergeable_type type, struct slice name,
                   struct slice bytes)
{
    struct mergeable_range cells = mergeable_find(s, type, name);
    bool existed = any_live(s, cells);
    uint64_t position = enter_member(s, cells);

    if (existed && type == MERGEABLE_SET && COORD_BUG(ADD_KEEPS_OLD_DOT))
        return;
    if (type != MERGEABLE_STRING || !COORD_BUG(SET_KEEPS_RUNS))
        cells.end = remove_cells(s, cells, MERGEABLE_NONE, s->write.now_ms);
    if (type == MERGEABLE_STRING) {
        s->base_time = hlc_later_than(s->write.time, s->base_time);
        s->base = mergeable_copy(s, bytes);
        s->has_base = s->base_assigned = true;
        /* A concurrent change of expiry belongs to the value that it saw. */
        mergeable_set_expiry(s, s->expiry_ms);
        return;
    }
    mergeable_see(s, s->write.dot);
    struct mergeable_cell *c = add_cell(s, &cells, MERGEABLE_VALUE, name, position);

    if (c == NULL)
        return;
    c->bytes = mergeable_copy(s, bytes);
    c->score_rule = s->score_rule;
}

void mergeable_assign(struct mergeable *s, enum mergeable_type type, struct slice name,
                      struct slice bytes)
{
    write_member(s, assign, type, name, bytes);
}

static void insert(struct mergeable *s, const struct mergeable_member *member)
{
    uint64_t last_position = max_u64(s->last_position, member->position);

    assign(s, s->type, member->name, member->bytes);
    struct mergeable_range cells = mergeable_find(s, s->type, member->name);

    for (uint32_t i = cells.first; i < cells.end; i++)
        if (mergeable_is_live(s->cells[i]))
            s->cells[i]->position = member->position;
    s->last_position = last_position;
}

void mergeable_insert(struct mergeable *s, enum mergeable_type type,
                      const struct mergeable_member *member)
{
    struct mergeable_opened m;

    prepare_write(s, type);
    if (s->paged == NULL) {
        insert(s, member);
        return;
    }
    if (s->size == UINT32_MAX)
        mergeable_fail(s, -ERR_LIMIT);
    mergeable_open_member(s, mergeable_hash(member->name), &m);
    insert(&m.cells, member);
    mergeable_save_member(s, &m);
}

void mergeable_replace(struct mergeable *s, struct mergeable *from)
{
    struct mergeable_member member;

    mergeable_clear(s);
    if (s->paged != NULL)
        mergeable_leave_pages(s);
    s->unlimited = true;
    for (uint32_t cursor = 0; mergeable_next(from, &cursor, &member);)
        mergeable_insert(s, from->type, &member);
    mergeable_set_expiry(s, from->expiry_ms);
    mergeable_summarize(s);
    if (from->error != 0)
        mergeable_fail(s, from->error);
    s->grown = false;
}

/* Increments. */

/* This vnode's run of that kind. One that has been reset is never continued: it may be pruned elsewhere. */
static struct mergeable_cell *own_run(const struct mergeable *s, struct mergeable_range cells,
                                      enum mergeable_kind kind)
{
    for (uint32_t i = cells.end; i > cells.first; i--) {
        struct mergeable_cell *c = s->cells[i - 1];

        if (c->kind == kind && mergeable_is_live(c) &&
            (c->dot.vnode == s->write.dot.vnode || COORD_BUG(RUN_SHARED)))
            return c;
    }
    return NULL;
}

static bool has_float_run(const struct mergeable *s, struct mergeable_range cells)
{
    for (uint32_t i = cells.first; i < cells.end; i++)
        if (s->cells[i]->kind == MERGEABLE_FLOAT_RUN && mergeable_is_live(s->cells[i]))
            return true;
    return false;
}

/* The run that takes an increment, and its new total. */
struct increment {
    enum mergeable_kind kind;
    struct mergeable_cell *run; /* NULL: a new one */
    struct mergeable_total total;
};

static bool as_integer(const struct mergeable *s, struct mergeable_range cells,
                       const struct slice *old, struct slice result, struct increment *out)
{
    int64_t from = 0, to, step;

    *out = (struct increment){.kind = MERGEABLE_INTEGER_RUN,
                              .run = own_run(s, cells, MERGEABLE_INTEGER_RUN)};
    return s->type != MERGEABLE_ZSET && !has_float_run(s, cells) &&
           (old == NULL || number_parse_int64(*old, &from)) && number_parse_int64(result, &to) &&
           !ckd_sub(&step, to, from) &&
           !ckd_add(&out->total.integer, out->run != NULL ? out->run->total.integer : 0, step);
}

static bool as_float(const struct mergeable *s, struct mergeable_range cells,
                     const struct slice *old, struct slice result, struct increment *out)
{
    real_t from = 0, total = 0, to;

    *out = (struct increment){.kind = MERGEABLE_FLOAT_RUN,
                              .run = own_run(s, cells, MERGEABLE_FLOAT_RUN)};
    if ((old != NULL && !mergeable_number(s->type, *old, &from)) ||
        !mergeable_number(s->type, result, &to))
        return false;
    if (out->run != NULL)
        total = mergeable_real(out->run, &out->run->total, REAL_EXTENDED);
    total = real_add(total, real_add(to, -from, REAL_EXTENDED), REAL_EXTENDED);
    if (!(total >= -__DBL_MAX__ && total <= __DBL_MAX__))
        return false;
    out->total.real[0] = (double)total;
    out->total.real[1] = (double)(total - out->total.real[0]); /* the difference is exact */
    return true;
}

static void increment(struct mergeable *s, enum mergeable_type type, struct slice name,
                      struct slice result)
{
    struct increment step;
    struct slice value;
    struct mergeable_range cells = mergeable_find(s, type, name);
    const struct slice *old = mergeable_value(s, type, cells, &value) ? &value : NULL;

    /* An infinite score cannot be a sum. */
    if ((!as_integer(s, cells, old, result, &step) && !as_float(s, cells, old, result, &step)) ||
        COORD_BUG(INCREMENT_ASSIGNS)) {
        assign(s, type, name, result);
        return;
    }
    uint64_t position = enter_member(s, cells);
    struct mergeable_cell *run =
        step.run != NULL ? step.run : add_cell(s, &cells, step.kind, name, position);

    if (run == NULL)
        return;
    run->total = step.total;
    run->total.n = COORD_BUG(RUN_SHARED) ? hlc_later_than(s->write.dot.n, run->reset.n + run->dot.n)
                                         : s->write.dot.n;
    run->time = s->write.time;
    if (step.kind == MERGEABLE_FLOAT_RUN) {
        run->bytes = mergeable_copy(s, result);
        run->basis = mergeable_basis(s, type, cells);
    }
}

void mergeable_increment(struct mergeable *s, enum mergeable_type type, struct slice name,
                         struct slice result)
{
    ASSERT(type != MERGEABLE_SET);
    write_member(s, increment, type, name, result);
}

/* Pruning. */

/* A vnode has its own latest write, and never continues a reset run. So no replica has an increment of that
 * run which the reset has not seen. */
void mergeable_drop_own_runs(struct mergeable *s)
{
    uint64_t removed_ms = 0;
    uint32_t kept = 0;

    if (s->error != 0 || s->reset_runs == 0)
        return;
    for (uint32_t i = 0; i < s->cell_count; i++) {
        struct mergeable_cell *c = s->cells[i];

        if (mergeable_is_live(c) ||
            (c->dot.vnode != s->write.dot.vnode && !COORD_BUG(FOREIGN_RUN_DROPPED)))
            s->cells[kept++] = c;
        else if (c->reset_ms > removed_ms)
            removed_ms = c->reset_ms;
    }
    if (kept == s->cell_count)
        return;
    s->reset_runs -= s->cell_count - kept;
    s->cell_count = kept;
    mergeable_see(s, s->write.dot);
    if (s->error == 0)
        note_removal(s, s->write.dot.vnode, removed_ms);
}

static bool is_behind(uint64_t ms, uint64_t horizon_ms)
{
    return (horizon_ms != 0 && ms <= horizon_ms) || COORD_BUG(PRUNED_EARLY);
}

void mergeable_prune_runs(struct mergeable *s, uint64_t horizon_ms)
{
    uint32_t kept = 0;

    if (s->reset_runs == 0)
        return;
    for (uint32_t i = 0; i < s->cell_count; i++)
        if (mergeable_is_live(s->cells[i]) || !is_behind(s->cells[i]->reset_ms, horizon_ms))
            s->cells[kept++] = s->cells[i];
    s->reset_runs -= s->cell_count - kept;
    s->cell_count = kept;
}

/* A paged state keeps its actors, because only a scan could tell which have cells. */
void mergeable_prune(struct mergeable *s, uint64_t horizon_ms)
{
    bool *needed = mergeable_alloc(s, s->actor_count);
    uint32_t kept = 0;

    mergeable_prune_runs(s, horizon_ms);
    if (s->error != 0 || s->paged != NULL)
        return;
    memset(needed, 0, s->actor_count);
    for (uint32_t i = 0; i < s->cell_count; i++)
        if (s->cells[i]->kind == MERGEABLE_VALUE)
            needed[mergeable_actor_at(s, s->cells[i]->dot.vnode)] = true;
    for (uint32_t i = 0; i < s->actor_count; i++)
        if (needed[i] || !is_behind(s->actors[i].removed_ms, horizon_ms))
            s->actors[kept++] = s->actors[i];
    s->actor_count = kept;
}
