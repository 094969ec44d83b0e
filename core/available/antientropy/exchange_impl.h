/* Inside of struct exchange, for the files exchange*.c alone: everyone else uses exchange.h. */
#ifndef CLOCKWISE_CORE_EXCHANGE_IMPL_H
#define CLOCKWISE_CORE_EXCHANGE_IMPL_H

#include "base/row_batch.h"
#include "base/varint.h"
#include "core/available/antientropy/exchange.h"

#include "base/check.h"
#include "base/err.h"
#include "core/planted.h"

enum {
    EXCHANGE_MAGIC = 0x45584348,
    EXCHANGE_LEVELS = EXCHANGE_BITS / EXCHANGE_FAN + 1,
    /* Depth first: each level has at most the children of one batch on the stack. */
    EXCHANGE_STACK = EXCHANGE_LEVELS * EXCHANGE_WIDE_NODES * EXCHANGE_CHILDREN,
    EXCHANGE_CHUNK = EXCHANGE_WIDE_ROWS + 1,     /* rows read at once */
    EXCHANGE_OBJECTS = EXCHANGE_WIDE_BATCH / 32, /* in one message; an object is larger than that */
    EXCHANGE_NODE_BYTES = 4 + EXCHANGE_CHILDREN * EXCHANGE_SUM_BYTES
};

/* What is waited for. The initiator and the responder have states of their own. */
enum exchange_state {
    XSTATE_IDLE,
    /* Initiator, for the peer. */
    XSTATE_OPENING,
    XSTATE_COMPARING,
    XSTATE_LISTING,
    XSTATE_BURYING,
    XSTATE_PULLING,
    XSTATE_PUSHING,
    XSTATE_COPYING,
    /* Initiator, for its worker. */
    XSTATE_LOOKING,
    XSTATE_DROPPING,
    XSTATE_APPENDING,
    XSTATE_MERGING,       /* what was pulled */
    XSTATE_LOOKING_AGAIN, /* at what has come of that */
    XSTATE_FETCHING,      /* what is to be pushed */
    XSTATE_TAKING_BACK,   /* what came back from a push */
    XSTATE_DROPPING_SENT, /* what the peer calls dead */
    /* Responder, for the peer. */
    XSTATE_SERVING,
    /* Responder, for its worker. */
    XSTATE_SERVE_LOOK,
    XSTATE_SERVE_FETCH,
    XSTATE_SERVE_MERGE,
    XSTATE_SERVE_DROP,
    XSTATE_OVER
};

struct node {
    uint32_t index;
    uint8_t bits;
    bool empty_here, empty_there; /* this side, the other side has nothing in it */
    bool sparse; /* one side, which is being filled, has little of what the other has */
};

enum diff_kind {
    DIFF_NONE,
    DIFF_DEAD_THERE,
    DIFF_DEAD_HERE,
    DIFF_PULL,
    DIFF_PUSH,
    DIFF_BOTH,  /* push, and take back what comes of it */
    DIFF_PULLED /* look whether this side has more than what it has pulled */
};

struct diff {
    struct position pos;
    uint64_t digest; /* of the version that is dead; else of the other side's */
    uint8_t kind;    /* enum diff_kind */
    bool mutual;     /* each side may lack something of the other's version */
};

/* A range that is moved without lists. */
struct range {
    bool pull, push; /* still to do */
    bool push_first;
    struct position pull_at, push_at, last;
};

/* The merge of `batch` at the own worker. */
struct exchange_merge {
    uint32_t flags; /* enum repair_flags */
    bool paused;
    uint64_t pause_us, deadline_us;
    struct buf took, objects; /* of all answers so far, if the first had pending objects */
};

/* See exchange_copy.c. */
struct exchange_copy {
    uint32_t max_bytes; /* see exchange_set_copy_bytes() */
    bool is_asked;
    struct buf arrived, taken; /* the next batch, or empty; the one that the worker has got */
    struct row_batch rows;     /* of `taken`, from left_out on */
    struct buf left_out;       /* a byte for each row, up to the last one that needs a merge */
};

struct exchange {
    uint32_t magic;
    uint32_t number;
    struct exchange_host host;
    struct exchange_side mine;
    uint32_t theirs_flags;
    uint64_t theirs_horizon_ms, theirs_behind_ms;
    uint64_t theirs_as_of_ms; /* by its own clock; 0: not told */
    uint64_t theirs_topology, theirs_rows;
    struct exchange_progress theirs_progress;
    enum exchange_state state;
    enum exchange_outcome outcome;
    int error;
    bool led;      /* begun here */
    bool partial;  /* something could not be mended */
    bool deferred; /* the pages of a large collection are still in transit */
    bool peer_lacks_watermark;
    enum exchange_clocks clocks;
    struct exchange_stats stats;

    uint32_t stack_count;
    uint32_t asked_count; /* nodes of the COMPARE or LIST under way */
    uint32_t window;      /* see exchange_set_window() */
    bool list_full;       /* of the LISTED in the making */
    struct range range;
    uint32_t diff_count;
    bool want_whole; /* of the push under way */
    uint32_t mine_count, theirs_count;
    struct buf wire;  /* a message in the making */
    struct buf batch; /* the objects under way */
    struct exchange_merge merge;
    struct exchange_copy copy;
    struct node stack[EXCHANGE_STACK];
    struct node asked[EXCHANGE_WIDE_NODES];
    uint16_t asked_empty[EXCHANGE_WIDE_NODES]; /* children with nothing here */
    struct diff diff[EXCHANGE_LIST];           /* ascending by position */
    struct exchange_entry mine_list[EXCHANGE_LIST], theirs_list[EXCHANGE_LIST];
    struct exchange_entry chunk[EXCHANGE_CHUNK];
};

/* --- exchange.c --- */

/* By what both ends have said: are clocks right? */
void exchange_look_at_clocks(struct exchange *x);
/* The trees differ. Notes whether the peer has a watermark, and returns whether the exchange may go on. */
bool exchange_check_watermark(struct exchange *x);
/* The exchange is over. Returns error, for who wants to pass it on. */
int exchange_fail(struct exchange *x, int error);
/* Send; an error of the host ends the exchange. */
void exchange_send(struct exchange *x, const struct repair *m);
/* Ask the own worker; likewise. `state` is what is waited for. */
void exchange_ask(struct exchange *x, enum exchange_state state, const struct repair *m);
/* Append to wire; false: no memory, and the exchange is over. */
bool exchange_put(struct exchange *x, const void *bytes, size_t len);
/* Decode entries into out (at most max): ascending, within the partition. Their number, or -1. */
int exchange_entries(const struct exchange *x, struct slice bytes, struct exchange_entry *out,
                     uint32_t max);
/* Are these positions, ascending, within the partition, at most max? */
bool exchange_positions_valid(const struct exchange *x, struct slice bytes, uint32_t max);
bool exchange_drops_valid(const struct exchange *x, struct slice bytes, uint32_t max);
/* Do bytes consist of encoded objects of this range, at most EXCHANGE_OBJECTS? */
bool exchange_objects_valid(struct slice bytes, const struct position *first,
                            const struct position *last, uint32_t *count);
/* The next encoded object of a batch; false at its end. The batch has been checked. */
bool exchange_next_object(struct slice *bytes, struct slice *object);
uint64_t exchange_count_objects(struct slice bytes);
/* Of the objects of x->batch that took says are dead: their drops, into wire. Returns how many, counts
 * news and failures; -1 if took does not fit. */
int exchange_collect(struct exchange *x, struct slice took, uint64_t *news);

/* --- exchange_merge.c --- */

/* Ask the own worker to merge x->batch. */
void exchange_merge(struct exchange *x, enum exchange_state state, uint32_t flags);
/* true: *answer is now that for the whole batch. false: the exchange pauses, or has failed. */
bool exchange_merge_ends(struct exchange *x, struct repair_MERGED *answer);
void exchange_merge_free(struct exchange *x);

/* --- exchange_copy.c --- */

/* Does the initiator pull its ranges as row batches? */
bool exchange_copies(const struct exchange *x);
/* x->range is new. Extend it to the end of the partition if this side has little there. */
void exchange_copy_widen(struct exchange *x);
/* Go on with a copy, or with `may_begin` start one for x->range. False: there is nothing to do, and nothing in flight. */
bool exchange_copy_step(struct exchange *x, bool may_begin);
int exchange_copy_receive(struct exchange *x, const struct repair_ROWS *m);
void exchange_copy_appended(struct exchange *x, const struct repair_APPENDED *m);
void exchange_copy_free(struct exchange *x);

/* --- exchange_tree.c --- */

/* First and last position of a node. */
void exchange_node_range(const struct exchange *x, const struct node *n, struct position *first,
                         struct position *last);
/* Does the initiator move adjacent nodes as one range? If so, the second adds a node to x->range if that ends just before it. */
bool exchange_joins_ranges(const struct exchange *x);
bool exchange_extend_range(struct exchange *x, const struct node *n);
/* Is the index of a node of this depth possible, and the depth too? */
bool exchange_node_valid(uint32_t index, unsigned bits);
/* Sums of the 16 children of a node, from leaves where they are deep enough, else from rows. 0 or an
 * error of the host, which has ended the exchange. */
int exchange_children(struct exchange *x, const struct node *n, uint64_t sums[EXCHANGE_CHILDREN]);
/* The rows of a node, at most max: their number, or an error. */
int exchange_rows(struct exchange *x, const struct node *n, uint32_t max,
                  struct exchange_entry *out);
/* Does the node lie deep enough that its sum takes rows? */
int exchange_leaf_bits(struct exchange *x, unsigned *leaf_bits);
/* After COMPARED: does x->asked[asked] move whole, without lists? Also true if an error has ended the exchange. */
bool exchange_moves_as_range(struct exchange *x, uint32_t asked, uint16_t differ,
                             uint16_t empty_there);

static inline uint64_t exchange_cut(uint64_t sum)
{
    return sum & ((1ull << 8 * EXCHANGE_SUM_BYTES) - 1);
}

/* --- exchange_lead.c: the initiator --- */

int exchange_lead(struct exchange *x, const struct repair *m);
void exchange_lead_answer(struct exchange *x, const struct repair *m);
/* This end has no room for what it was sent. */
void exchange_lead_full(struct exchange *x);

/* --- exchange_follow.c: the responder --- */

int exchange_follow(struct exchange *x, const struct repair *m);
void exchange_follow_answer(struct exchange *x, const struct repair *m);
void exchange_follow_full(struct exchange *x);

static inline bool exchange_is_being_filled(uint32_t flags)
{
    return (flags & (EXCHANGE_WHOLE | EXCHANGE_SURPLUS | EXCHANGE_FULL)) == 0;
}

/* Two surplus vnodes meet if one node has an old ring. Each could be deleted because the other has its data. */
static inline void exchange_end_with_equal_roots(struct exchange *x)
{
    x->state = XSTATE_OVER;
    x->outcome =
        x->mine.flags & x->theirs_flags & EXCHANGE_SURPLUS ? EXCHANGE_PARTIAL : EXCHANGE_AGREEMENT;
}

static inline bool exchange_is_wide(const struct exchange *x)
{
    return x->window > EXCHANGE_BATCH;
}

static inline uint32_t exchange_batch_bytes(const struct exchange *x)
{
    return exchange_is_wide(x) ? x->window : EXCHANGE_BATCH;
}

#endif
