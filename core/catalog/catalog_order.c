/* The order of one replica, drafts of changes, and how a change is applied. See catalog_order.h. */
#include "core/catalog/catalog_impl.h"

#include "base/err.h"
#include "base/varint_record.h"
#include "core/planted.h"

// clang-format off
#define CATALOG_VOTE_FIELDS(F) \
    F(voter) F(inode) F(birth_ns) F(confirmed_ms) F(stamp) \
    F(promised.number) F(promised.tiebreak) F(accepted.number) F(accepted.tiebreak)
// clang-format on
VARINT_RECORD(catalog_vote, CATALOG_VOTE_FIELDS);

const struct catalog_order *catalog_order_of(const struct catalog *c)
{
    return &c->order;
}

uint64_t catalog_order_newest(const struct catalog *c)
{
    return max_u64(c->newest_stamp, c->order.stamp);
}

void catalog_order_note_loss(struct catalog *c)
{
    if (catalog_order_has_begun(c) || c->newest_stamp != 0)
        c->order.stamp = catalog_order_era_start(c->order.stamp ?: c->newest_stamp);
    c->vote.voter = 0;
}

void catalog_order_forget(struct catalog *c)
{
    catalog_register_drop_before(c, UINT64_MAX);
    c->order = (struct catalog_order){0};
    c->newest_stamp = c->vote.voter = 0;
    catalog_advance_head(c);
}

static void set_order(struct catalog *c, const struct catalog_order *order)
{
    uint64_t start = catalog_order_era_start(order->stamp);

    ASSERT(order->stamp > c->order.stamp);
    if (start > c->order.stamp && !COORD_BUG(CATALOG_KEEPS_EARLIER_ERA))
        catalog_register_drop_before(c, start);
    c->order = *order;
    catalog_advance_head(c);
}

/* Records. */

int catalog_order_encode(const struct catalog_order *order, struct buf *out)
{
    uint8_t bytes[1 + 3 * VARINT_MAX + LIMIT_REPLICAS * (NODE_ID_BYTES + VARINT_MAX)] = {
        RECORD_ORDER};
    uint8_t *end = varint_store(varint_store(bytes + 1, order->stamp), order->lone_founding);

    ASSERT(order->voter_count <= LIMIT_REPLICAS);
    end = varint_store(end, order->voter_count);
    for (uint32_t i = 0; i < order->voter_count; i++) {
        memcpy(end, order->voters[i].node.b, NODE_ID_BYTES);
        end = varint_store(end + NODE_ID_BYTES, order->voters[i].id);
    }
    return buf_append(out, bytes, (size_t)(end - bytes));
}

static bool unpack_order(struct slice *rest, struct catalog_order *order)
{
    uint64_t count;
    struct slice node;

    *order = (struct catalog_order){0};
    if (!varint_take(rest, &order->stamp) || catalog_order_era(order->stamp) == 0 ||
        order->stamp >= CATALOG_TIMESTAMP_MAX || !varint_take(rest, &order->lone_founding) ||
        !varint_take(rest, &count) || count > LIMIT_REPLICAS)
        return false;
    for (; order->voter_count < count; order->voter_count++) {
        struct catalog_voter *voter = &order->voters[order->voter_count];

        if (!slice_take(rest, NODE_ID_BYTES, &node) || !varint_take(rest, &voter->id))
            return false;
        memcpy(voter->node.b, node.data, NODE_ID_BYTES);
    }
    return true;
}

int catalog_order_take(struct catalog *c, struct slice *rest, bool is_complete)
{
    struct catalog_order order;

    if (!unpack_order(rest, &order))
        return -ERR_FORMAT;
    if (is_complete && order.stamp > c->order.stamp)
        set_order(c, &order);
    return 0;
}

struct catalog_vote *catalog_order_vote(struct catalog *c)
{
    return &c->vote;
}

int catalog_order_encode_vote(const struct catalog *c, struct buf *out)
{
    uint8_t bytes[1 + VARINT_RECORD_MAX(catalog_vote)] = {RECORD_VOTE};
    int rc = buf_append(out, bytes, 1 + catalog_vote_pack(&c->vote, bytes + 1).len);

    return rc != 0 ? rc : buf_append_string(out, buf_slice(&c->vote.change));
}

int catalog_order_take_vote(struct catalog *c, struct slice *rest)
{
    struct catalog_vote vote;
    struct slice change;

    if (!catalog_vote_unpack(rest, &vote) || !varint_take_string(rest, &change))
        return -ERR_FORMAT;
    if (change.len > 0 && buf_append(&vote.change, change.data, change.len) != 0)
        return -ERR_NOMEM;
    buf_free(&c->vote.change);
    c->vote = vote;
    return 0;
}

/* Drafts. */

struct catalog_draft catalog_draft_begin(const struct catalog *base, uint64_t seed)
{
    struct catalog *writes = catalog_new(seed, NULL, NULL);

    return (struct catalog_draft){base, writes, writes != NULL ? 0 : -ERR_NOMEM};
}

void catalog_draft_free(struct catalog_draft *d)
{
    catalog_free(d->writes);
    d->writes = NULL;
}

struct slice catalog_draft_get(const struct catalog_draft *d, enum catalog_kind kind,
                               struct slice name)
{
    const struct catalog_register *own =
        d->writes != NULL ? catalog_register_find(d->writes, kind, name) : NULL;

    return own != NULL ? own->value : catalog_register_value(d->base, kind, name);
}

void catalog_draft_put(struct catalog_draft *d, enum catalog_kind kind, struct slice name,
                       struct slice value)
{
    if (d->error == 0)
        d->error = catalog_register_set(d->writes, kind, name, value, 0);
}

void catalog_draft_fail(struct catalog_draft *d, int error)
{
    if (d->error == 0)
        d->error = error;
}

/* Changes. */

int catalog_order_encode_change(const struct catalog_draft *d, const struct catalog_order *result,
                                struct buf *out)
{
    int rc = d->error != 0 ? d->error : catalog_order_encode(result, out);

    for (enum catalog_kind kind = 0; kind < CATALOG_KINDS; kind++) {
        const struct catalog_register *r;

        for (uint64_t at = 0;
             rc == 0 && (r = catalog_register_next(d->writes, kind, &at)) != NULL;) {
            struct catalog_register stamped = *r;

            stamped.timestamp = result->stamp;
            rc = catalog_register_encode(&stamped, kind, true, out);
        }
    }
    return rc == 0 && buf_len(out) > CATALOG_CHANGE_MAX ? -ERR_LIMIT : rc;
}

static bool take_kind(struct slice *rest, enum catalog_record record)
{
    struct slice byte;

    return slice_take(rest, 1, &byte) && byte.data[0] == record;
}

static int take_writes(struct catalog *c, struct slice writes)
{
    int rc = 0;

    while (rc == 0 && writes.len > 0)
        rc = take_kind(&writes, RECORD_REGISTER)
                 ? catalog_register_take(c, &writes, true, CATALOG_FROM_LOCAL)
                 : -ERR_FORMAT;
    return rc;
}

int catalog_order_decode_change(struct slice change, struct catalog_order *result,
                                struct catalog_draft *d)
{
    if (!take_kind(&change, RECORD_ORDER) || !unpack_order(&change, result) ||
        catalog_order_revision(result->stamp) == 0)
        return -ERR_FORMAT;
    return d == NULL ? 0 : d->error != 0 ? d->error : take_writes(d->writes, change);
}

int catalog_order_apply(struct catalog *c, struct slice change)
{
    struct catalog_order result;

    if (!take_kind(&change, RECORD_ORDER) || !unpack_order(&change, &result))
        return -ERR_FORMAT;
    bool starts_era = catalog_order_era(result.stamp) > catalog_order_era(c->order.stamp);

    if (!starts_era && result.stamp != c->order.stamp + 1)
        return -ERR_FORMAT;
    int rc = take_writes(c, change);

    if (rc == 0 && starts_era)
        rc = catalog_register_restamp(c, result.stamp);
    if (rc == 0)
        set_order(c, &result);
    return rc;
}
