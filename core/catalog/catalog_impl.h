/* What the files of one replica share. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_IMPL_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_IMPL_H

#include "base/hashmap.h"
#include "base/number.h"
#include "core/catalog/catalog_library.h"
#include "core/catalog/catalog_log.h"
#include "core/catalog/catalog_order.h"

/* No clock gets here, so adding to a timestamp cannot overflow. */
#define CATALOG_TIMESTAMP_MAX (UINT64_C(1) << 62)

enum catalog_record {
    RECORD_CUTOFFS = 1,
    RECORD_SCRIPT = 2,
    RECORD_NAME = 3,
    RECORD_REGISTER = 4,
    RECORD_OFFER = 5,
    RECORD_LOADERS = 6,
    RECORD_ORDER = 7,
    RECORD_VOTE = 8
};

/* They replace the tombstones of scripts: each removes all scripts whose timestamp is not above it. */
struct cutoffs {
    uint64_t evicted, flushed[LIMIT_DATABASES];
};

struct catalog_registers {
    struct hashmap by_name;
    struct catalog_log log;
    struct catalog_usage usage;
};

/* The scripts and each kind of register have a log. No position is in two of them. */
struct catalog {
    uint64_t seed;
    void (*changed)(void *arg);
    void *arg;

    uint64_t clock; /* the highest timestamp that it has seen */
    uint64_t head;

    struct cutoffs cutoffs;
    uint64_t flushed_everywhere; /* the lowest of cutoffs.flushed */
    struct hashmap by_name, by_text;
    struct catalog_log scripts;
    size_t loaded_bytes, cached_bytes, text_bytes, loads_bytes;
    size_t database_bytes[LIMIT_DATABASES]; /* of the scripts that each keeps loaded */
    uint64_t turnover; /* the bytes of all scripts that it has ever added, counted as cached */

    struct catalog_registers registers[CATALOG_KINDS];
    size_t register_bytes;
    struct hashmap functions;

    struct catalog_order order;
    uint64_t newest_stamp; /* of any register */
    struct catalog_vote vote;
};

static inline uint64_t catalog_advance_head(struct catalog *c)
{
    if (c->changed != NULL)
        c->changed(c->arg);
    return ++c->head;
}

static inline uint64_t catalog_next_timestamp(const struct catalog *c, uint64_t wall_ms)
{
    return max_u64(c->clock + 1, wall_ms * 1000);
}

/* catalog_register.c. */

/* The bytes of its record, roughly. */
size_t catalog_register_size(const struct catalog_register *r);
int catalog_register_encode(const struct catalog_register *r, enum catalog_kind kind,
                            bool with_value, struct buf *out);

/* Merge a record, from after its first byte. The errors are those of catalog_merge(). */
int catalog_register_take(struct catalog *c, struct slice *rest, bool with_value, uint32_t source);

/* Give all older registers this timestamp. After -ERR_NOMEM, call it again. */
int catalog_register_restamp(struct catalog *c, uint64_t stamp);
void catalog_register_drop_before(struct catalog *c, uint64_t timestamp);

/* catalog_order.c. The records are taken from after their first byte. */

int catalog_order_encode(const struct catalog_order *order, struct buf *out);

/* `is_complete`: this replica has merged all that the sender had. */
int catalog_order_take(struct catalog *c, struct slice *rest, bool is_complete);
int catalog_order_take_vote(struct catalog *c, struct slice *rest);

/* catalog_library.c. */

struct catalog_indexed {
    struct hashmap_node node;
    const struct catalog_register *library;
    struct catalog_function function;
};

/* `entries` has room for each function of the library. */
void catalog_library_index(struct catalog *c, const struct catalog_register *library,
                           struct catalog_indexed *entries);

#endif
