/* The tree as an exchange sees it: which positions a node stands for, and what its children add up to.
 * See exchange.h. */
#include "core/available/antientropy/exchange_impl.h"

bool exchange_node_valid(uint32_t index, unsigned bits)
{
    return bits <= EXCHANGE_BITS && bits % EXCHANGE_FAN == 0 && (uint64_t)index >> bits == 0;
}

void exchange_node_range(const struct exchange *x, const struct node *n, struct position *first,
                         struct position *last)
{
    unsigned deep = x->mine.q_bits + n->bits;
    uint64_t prefix = (uint64_t)x->mine.partition << n->bits | n->index;
    uint64_t low = deep == 0 ? 0 : prefix << (64 - deep);

    ASSERT(exchange_node_valid(n->index, n->bits) && deep < 64);
    *first = position_from_high(low, 0);
    *last = position_from_high(low | (UINT64_MAX >> deep), 0xff);
}

/* Each range costs a wide exchange a long round trip, and a copy a commit. */
bool exchange_joins_ranges(const struct exchange *x)
{
    return exchange_is_wide(x) || exchange_copies(x);
}

bool exchange_extend_range(struct exchange *x, const struct node *n)
{
    struct position next = x->range.last, first, last;

    exchange_node_range(x, n, &first, &last);
    if (!exchange_joins_ranges(x) || !position_next(&next) || position_compare(&next, &first) != 0)
        return false;
    x->range.last = last;
    return true;
}

/* The child of a node that a position in it belongs to. */
static unsigned child_of(const struct exchange *x, const struct node *n, const struct position *pos)
{
    unsigned shift = 64 - (x->mine.q_bits + n->bits + EXCHANGE_FAN);

    return (unsigned)(position_high(pos) >> shift) & (EXCHANGE_CHILDREN - 1);
}

int exchange_leaf_bits(struct exchange *x, unsigned *leaf_bits)
{
    const uint64_t *leaves;
    int rc = x->host.leaves(x->host.arg, x->mine.partition, &leaves, leaf_bits);

    return rc == 0 ? 0 : exchange_fail(x, rc);
}

int exchange_rows(struct exchange *x, const struct node *n, uint32_t max,
                  struct exchange_entry *out)
{
    struct position first, last;

    exchange_node_range(x, n, &first, &last);
    int got = x->host.rows(x->host.arg, x->mine.partition, &first, &last, max, out);

    return got >= 0 ? got : exchange_fail(x, got);
}

static int sum_rows(struct exchange *x, const struct node *n, uint64_t sums[EXCHANGE_CHILDREN])
{
    struct position first, last;
    int got;

    exchange_node_range(x, n, &first, &last);
    do {
        got = x->host.rows(x->host.arg, x->mine.partition, &first, &last, EXCHANGE_CHUNK, x->chunk);
        if (got < 0)
            return exchange_fail(x, got);
        for (int i = 0; i < got; i++)
            sums[child_of(x, n, &x->chunk[i].pos)] += x->chunk[i].sum;
        if (got > 0)
            first = x->chunk[got - 1].pos;
    } while (got == EXCHANGE_CHUNK && position_next(&first) &&
             position_compare(&first, &last) <= 0);
    return 0;
}

int exchange_children(struct exchange *x, const struct node *n, uint64_t sums[EXCHANGE_CHILDREN])
{
    const uint64_t *leaves;
    unsigned leaf_bits, below;
    int rc = x->host.leaves(x->host.arg, x->mine.partition, &leaves, &leaf_bits);

    memset(sums, 0, EXCHANGE_CHILDREN * sizeof sums[0]);
    if (rc != 0)
        return exchange_fail(x, rc);
    if ((unsigned)n->bits + EXCHANGE_FAN > leaf_bits)
        return sum_rows(x, n, sums);
    below = leaf_bits - n->bits - EXCHANGE_FAN; /* bits from a child down to the leaves */
    uint64_t at = (uint64_t)n->index << (leaf_bits - n->bits);

    for (unsigned child = 0; child < EXCHANGE_CHILDREN; child++) {
        uint64_t end = at + (1ull << below);

        if (COORD_BUG(FOLD_DROPS_LEAF) && below > 0) {
            at++;
        }
        for (; at < end; at++)
            sums[child] += leaves[at];
    }
    return 0;
}

/* A replica that is being filled is written to as well. So it has a few rows nearly everywhere, and what it lacks
 * would be listed and looked up row by row: that takes the workers' time, ranges do not. Children that are empty
 * on its side alone tell. Not of one that is whole, or lacks a little: it is empty where both are. */
static bool is_sparse(const struct exchange *x, uint16_t empty_here, uint16_t empty_there)
{
    return (exchange_is_being_filled(x->mine.flags) &&
            __builtin_popcount(empty_here & ~empty_there) >= EXCHANGE_SPARSE) ||
           (exchange_is_being_filled(x->theirs_flags) &&
            __builtin_popcount(empty_there & ~empty_here) >= EXCHANGE_SPARSE);
}

/* A sparse node moves as one range, in both directions. But an interrupted fill leaves empty children too, beside full ones that
 * must not move again. Equal children show that. Writes can make them all differ, so the node must also be small here. */
bool exchange_moves_as_range(struct exchange *x, uint32_t asked, uint16_t differ,
                             uint16_t empty_there)
{
    uint16_t empty_here = x->asked_empty[asked];
    /* A node with a child that is empty on both sides is too small to be worth a long round trip. */
    uint16_t unequal = exchange_is_wide(x) ? differ : differ | empty_here;

    if (unequal != UINT16_MAX || !is_sparse(x, empty_here & differ, empty_there))
        return false;
    /* The rows here say nothing of a far peer's, and asking takes long. A fill ascends, so it leaves only the last children empty. */
    if (exchange_is_wide(x) && !exchange_is_being_filled(x->mine.flags) &&
        (empty_there | (empty_there - 1)) != UINT16_MAX)
        return true;
    return exchange_rows(x, &x->asked[asked], EXCHANGE_CHUNK, x->chunk) < EXCHANGE_CHUNK;
}
