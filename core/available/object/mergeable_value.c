/* What a member of a mergeable state is worth: its newest value, plus the increments since the resets. */
#include "core/available/object/mergeable_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/planted.h"

#include <stdckdint.h>

double mergeable_score(struct slice bytes)
{
    uint64_t bits = load_le64(bytes.data);
    double score;

    memcpy(&score, &bits, sizeof score);
    return score;
}

struct slice mergeable_score_bytes(double score, uint8_t bytes[8])
{
    uint64_t bits;

    memcpy(&bits, &score, sizeof bits);
    store_le64(bytes, bits);
    return slice_of(bytes, 8);
}

bool mergeable_number(enum mergeable_type type, struct slice bytes, real_t *number)
{
    if (type == MERGEABLE_ZSET)
        *number = mergeable_score(bytes);
    else if (!real_parse(bytes, number))
        return false;
    return __builtin_isfinite(*number);
}

uint64_t mergeable_basis(const struct mergeable *s, enum mergeable_type type,
                         struct mergeable_range cells)
{
    uint64_t basis = type == MERGEABLE_STRING && s->has_base
                         ? hash64_seed(s->base.data, s->base.len, s->base_time)
                         : 0;

    for (uint32_t i = cells.first; i < cells.end; i++) {
        const struct mergeable_cell *c = s->cells[i];
        uint8_t bytes[32];

        store_le64(store_le64(bytes, c->dot.vnode), c->dot.n);
        store_le64(store_le64(bytes + 16, c->total.n), c->reset.n);
        if (mergeable_is_live(c))
            basis = hash64_seed(bytes, sizeof bytes, basis);
    }
    return basis;
}

/* Add the integer runs. False if the result is outside 64 bits. Only the final sum counts: one run may
 * undo the overflow of another. */
static bool add_integers(const struct mergeable *s, struct mergeable_range cells, int64_t *sum)
{
    int wraps = 0;

    for (uint32_t i = cells.first; i < cells.end; i++) {
        const struct mergeable_cell *c = s->cells[i];

        if (c->kind != MERGEABLE_INTEGER_RUN || !mergeable_is_live(c))
            continue;
        if (ckd_add(sum, *sum, c->total.integer))
            wraps += c->total.integer > 0 ? 1 : -1;
        if (!COORD_BUG(RESET_IGNORED) && ckd_sub(sum, *sum, c->reset.integer))
            wraps += c->reset.integer > 0 ? -1 : 1;
    }
    return wraps == 0;
}

real_t mergeable_real(const struct mergeable_cell *run, const struct mergeable_total *t,
                      enum real_precision precision)
{
    return run->kind == MERGEABLE_FLOAT_RUN ? real_add(t->real[0], t->real[1], precision)
                                            : (real_t)t->integer;
}

static real_t add_reals(const struct mergeable *s, struct mergeable_range cells, real_t sum,
                        enum real_precision precision)
{
    for (uint32_t i = cells.first; i < cells.end; i++) {
        const struct mergeable_cell *c = s->cells[i];

        if (c->kind == MERGEABLE_VALUE || !mergeable_is_live(c))
            continue;
        real_t gain = real_add(mergeable_real(c, &c->total, precision),
                               -mergeable_real(c, &c->reset, precision), precision);

        sum = real_add(sum, gain, precision);
    }
    return sum;
}

/* Redis rounds after each increment. So the result of the last one is the value, unless other writes were
 * concurrent. */
static bool last_result(const struct mergeable *s, enum mergeable_type type,
                        struct mergeable_range cells, struct slice *bytes)
{
    uint64_t basis = mergeable_basis(s, type, cells);

    for (uint32_t i = cells.first; i < cells.end; i++) {
        const struct mergeable_cell *c = s->cells[i];

        if (c->kind == MERGEABLE_FLOAT_RUN && mergeable_is_live(c) && c->basis == basis) {
            *bytes = c->bytes;
            return true;
        }
    }
    return false;
}

/* A value that is not a finite number hides concurrent increments. */
static struct slice add_runs(struct mergeable *s, enum mergeable_type type,
                             struct mergeable_range cells, const struct slice *value, bool floats,
                             enum real_precision precision)
{
    char text[NUMBER_FLOAT_SIZE];
    real_t real = 0;
    int64_t integer = 0;
    struct slice result;

    if (floats && last_result(s, type, cells, &result))
        return result;
    if (!floats && (value == NULL || number_parse_int64(*value, &integer)) &&
        add_integers(s, cells, &integer))
        return mergeable_copy(s, number_format_int64(integer, text));
    if (value != NULL && !mergeable_number(type, *value, &real))
        return *value;
    real = add_reals(s, cells, real, precision);
    return mergeable_copy(s, type == MERGEABLE_ZSET
                                 ? mergeable_score_bytes((double)real, (uint8_t *)text)
                                 : real_format(real, text));
}

/* Concurrent scores take effect in the order of their times, each by its rule. */
static const struct slice *combine_scores(const struct mergeable *s, struct mergeable_range cells)
{
    const struct mergeable_cell *last = NULL, *next;
    const struct slice *score = NULL;

    for (;; last = next) {
        next = NULL;
        for (uint32_t i = cells.first; i < cells.end; i++) {
            const struct mergeable_cell *c = s->cells[i];

            if (c->kind == MERGEABLE_VALUE && (last == NULL || DOT_IS_NEWER(c, last)) &&
                (next == NULL || DOT_IS_NEWER(next, c)))
                next = c;
        }
        if (next == NULL)
            return score;
        if (score == NULL || next->score_rule == MERGEABLE_REPLACES ||
            (next->score_rule == MERGEABLE_RAISES) ==
                (mergeable_score(next->bytes) > mergeable_score(*score)))
            score = &next->bytes;
    }
}

static bool compute_value(struct mergeable *s, enum mergeable_type type,
                          struct mergeable_range cells, enum real_precision precision,
                          struct slice *bytes)
{
    const struct slice *value = type == MERGEABLE_STRING && s->has_base ? &s->base : NULL;
    const struct mergeable_cell *newest = NULL;
    bool runs = false, floats = false;

    for (uint32_t i = cells.first; i < cells.end; i++) {
        const struct mergeable_cell *c = s->cells[i];

        if (c->kind != MERGEABLE_VALUE) {
            runs |= mergeable_is_live(c);
            floats |= mergeable_is_live(c) && c->kind == MERGEABLE_FLOAT_RUN;
        } else if (newest == NULL || DOT_IS_NEWER(c, newest) != COORD_BUG(OLDER_VALUE_SHOWN)) {
            newest = c;
            value = &c->bytes;
        }
    }
    if (newest != NULL && newest->score_rule != MERGEABLE_REPLACES &&
        !COORD_BUG(SCORE_RULE_IGNORED))
        value = combine_scores(s, cells);
    if (!runs && value == NULL)
        return false;
    *bytes = runs ? add_runs(s, type, cells, value, floats, precision) : *value;
    return s->error == 0;
}

bool mergeable_value(struct mergeable *s, enum mergeable_type type, struct mergeable_range cells,
                     struct slice *bytes)
{
    return compute_value(s, type, cells, REAL_EXTENDED, bytes);
}

bool mergeable_other_score(struct mergeable *s, const struct mergeable_member *member,
                           struct mergeable_member *other)
{
    *other = *member;
    return compute_value(s, MERGEABLE_ZSET, mergeable_find(s, MERGEABLE_ZSET, member->name),
                         REAL_QUAD, &other->bytes) &&
           mergeable_score(other->bytes) != mergeable_score(member->bytes);
}

bool mergeable_get(struct mergeable *s, struct slice name, struct slice *bytes)
{
    if (s->paged != NULL && s->type > MERGEABLE_STRING)
        return mergeable_get_paged(s, name, bytes);
    return mergeable_value(s, s->type, mergeable_find(s, s->type, name), bytes);
}

bool mergeable_next(struct mergeable *s, uint32_t *cursor, struct mergeable_member *member)
{
    ASSERT(s->type != MERGEABLE_STRING);
    if (s->paged != NULL)
        mergeable_fail(s, -ERR_VERSION);
    while (*cursor < s->cell_count) {
        const struct mergeable_cell *first = s->cells[*cursor];
        struct mergeable_range cells = {*cursor, *cursor};

        *member = (struct mergeable_member){.name = first->name, .position = UINT64_MAX};
        do {
            const struct mergeable_cell *c = s->cells[cells.end++];

            if (mergeable_is_live(c) && c->position < member->position)
                member->position = c->position;
        } while (cells.end < s->cell_count &&
                 mergeable_compare_members(first, s->cells[cells.end]) == 0);
        *cursor = cells.end;
        if (first->type == s->type && mergeable_value(s, s->type, cells, &member->bytes))
            return true;
    }
    return false;
}
