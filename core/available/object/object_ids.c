/* Which requests an object remembers (struct request_id). Runs in workers and in the simulator. */
#include "core/available/object/object_codec.h"

#include "base/check.h"
#include "core/planted.h"

void object_dots(const struct object *o, const struct causal *but, struct object_dots *out)
{
    struct sibling s;

    out->count = 0;
    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (but == NULL || !causal_covers(but, s.dot))
            out->dot[out->count++] = s.dot;
}

static bool is_among(const struct object_dots *dots, struct dot dot)
{
    for (uint32_t low = 0, high = dots->count; low < high;) {
        uint32_t middle = (low + high) / 2;
        int order = dot_order(dots->dot[middle], dot);

        if (order == 0)
            return true;
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return false;
}

void object_ids_alive(const struct object *o, bool alive[LIMIT_IDS])
{
    struct object_dots dots;

    object_dots(o, NULL, &dots);
    for (uint32_t i = 0; i < o->id_count; i++)
        alive[i] = is_among(&dots, o->ids[i].dot);
}

/* The oldest of the n newest. There are at least so many. */
static struct request_id nth_newest(const struct request_id *ids, uint32_t count, uint32_t n)
{
    const struct request_id *newest[LIMIT_IDS + 1]; /* in their order */
    uint32_t found = 0;

    ASSERT(n > 0 && n <= count && n <= LIMIT_IDS);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t at = found;

        for (; at > 0 && DOT_IS_NEWER(&ids[i], newest[at - 1]); at--)
            newest[at] = newest[at - 1];
        newest[at] = &ids[i];
        found += found < n;
    }
    return *newest[n - 1];
}

/* Values of those that go may still be there, so that no heir is to hear of them. */
static uint32_t keep_what_fits(struct request_id *ids, uint32_t count)
{
    struct request_id oldest = nth_newest(ids, count, LIMIT_IDS);
    uint32_t kept = 0;

    for (uint32_t i = 0; i < count && kept < LIMIT_IDS; i++)
        if (!DOT_IS_NEWER(&oldest, &ids[i]))
            ids[kept++] = ids[i];
    return kept;
}

/* Which go depends on what is newer, and on what is alive, alone: so it does not matter where and when one is
 * forgotten. */
uint32_t object_ids_forget(struct request_id *ids, uint32_t count, const struct object_dots *alive,
                           const struct request_heir *heir)
{
    if (count <= LIMIT_IDS_RECENT)
        return count;
    struct request_id recent = nth_newest(ids, count, LIMIT_IDS_RECENT);
    uint32_t kept = 0;

    for (uint32_t first = 0, end = 0; first < count; first = end) {
        const struct request_id *oldest = &ids[first];
        bool stays = false;

        for (; end < count && ids[end].id == ids[first].id; end++) {
            stays |= !DOT_IS_NEWER(&recent, &ids[end]) ||
                     (is_among(alive, ids[end].dot) && !COORD_BUG(RECEIPT_FOR_LIVING));
            if (DOT_IS_NEWER(oldest, &ids[end]))
                oldest = &ids[end];
        }
        if (stays) {
            memmove(&ids[kept], &ids[first], (end - first) * sizeof ids[0]);
            kept += end - first;
        } else if (heir != NULL) {
            heir->take(heir->arg, oldest);
        }
    }
    return kept <= LIMIT_IDS ? kept : keep_what_fits(ids, kept);
}
