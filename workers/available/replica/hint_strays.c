/* Hints for nodes that the ring does not name any more. See hint_strays.h. Knows no network. */
#include "workers/available/replica/hint_strays.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "core/available/handoff/handoff.h"
#include "core/ring/datacenter.h"

#include <string.h>

enum {
    LOOKS = 32,  /* targets looked for in one call: each goes through a write buffer */
    BATCHES = 8, /* read in one call */
    BATCH = 256, /* hints taken from the store at once */
};

struct batch {
    uint64_t before_ms; /* those made earlier are taken */
    bool younger;       /* there are others */
    uint32_t count;
    struct position pos[BATCH];
};

void hint_strays_look(struct hint_strays *s)
{
    memset(s, 0, sizeof *s);
}

void hint_strays_expect(struct hint_strays *s, uint64_t due_ms)
{
    s->left = true;
    if (due_ms < s->due_ms)
        s->due_ms = due_ms;
}

static void take_hint(void *arg, const struct position *pos, uint64_t time_ms)
{
    struct batch *b = arg;

    ASSERT(b->count < BATCH);
    if (time_ms < b->before_ms)
        b->pos[b->count++] = *pos;
    else
        b->younger = true;
}

static void next_partition(struct hint_strays *s)
{
    s->partition++;
    memset(&s->target, 0, sizeof s->target);
    memset(&s->cursor, 0, sizeof s->cursor);
}

static void next_target(struct hint_strays *s)
{
    memset(&s->cursor, 0, sizeof s->cursor);
    for (int i = NODE_ID_BYTES - 1; i >= 0; i--)
        if (++s->target.b[i] != 0)
            return;
    next_partition(s);
}

/* Remove a batch of what is owed to s->target, and add their number to *total. Returns as store_hint_scan(). */
static int drop_batch(struct hint_strays *s, struct store *store, uint64_t before_ms,
                      uint32_t *total)
{
    struct batch b = {.before_ms = before_ms};
    uint32_t partition = s->partition, dropped = 0;
    struct node_id target = s->target;
    int rc = store_hint_scan(store, partition, target.b, &s->cursor, BATCH, take_hint, &b);

    for (uint32_t i = 0; (rc >= 0 || rc == -ERR_COLD) && i < b.count; i++)
        dropped += store_hint_remove(store, partition, target.b, &b.pos[i]) == 0;
    s->left |= b.younger || dropped < b.count || rc == -ERR_IO;
    if (rc != 0 && rc != -ERR_COLD)
        next_target(s);
    *total += dropped;
    return rc;
}

static bool is_named(const struct ring_view *view, const struct node_id *target)
{
    uint64_t datacenter = handoff_datacenter_of(target);
    uint8_t site = datacenter != 0 ? datacenter_find(view, datacenter) : DATACENTER_NONE;

    return (site != DATACENTER_NONE && site != 0) || ring_find(view, target) != RING_NO_OWNER;
}

uint32_t hint_strays_turn(struct hint_strays *s, struct store *store, const struct ring_view *view,
                          uint64_t now_ms, uint64_t age_ms)
{
    uint64_t before_ms = now_ms > age_ms ? now_ms - age_ms : 0;
    uint32_t dropped = 0, batches = 0;

    if (now_ms < s->due_ms)
        return 0;
    for (uint32_t i = 0; i < LOOKS && batches < BATCHES; i++) {
        if (s->partition >= 1u << view->q_bits) {
            uint64_t due_ms = s->left ? now_ms + age_ms : UINT64_MAX;

            hint_strays_look(s);
            s->due_ms = due_ms;
            break;
        }
        int rc = store_vnode_id(store, s->partition) == 0
                     ? -ERR_NOTFOUND
                     : store_hint_target(store, s->partition, s->target.b);

        if (rc == -ERR_COLD)
            break;
        if (rc != 0) {
            s->left |= rc == -ERR_IO;
            if (rc != -ERR_NOTFOUND)
                log_error("cannot read the hints of partition %u: %s", s->partition, err_text(rc));
            next_partition(s);
        } else if (is_named(view, &s->target)) {
            next_target(s);
        } else {
            if (drop_batch(s, store, before_ms, &dropped) == -ERR_COLD)
                break;
            batches++;
        }
    }
    return dropped;
}
