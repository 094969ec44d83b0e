/* Converts between objects and the siblings of a backup. Runs in workers and in the admin tool. */
#include "core/available/object/object_backup.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"
#include "core/available/object/hlc.h"
#include "core/available/object/object_codec.h"
#include "core/available/object/object_mergeable.h"

int object_backup_add(struct buf *out, const struct object_backup_sibling *s)
{
    uint8_t head[1 + 2 * VARINT_MAX] = {(uint8_t)s->kind};

    if (s->kind == OBJECT_BACKUP_DELETED)
        return buf_append(out, head, 1);
    uint8_t *end = varint_store(varint_store(head + 1, s->expiry_ms), s->value.len);
    int rc = buf_append(out, head, (size_t)(end - head));

    return rc != 0 ? rc : buf_append(out, s->value.data, s->value.len);
}

bool object_backup_take(struct slice *rest, struct object_backup_sibling *s)
{
    if (rest->len == 0)
        return false;
    struct slice after = slice_of(rest->data + 1, rest->len - 1);

    *s = (struct object_backup_sibling){.kind = rest->data[0], .value = slice_of(after.data, 0)};
    if (s->kind == OBJECT_BACKUP_VALUE || s->kind == OBJECT_BACKUP_COLLECTION) {
        if (!varint_take(&after, &s->expiry_ms) || !varint_take_string(&after, &s->value))
            return false;
    } else if (s->kind != OBJECT_BACKUP_DELETED) {
        return false;
    }
    if (s->expiry_ms > INT64_MAX || s->value.len > LIMIT_VALUE)
        return false;
    *rest = after;
    return true;
}

/* The oldest live plain sibling that is newer than *s, or than nothing if `first`. */
static bool next_live(const struct object *o, uint64_t now_ms, bool first, struct sibling *s)
{
    struct sibling previous = *s, candidate;
    bool found = false;

    for (size_t cursor = 0; object_next(o, &cursor, &candidate);) {
        if (candidate.flags & SIBLING_MERGEABLE || !sibling_is_live(&candidate, now_ms) ||
            (!first && !DOT_IS_NEWER(&candidate, &previous)))
            continue;
        if (!found || DOT_IS_NEWER(s, &candidate))
            *s = candidate;
        found = true;
    }
    return found;
}

/* Append the live plain siblings. *last is the newest, or all zero. */
static int add_plain(const struct object *o, uint64_t now_ms, struct buf *out, struct sibling *last)
{
    int rc = 0;

    *last = (struct sibling){0};
    while (rc == 0 && next_live(o, now_ms, last->dot.vnode == 0, last))
        rc = object_backup_add(out, &(struct object_backup_sibling){OBJECT_BACKUP_VALUE,
                                                                    last->expiry_ms, last->value});
    return rc;
}

/* Earlier releases cannot read the cells of ZADD GT and LT, so a state with any is saved with its resulting scores. */
static int encode_without_score_rules(struct mergeable *state, struct buf *out)
{
    struct mergeable plain = {.write = {.dot = {OBJECT_BACKUP_ID, 1}, .time = 1}};
    bool has_rule = false;

    for (uint32_t i = 0; i < state->cell_count; i++)
        has_rule |= state->cells[i]->score_rule != MERGEABLE_REPLACES;
    if (has_rule)
        mergeable_replace(&plain, state);
    int rc = mergeable_encode(has_rule ? &plain : state, out);

    mergeable_free(&plain);
    return rc;
}

/* A restore needs only the members. */
static int add_collection(struct mergeable *state, struct buf *out)
{
    struct buf encoded = {0};

    mergeable_prune(state, UINT64_MAX);
    int rc = encode_without_score_rules(state, &encoded);
    struct slice value = buf_slice(&encoded);

    if (rc == 0 && value.len > LIMIT_VALUE)
        rc = -ERR_LIMIT;
    if (rc == 0)
        rc = object_backup_add(out, &(struct object_backup_sibling){OBJECT_BACKUP_COLLECTION,
                                                                    state->expiry_ms, value});
    buf_free(&encoded);
    return rc;
}

int object_backup_encode_state(const struct object *o, struct mergeable *state, uint64_t now_ms,
                               struct buf *out)
{
    struct object_backup_sibling shown = {.kind = OBJECT_BACKUP_VALUE,
                                          .expiry_ms = state->expiry_ms};
    struct sibling last;

    if (state->type != MERGEABLE_STRING)
        return state->paged != NULL ? -ERR_VERSION : add_collection(state, out);
    if (!mergeable_get(state, slice_str(""), &shown.value))
        return state->error;
    int rc = add_plain(o, now_ms, out, &last);

    if (rc == 0 && (last.dot.vnode == 0 || last.expiry_ms != shown.expiry_ms ||
                    !slice_equal(last.value, shown.value)))
        rc = object_backup_add(out, &shown);
    return rc;
}

static int add_mergeable(const struct object *o, uint64_t now_ms, struct buf *out)
{
    struct mergeable state;
    int rc = object_mergeable_load(o, now_ms, &state);

    rc = rc != 0 ? rc : object_backup_encode_state(o, &state, now_ms, out);
    mergeable_free(&state);
    return rc;
}

int object_backup_encode(const struct object *o, uint64_t now_ms, struct buf *out)
{
    struct sibling s;
    bool visible = object_winner(o, now_ms, &s, NULL);

    if (visible && object_is_mergeable(o))
        return add_mergeable(o, now_ms, out);
    int rc = add_plain(o, now_ms, out, &s);

    if (rc == 0 && s.dot.vnode != 0 && !visible)
        rc = object_backup_add(out, &(struct object_backup_sibling){.kind = OBJECT_BACKUP_DELETED});
    return rc;
}

/* Encode the siblings of `old` whose dots have an ID from `low` to `high`. */
static uint8_t *copy_siblings(uint8_t *p, const struct object *old, uint64_t low, uint64_t high)
{
    struct sibling s;

    for (size_t cursor = 0; object_next(old, &cursor, &s);)
        if (s.dot.vnode >= low && s.dot.vnode <= high)
            p = object_encode_sibling(p, &s);
    return p;
}

static uint8_t *encode_restored(uint8_t *p, struct slice siblings, struct dot dot)
{
    for (struct object_backup_sibling from; object_backup_take(&siblings, &from); dot.n++) {
        struct sibling s = {
            .dot = dot, .time = dot.n, .expiry_ms = from.expiry_ms, .value = from.value};

        if (from.kind == OBJECT_BACKUP_DELETED) {
            s.flags = SIBLING_TOMBSTONE | SIBLING_EXPIRY_CHANGED;
            s.expiry_time = s.time;
        }
        p = object_encode_sibling(p, &s);
    }
    return p;
}

static uint64_t later(uint64_t time, uint64_t than)
{
    return time > than ? time : than + 1;
}

/* The version vector of a paged state covers all its cells, so it removes them without a look at the pages. */
static void drop_pages(struct mergeable *state)
{
    mergeable_clear(state);
    state->paged = NULL;
    for (uint32_t i = 0; i < state->actor_count; i++)
        state->actors[i].removed_ms = state->write.now_ms;
}

/* One write replaces the old state by the members of the saved one. */
static int restore_collection(const struct object *old, struct slice saved, struct dot dot,
                              struct buf *out)
{
    struct object_write w = {.dot = dot, .time = dot.n, .sibling_limit = LIMIT_SIBLINGS};
    struct mergeable state, from = {0};
    struct buf value = {0};
    int rc = object_mergeable_load(old, hlc_ms(dot.n), &state);

    mergeable_join(&from, saved);
    if (rc == 0 && (from.error != 0 || from.type <= MERGEABLE_STRING))
        rc = from.error == -ERR_NOMEM ? from.error : -ERR_INVAL;
    if (rc == 0) {
        state.write = (struct mergeable_write){dot, dot.n, hlc_ms(dot.n)};
        if (state.paged != NULL)
            drop_pages(&state);
        mergeable_replace(&state, &from);
        rc = object_mergeable_store(&state, 0, &value, &w);
    }
    rc = rc != 0 ? rc : object_put(old, &w, out, NULL);
    mergeable_free(&state);
    mergeable_free(&from);
    buf_free(&value);
    return rc;
}

int object_backup_restore(const struct object *old, uint32_t part, struct slice siblings,
                          uint64_t time, struct buf *out, struct dot *last)
{
    uint64_t id = OBJECT_BACKUP_ID + part, highest = causal_highest(&old->causal, id);
    struct object_backup_sibling parsed;
    struct slice rest = siblings;
    struct causal context, restored;
    struct sibling s;
    uint32_t count = 0, kept = 0, collections = 0;
    uint8_t *base;

    for (; count <= LIMIT_SIBLINGS_MERGED && object_backup_take(&rest, &parsed); count++)
        collections += parsed.kind == OBJECT_BACKUP_COLLECTION;
    /* A client's context can claim any counter, but no timestamp has one of the two highest bits. */
    if (count == 0 || rest.len > 0 || part >= OBJECT_BACKUP_PARTS ||
        (collections > 0 && (count > 1 || part > 0)) || (highest | old->causal.time) >> 61 != 0)
        return -ERR_INVAL;
    for (size_t cursor = 0; part > 0 && object_next(old, &cursor, &s);)
        kept += s.dot.vnode != id;
    if (count + kept > LIMIT_SIBLINGS_MERGED)
        return -ERR_LIMIT;

    time = later(later(time, old->causal.time), highest);
    *last = (struct dot){id, time + count - 1};
    if (collections > 0)
        return restore_collection(old, parsed.value, *last, out);
    causal_clear(&restored);
    ASSERT(causal_raise(&restored, id, last->n) == 0);
    causal_copy(&context, &old->causal);
    if (causal_join(&context, &restored) > 0 && kept > 0)
        object_cover(&context, old, old, *last);

    struct object_front front = {old->key, &context, old->ids, old->id_count, count + kept};
    size_t bytes =
        siblings.len + (size_t)count * OBJECT_SIBLING_MAX + (kept > 0 ? old->encoded.len : 0);
    int rc = object_reserve(out, object_bound(&front, bytes), &base);

    if (rc != 0)
        return rc;
    uint8_t *first = object_encode_front(base, &front), *p = first;

    if (kept > 0)
        p = copy_siblings(p, old, 0, id - 1);
    p = encode_restored(p, siblings, (struct dot){id, time});
    if (kept > 0)
        p = copy_siblings(p, old, id + 1, UINT64_MAX);
    object_encode_format(base, first, p);
    object_encode_finish(base, p);
    buf_filled(out, (size_t)(p - base));
    return 0;
}

void object_page_encode(const struct object_page *page, uint8_t out[OBJECT_PAGE_HEADER])
{
    uint8_t *p = store_le64(store_le64(out, page->epoch), page->horizon_ms);

    *p++ = page->standing;
    *p++ = page->write_quorum;
    *p++ = page->more;
    memcpy(p, page->next.b, POSITION_BYTES);
}

bool object_page_take(struct slice *rest, struct object_page *page)
{
    const uint8_t *p = rest->data;

    if (rest->len < OBJECT_PAGE_HEADER)
        return false;
    *page = (struct object_page){.epoch = load_le64(p),
                                 .horizon_ms = load_le64(p + 8),
                                 .standing = p[16],
                                 .write_quorum = p[17],
                                 .more = p[18] != 0};
    memcpy(page->next.b, p + 19, POSITION_BYTES);
    *rest = slice_of(p + OBJECT_PAGE_HEADER, rest->len - OBJECT_PAGE_HEADER);
    return true;
}
