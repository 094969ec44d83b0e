/* The plain reads of one event-loop iteration share a message to each replica. Runs in workers and in the simulator.
 *
 *   OPEN ──end of the iteration, or full──► SENT ──COMPARED, the hedge delay, or a broken link──► ENDING
 *
 * The coordinator keeps each object that it has read, and sends the keys and digests in one COMPARE. The replica reads each key as
 * for a READ. If it has the same digest, two primaries agree, and the kept object is the answer. Any other read starts again
 * alone (get.h), which merges, repairs and hedges. */
#include "core/available/coord/coord_impl.h"

#include "base/err.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/available/coord/coord_change.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_event.h"

enum {
    SHARE_READS = 256,
    SHARE_BYTES = 128 << 10,
    READ_BYTES = 4096, /* of a key and its object; a longer one costs more to copy than to send */
};

/* In share.kept. The object follows. */
struct kept_read {
    struct asker asker;
    uint64_t deadline_us;
    uint32_t object_len;
    uint8_t r, pr;
};

/* In COMPARE.reads: digest(8), then the varints flags, list and first of a READ, and its key. */
static bool take_read(struct slice *rest, struct msg_READ *read, uint64_t *digest)
{
    uint64_t flags, list, first;
    struct slice bytes;

    if (!slice_take(rest, 8, &bytes) || !varint_take(rest, &flags) || !varint_take(rest, &list) ||
        !varint_take(rest, &first) || !varint_take_string(rest, &read->key))
        return false;
    *digest = load_le64(bytes.data);
    read->flags = READ_DIGEST | (flags & READ_SUMMARY);
    read->list = (uint32_t)list;
    read->first = (uint32_t)first;
    return true;
}

/* The coordinator. */

void coord_share_release(struct coord *c, struct request *r)
{
    c->shares.reads -= r->u.share.count;
    buf_free(&r->u.share.asked);
    buf_free(&r->u.share.kept);
    coord_release(c, r);
}

static void enter(struct coord *c, struct request *r, enum share_stage next, uint64_t due_us)
{
    ASSERT(r->kind == REQUEST_SHARE && next > r->u.share.stage);
    for (uint32_t i = 0; r->u.share.stage == SHARE_OPEN && i < c->shares.open_count; i++)
        if (c->shares.open[i] == r)
            c->shares.open[i] = c->shares.open[--c->shares.open_count];
    r->u.share.stage = next;
    table_schedule(&c->table, r, due_us);
}

static void send_share(struct coord *c, struct request *r)
{
    const struct msg m = {
        .kind = MSG_COMPARE,
        .u.COMPARE = {.request = r->id, .epoch = r->epoch, .reads = buf_slice(&r->u.share.asked)}};

    r->start_us = c->now_us;
    enter(c, r, SHARE_SENT, min_u64(c->now_us + coord_hedge_us(c), r->deadline_us));
    if (coord_send(c, r->member[0], r->worker[0], &m) != 0)
        enter(c, r, SHARE_ENDING, c->now_us);
}

static struct request *open_share(struct coord *c, const struct place *place, uint16_t member,
                                  uint16_t worker)
{
    struct request *r;

    for (uint32_t i = 0; i < c->shares.open_count; i++) {
        r = c->shares.open[i];
        if (r->member[0] == member && r->worker[0] == worker && r->epoch == place->epoch)
            return r;
    }
    if (c->shares.open_count == COORD_SHARES || (r = table_take(&c->table, REQUEST_SHARE)) == NULL)
        return NULL;
    r->member[0] = member;
    r->worker[0] = (uint8_t)worker;
    r->epoch = place->epoch;
    r->deadline_us = UINT64_MAX;
    r->u.share = (struct share){.stage = SHARE_OPEN};
    table_schedule(&c->table, r, c->now_us);
    return c->shares.open[c->shares.open_count++] = r;
}

/* The primary that a single read would ask first, unless there is any doubt about one. */
static struct request *find_share(struct coord *c, const struct place *place)
{
    for (uint8_t i = 0; i < place->n; i++) {
        uint16_t member = place->walk->member[i];

        if (i == place->self || c->suspicions[member].until_us > c->now_us ||
            c->lacking[member].until_us > c->now_us || ring_is_degraded(c->view, member))
            continue;
        uint16_t worker = coord_worker_at(c, member, place->partition);

        if (c->host.reachable(c->host.arg, member, worker))
            return open_share(c, place, member, worker);
    }
    return NULL;
}

bool coord_share_read(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_GET *get, struct slice object, uint64_t deadline_us)
{
    const struct kept_read kept = {*asker, deadline_us, (uint32_t)object.len, get->r, get->pr};
    struct request *r;

    /* A lone read gains nothing. The requester of another data centre may get another index meanwhile. */
    if ((c->shares.this_turn++ == 0 && !c->shares.is_busy && !c->conf.shares_lone_reads) ||
        get->key.len + object.len > READ_BYTES || c->shares.reads >= c->table.count ||
        (asker->remote && asker->member >= c->local_members) || !c->shares.is_spoken ||
        (r = find_share(c, place)) == NULL)
        return false;
    struct share *s = &r->u.share;
    uint8_t *ask = buf_reserve(&s->asked, 8 + 4 * VARINT_MAX + get->key.len);
    uint8_t *keep = buf_reserve(&s->kept, sizeof kept + object.len);
    uint32_t list = coord_is_sloppy(place) ? 0 : place->walk->print;

    if (ask == NULL || keep == NULL)
        return false;
    store_le64(ask, object.len > 0 ? object_digest(&c->mine) : 0);
    uint8_t *end = varint_store(ask + 8, get->flags & GET_SUMMARY ? READ_SUMMARY : 0);

    end = varint_store(varint_store(end, list),
                       list != 0 ? coord_first_print(c, place, place->walk) : 0);
    buf_filled(&s->asked, (size_t)(varint_store_string(end, get->key) - ask));
    slice_copy(mempcpy(keep, &kept, sizeof kept), object);
    buf_filled(&s->kept, sizeof kept + object.len);
    r->deadline_us = min_u64(r->deadline_us, deadline_us);
    c->shares.reads++;
    if (++s->count == SHARE_READS || buf_len(&s->kept) + buf_len(&s->asked) >= SHARE_BYTES)
        send_share(c, r);
    return true;
}

/* Returns false if the read must wait for a free slot. */
static bool read_alone(struct coord *c, struct kept_read *kept, const struct msg_READ *read,
                       bool is_late)
{
    const struct msg_GET get = {.key = read->key,
                                .flags = read->flags & READ_SUMMARY ? GET_SUMMARY : 0,
                                .r = kept->r,
                                .pr = kept->pr};
    struct place place;
    int rc = -ERR_STALE;

    kept->asker.is_alone = true;
    kept->asker.is_late = is_late;
    c->object_of = 0;
    if (coord_place(c, get.key, &place) && (place.mine || !kept->asker.remote))
        rc = place.mine ? coord_get_here(c, &kept->asker, &place, &get, kept->deadline_us)
                        : coord_forward_get(c, &kept->asker, &place, &get);
    if (rc == -ERR_BUSY && c->now_us < kept->deadline_us)
        return false;
    if (rc != 0)
        coord_answer_get(c, &kept->asker, &(struct coord_reply){.status = rc});
    return true;
}

/* `agreed` has a byte for each read, or none. */
static void end_reads(struct coord *c, struct request *r, struct slice agreed)
{
    struct share *s = &r->u.share;

    ASSERT(s->stage == SHARE_ENDING && (agreed.len == 0 || agreed.len == s->count));
    for (uint32_t i = 0; s->count > 0; i++, s->count--, c->shares.reads--) {
        struct slice asked = buf_slice(&s->asked);
        struct kept_read kept;
        struct msg_READ read;

        memcpy(&kept, buf_head(&s->kept), sizeof kept);
        ASSERT(take_read(&asked, &read, &(uint64_t){0}));
        if (agreed.len > 0 && (agreed.data[i] == 1 || COORD_BUG(SHARED_READ_IGNORES_ANSWER))) {
            const struct slice object = slice_of(buf_head(&s->kept) + sizeof kept, kept.object_len);

            coord_count(c, COORD_GET, 1);
            coord_answer_get(c, &kept.asker,
                             &(struct coord_reply){.is_own = true, .object = object});
        } else if (!read_alone(c, &kept, &read, s->is_late)) {
            table_schedule(&c->table, r, c->now_us + AGAIN_US);
            return;
        }
        buf_consume(&s->asked, buf_len(&s->asked) - asked.len);
        buf_consume(&s->kept, sizeof kept + kept.object_len);
    }
    coord_share_release(c, r);
}

void coord_share_continue(struct coord *c, struct request *r)
{
    if (r->u.share.stage == SHARE_OPEN) {
        send_share(c, r);
        return;
    }
    if (r->u.share.stage == SHARE_SENT) {
        r->u.share.is_late = true;
        enter(c, r, SHARE_ENDING, UINT64_MAX);
    }
    end_reads(c, r, slice_of(NULL, 0));
}

void coord_share_link_down(struct coord *c, struct request *r, uint16_t member, uint16_t worker)
{
    if (r->u.share.stage == SHARE_SENT && r->member[0] == member && r->worker[0] == worker)
        enter(c, r, SHARE_ENDING, c->now_us);
}

void coord_share_take_answer(struct coord *c, const struct asker *from,
                             const struct msg_COMPARED *m)
{
    struct request *r = table_find(&c->table, m->request);

    if (r == NULL || r->kind != REQUEST_SHARE || r->u.share.stage != SHARE_SENT ||
        r->member[0] != from->member || m->agreed.len != r->u.share.count) {
        coord_count(c, COORD_LATE_ANSWER, 1);
        return;
    }
    latency_add(&c->latency, c->now_us - r->start_us);
    enter(c, r, SHARE_ENDING, UINT64_MAX);
    end_reads(c, r, m->agreed);
}

bool coord_has_unsent_reads(const struct coord *c)
{
    return c->shares.open_count > 0;
}

/* The replica. */

void coord_share_serve(struct coord *c, const struct asker *asker, const struct msg_COMPARE *m)
{
    struct slice rest = m->reads;
    uint8_t agreed[SHARE_READS];
    uint32_t done = 0;

    for (uint32_t count = LIMIT_PREFETCH; count == LIMIT_PREFETCH && done < SHARE_READS;) {
        struct position positions[LIMIT_PREFETCH];
        struct msg_READ reads[LIMIT_PREFETCH];
        uint64_t digests[LIMIT_PREFETCH];

        static_assert(SHARE_READS % LIMIT_PREFETCH == 0, "the last group fits into the answer");
        for (count = 0; count < LIMIT_PREFETCH; count++) {
            reads[count] = (struct msg_READ){.epoch = m->epoch};
            if (!take_read(&rest, &reads[count], &digests[count]))
                break;
            positions[count] = position_of(reads[count].key);
        }
        if (c->host.prefetch != NULL && count > 1)
            c->host.prefetch(c->host.arg, positions, count);
        for (uint32_t i = 0; i < count; i++) {
            struct msg_READ_DONE own = {0};
            int rc = coord_read_own(c, asker, &positions[i], &reads[i], &own);

            agreed[done++] = rc == 0 && own.status == 0 && own.digest == digests[i];
        }
    }
    coord_count(c, COORD_READ, done);
    coord_tell(
        c, asker,
        &(struct msg){.kind = MSG_COMPARED, .u.COMPARED = {m->request, slice_of(agreed, done)}});
}
