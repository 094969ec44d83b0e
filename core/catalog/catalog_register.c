/* The registers of one replica, and their merge. See catalog_register.h. */
#include "core/catalog/catalog_impl.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/planted.h"

#define VERSION_HEAD 17

/* The name and the value follow the functions. */
struct stored {
    struct hashmap_node node;
    struct catalog_register r;
    size_t function_count;
    struct catalog_indexed functions[];
};

struct catalog_usage catalog_register_usage(const struct catalog *c, enum catalog_kind kind)
{
    return c->registers[kind].usage;
}

size_t catalog_register_size(const struct catalog_register *r)
{
    return 1 + VERSION_HEAD + r->name.len + r->value.len;
}

static struct stored *find_stored(const struct catalog *c, enum catalog_kind kind,
                                  struct slice name)
{
    struct stored *s =
        hashmap_find(&c->registers[kind].by_name, hash64_seed(name.data, name.len, c->seed));

    while (s != NULL && !slice_equal(s->r.name, name))
        s = hashmap_find_next(&s->node);
    return s;
}

const struct catalog_register *catalog_register_find(const struct catalog *c,
                                                     enum catalog_kind kind, struct slice name)
{
    const struct stored *s = find_stored(c, kind, name);

    return s != NULL ? &s->r : NULL;
}

struct slice catalog_register_value(const struct catalog *c, enum catalog_kind kind,
                                    struct slice name)
{
    const struct stored *s = find_stored(c, kind, name);

    return s != NULL ? s->r.value : slice_str("");
}

const struct catalog_register *catalog_register_next(const struct catalog *c,
                                                     enum catalog_kind kind, uint64_t *position)
{
    const struct stored *s = catalog_log_after(&c->registers[kind].log, *position);

    if (s == NULL)
        return NULL;
    *position = s->r.position;
    return &s->r;
}

/* Merging. */

static struct stored *copy_register(const struct catalog_register *r, size_t function_count)
{
    struct stored *s =
        malloc(sizeof *s + function_count * sizeof *s->functions + r->name.len + r->value.len);

    if (s == NULL)
        return NULL;
    uint8_t *bytes = (uint8_t *)(s->functions + function_count);

    *s = (struct stored){.r = *r, .function_count = function_count};
    s->r.name.data = memcpy(bytes, r->name.data, r->name.len);
    s->r.value.data = bytes + r->name.len;
    slice_copy(bytes + r->name.len, r->value);
    return s;
}

static uint64_t version_digest(const struct catalog_register *r)
{
    return hash64_seed(r->name.data, r->name.len, r->timestamp ^ r->digest);
}

static void remove_stored(struct catalog *c, struct catalog_registers *all, struct stored *s)
{
    for (size_t i = 0; i < s->function_count; i++)
        hashmap_remove(&c->functions, &s->functions[i].node);
    hashmap_remove(&all->by_name, &s->node);
    catalog_log_remove(&all->log, s->r.position);
    all->usage.registers = all->by_name.count;
    all->usage.digest -= version_digest(&s->r);
    all->usage.values -= s->r.value.len > 0;
    all->usage.value_bytes -= s->r.value.len;
    c->register_bytes -= catalog_register_size(&s->r);
    free(s);
}

static void add_stored(struct catalog *c, struct catalog_registers *all, struct stored *s)
{
    if (s->function_count > 0)
        catalog_library_index(c, &s->r, s->functions);
    hashmap_add(&all->by_name, &s->node, hash64_seed(s->r.name.data, s->r.name.len, c->seed));
    all->usage.position = s->r.position = catalog_advance_head(c);
    catalog_log_append(&all->log, s->r.position, s);
    all->usage.registers = all->by_name.count;
    all->usage.digest += version_digest(&s->r);
    all->usage.values += s->r.value.len > 0;
    all->usage.value_bytes += s->r.value.len;
    c->register_bytes += catalog_register_size(&s->r);
    ASSERT(all->by_name.count == all->log.entries);
}

static bool supersedes(const struct catalog_register *a, const struct catalog_register *b)
{
    if (a->timestamp != b->timestamp)
        return a->timestamp > b->timestamp;
    /* Replicas whose clocks are behind count on from the same timestamp, so ties are common. */
    return a->digest > b->digest && !COORD_BUG(CATALOG_KEEPS_TIES);
}

static int merge_register(struct catalog *c, enum catalog_kind kind,
                          const struct catalog_register *r, bool with_value)
{
    struct catalog_registers *all = &c->registers[kind];
    size_t functions = kind == CATALOG_LIBRARY ? catalog_library_count_functions(r->value) : 0;

    if (r->name.len == 0 || r->name.len > CATALOG_REGISTER_NAME_MAX ||
        r->value.len > CATALOG_TEXT_MAX || r->timestamp >= CATALOG_TIMESTAMP_MAX ||
        (kind == CATALOG_LIBRARY && r->value.len > 0 && functions == 0))
        return -ERR_FORMAT;
    struct stored *old = find_stored(c, kind, r->name);

    if (r->timestamp < CATALOG_FIRST_STAMP && !COORD_BUG(CATALOG_TRUSTS_WALL_CLOCK))
        c->clock = max_u64(c->clock, r->timestamp);
    if ((old != NULL && !supersedes(r, &old->r)) ||
        (r->timestamp < catalog_order_era_start(c->order.stamp) &&
         !COORD_BUG(CATALOG_TAKES_EARLIER_ERA)))
        return 0;
    if (!with_value)
        return -ERR_NOTFOUND;
    if (old == NULL && r->value.len == 0 && !r->local && COORD_BUG(CATALOG_DROPS_TOMBSTONE))
        return 0;
    struct stored *s = catalog_log_reserve(&all->log) ? copy_register(r, functions) : NULL;

    if (s == NULL)
        return -ERR_NOMEM;
    if (old != NULL)
        remove_stored(c, all, old);
    add_stored(c, all, s);
    if (r->timestamp >= CATALOG_FIRST_STAMP)
        c->newest_stamp = max_u64(c->newest_stamp, s->r.timestamp);
    return 0;
}

int catalog_register_restamp(struct catalog *c, uint64_t stamp)
{
    const struct catalog_register *r;
    int rc = 0;

    for (enum catalog_kind kind = 0; kind < CATALOG_KINDS; kind++) {
        for (uint64_t at = 0; rc == 0 && (r = catalog_register_next(c, kind, &at)) != NULL;) {
            struct catalog_register next = *r;

            next.timestamp = stamp;
            next.local = true;
            if (r->timestamp < stamp && kind != CATALOG_FILE_USERS)
                rc = merge_register(c, kind, &next, true);
        }
    }
    return rc;
}

void catalog_register_drop_before(struct catalog *c, uint64_t timestamp)
{
    for (struct catalog_registers *all = c->registers; all < c->registers + CATALOG_KINDS; all++) {
        struct stored *s;

        for (uint64_t at = 0; (s = catalog_log_after(&all->log, at)) != NULL;) {
            at = s->r.position;
            if (s->r.timestamp < timestamp)
                remove_stored(c, all, s);
        }
        all->usage.position = catalog_advance_head(c);
    }
}

int catalog_register_set(struct catalog *c, enum catalog_kind kind, struct slice name,
                         struct slice value, uint64_t wall_ms)
{
    struct catalog_register r = {.name = name,
                                 .value = value,
                                 .timestamp = catalog_next_timestamp(c, wall_ms),
                                 .digest = hash64(value.data, value.len),
                                 .local = true};

    return merge_register(c, kind, &r, true);
}

/* Records. */

int catalog_register_encode(const struct catalog_register *r, enum catalog_kind kind,
                            bool with_value, struct buf *out)
{
    uint8_t head[1 + VERSION_HEAD] = {with_value ? RECORD_REGISTER : RECORD_OFFER, (uint8_t)kind};

    store_le64(store_le64(head + 2, r->timestamp), r->digest);
    int rc = buf_append(out, head, sizeof head);

    rc = rc != 0 ? rc : buf_append_string(out, r->name);
    return rc == 0 && with_value ? buf_append_string(out, r->value) : rc;
}

int catalog_register_take(struct catalog *c, struct slice *rest, bool with_value, uint32_t source)
{
    struct catalog_register r = {.local = source & CATALOG_FROM_LOCAL};
    struct slice head;

    if (!slice_take(rest, VERSION_HEAD, &head) || head.data[0] >= CATALOG_KINDS ||
        !varint_take_string(rest, &r.name) || (with_value && !varint_take_string(rest, &r.value)))
        return -ERR_FORMAT;
    r.timestamp = load_le64(head.data + 1);
    r.digest = load_le64(head.data + 9);
    if (r.timestamp >= CATALOG_FIRST_STAMP && source & CATALOG_FROM_BYSTANDER)
        return 0;
    return merge_register(c, head.data[0], &r, with_value);
}
