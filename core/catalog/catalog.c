/* The scripts of one replica, their merge, and the batches of all records. See catalog.h. */
#include "core/catalog/catalog_impl.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/planted.h"

static_assert(LIMIT_DATABASES == 16, "the record of cutoffs has 16 databases");

enum { UNKNOWN_LOADER = LIMIT_DATABASES, LOADERS };

/* When a script was last loaded in each database, or 0. The highest is the `loaded` of its reference. A mask would not do:
 * each new load would bind the script again to all databases that have ever loaded it. */
struct loads {
    uint64_t at[LOADERS];
};

struct entry {
    struct hashmap_node by_name, by_text;
    struct catalog_script script;
    struct loads loads;
    uint64_t position;
    uint64_t turnover; /* the catalog's, when `used` last rose */
    bool is_new;       /* `position` is its first */
    bool local;
    uint8_t text[];
};

struct catalog *catalog_new(uint64_t seed, void (*changed)(void *arg), void *arg)
{
    struct catalog *c = malloc(sizeof *c);

    if (c != NULL)
        *c = (struct catalog){.seed = seed, .changed = changed, .arg = arg};
    return c;
}

void catalog_free(struct catalog *c)
{
    if (c == NULL)
        return;
    for (size_t i = 0; i < CATALOG_KINDS; i++) {
        catalog_log_free(&c->registers[i].log);
        hashmap_free(&c->registers[i].by_name);
    }
    hashmap_free(&c->functions);
    buf_free(&c->vote.change);
    catalog_log_free(&c->scripts);
    hashmap_free(&c->by_name);
    hashmap_free(&c->by_text);
    free(c);
}

/* Lookups. */

static struct entry *find_entry(const struct catalog *c, const struct catalog_name *name)
{
    struct entry *e = hashmap_find(&c->by_name, hash64_seed(name, sizeof *name, c->seed));

    while (e != NULL && memcmp(&e->script.reference.name, name, sizeof *name) != 0)
        e = hashmap_find_next(&e->by_name);
    return e;
}

const struct catalog_script *catalog_find(const struct catalog *c, const struct catalog_name *name)
{
    const struct entry *e = find_entry(c, name);

    return e != NULL ? &e->script : NULL;
}

const struct catalog_script *catalog_find_text(const struct catalog *c, struct slice text)
{
    if (text.len > CATALOG_TEXT_MAX)
        return NULL;
    for (const struct hashmap_node *node =
             hashmap_find(&c->by_text, hash64_seed(text.data, text.len, c->seed));
         node != NULL; node = hashmap_find_next(node)) {
        const struct entry *e =
            (const void *)((const char *)node - offsetof(struct entry, by_text));

        if (slice_equal(e->script.text, text))
            return &e->script;
    }
    return NULL;
}

/* Has this loader loaded the script since its last flush? */
static bool keeps_loaded(const struct catalog *c, const struct loads *loads, uint32_t loader)
{
    return loads->at[loader] >
           (loader == UNKNOWN_LOADER ? c->flushed_everywhere : c->cutoffs.flushed[loader]);
}

static bool is_loaded(const struct catalog *c, const struct loads *loads)
{
    for (uint32_t loader = 0; loader < LOADERS; loader++)
        if (keeps_loaded(c, loads, loader))
            return true;
    return false;
}

static bool survives(const struct catalog *c, const struct catalog_reference *r, bool loaded,
                     uint64_t flushed)
{
    return r->added > flushed && (loaded || r->used > c->cutoffs.evicted);
}

bool catalog_is_live(const struct catalog *c, const struct catalog_reference *r, uint32_t database)
{
    ASSERT(database < LIMIT_DATABASES);
    return survives(c, r, r->loaded > c->flushed_everywhere, c->cutoffs.flushed[database]);
}

uint32_t catalog_flushed_databases(const struct catalog *c)
{
    uint32_t databases = 0;

    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        databases |= (uint32_t)(c->cutoffs.flushed[i] != 0) << i;
    return databases;
}

size_t catalog_loaded_bytes(const struct catalog *c)
{
    return c->loaded_bytes;
}

size_t catalog_encoded_bytes(const struct catalog *c)
{
    return c->text_bytes + c->by_name.count * CATALOG_REFERENCE_BYTES + c->loads_bytes +
           c->register_bytes + buf_len(&c->vote.change);
}

/* The log. */

uint64_t catalog_head(const struct catalog *c)
{
    return c->head;
}

static struct entry *next_entry(const struct catalog *c, uint64_t *position)
{
    struct entry *e = catalog_log_after(&c->scripts, *position);

    *position = e != NULL ? e->position : c->head;
    return e;
}

bool catalog_next_code(const struct catalog *c, uint64_t *position, struct catalog_code *code)
{
    const struct catalog_register *r =
        catalog_register_next(c, CATALOG_LIBRARY, &(uint64_t){*position});
    const struct entry *e = next_entry(c, position);

    if (r != NULL && r->position <= *position) {
        *position = r->position;
        *code = (struct catalog_code){CATALOG_CODE_LIBRARY, catalog_library_of(r->value).code};
        return true;
    }
    if (e == NULL)
        return false;
    *code = (struct catalog_code){
        is_loaded(c, &e->loads) ? CATALOG_CODE_LOADED : CATALOG_CODE_CACHED, e->script.text};
    return true;
}

static void move_to_head(struct catalog *c, struct entry *e)
{
    e->is_new = e->position == 0;
    if (!e->is_new)
        catalog_log_remove(&c->scripts, e->position);
    e->position = catalog_advance_head(c);
    catalog_log_append(&c->scripts, e->position, e);
    ASSERT(c->scripts.entries == c->by_name.count && c->scripts.entries == c->by_text.count);
}

/* Flushes and evictions. */

static size_t charge_of(const struct catalog *c, const struct entry *e)
{
    return e->script.text.len +
           (is_loaded(c, &e->loads) ? CATALOG_LOADED_OVERHEAD : CATALOG_CACHED_OVERHEAD);
}

/* The bytes of its record of loaders, roughly. */
static size_t loads_size(const struct entry *e)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        bytes += e->loads.at[i] != 0 ? VARINT_MAX : 0;
    return bytes;
}

/* Add the script to the totals, or with a `sign` of -1 take it out. */
static void account(struct catalog *c, const struct entry *e, int sign)
{
    size_t charge = (size_t)sign * charge_of(c, e);

    *(is_loaded(c, &e->loads) ? &c->loaded_bytes : &c->cached_bytes) += charge;
    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        c->database_bytes[i] += keeps_loaded(c, &e->loads, i) ? charge : 0;
    c->loads_bytes += (size_t)sign * loads_size(e);
}

/* It counts anew, because a flush turns loaded scripts into cached ones. */
static void remove_dead_scripts(struct catalog *c)
{
    struct entry *e;

    c->loaded_bytes = c->cached_bytes = c->loads_bytes = 0;
    memset(c->database_bytes, 0, sizeof c->database_bytes);
    for (uint64_t position = 0; (e = next_entry(c, &position)) != NULL;) {
        if (survives(c, &e->script.reference, is_loaded(c, &e->loads), c->flushed_everywhere)) {
            account(c, e, 1);
            continue;
        }
        hashmap_remove(&c->by_name, &e->by_name);
        hashmap_remove(&c->by_text, &e->by_text);
        c->text_bytes -= e->script.text.len;
        catalog_log_remove(&c->scripts, position);
        free(e);
    }
}

static void merge_cutoffs(struct catalog *c, const struct cutoffs *from)
{
    struct cutoffs before = c->cutoffs, *own = &c->cutoffs;

    own->evicted = max_u64(own->evicted, from->evicted);
    c->clock = max_u64(c->clock, own->evicted);
    c->flushed_everywhere = UINT64_MAX;
    for (size_t i = 0; i < LIMIT_DATABASES; i++) {
        own->flushed[i] = max_u64(own->flushed[i], from->flushed[i]);
        c->clock = max_u64(c->clock, own->flushed[i]);
        c->flushed_everywhere = min_u64(c->flushed_everywhere, own->flushed[i]);
    }
    if (memcmp(&before, own, sizeof before) == 0)
        return;
    remove_dead_scripts(c);
    catalog_advance_head(c);
}

struct candidate {
    uint64_t used;
    size_t charge;
};

static int compare_use(const void *a, const void *b)
{
    const struct candidate *x = a, *y = b;

    return (x->used > y->used) - (x->used < y->used);
}

/* It evicts a quarter at a time, so one sort serves many additions. Without memory for that, it evicts all. */
static void evict_if_full(struct catalog *c)
{
    if (c->cached_bytes <= CATALOG_CACHED_BYTES)
        return;
    struct candidate *all = malloc(c->cached_bytes / CATALOG_CACHED_OVERHEAD * sizeof *all);
    struct cutoffs cutoffs = {.evicted = c->clock};
    size_t count = 0, left = c->cached_bytes;

    for (size_t i = 0; all != NULL && i < c->scripts.used; i++) {
        const struct entry *e = c->scripts.slots[i].entry;

        if (e != NULL && !is_loaded(c, &e->loads))
            all[count++] = (struct candidate){e->script.reference.used, charge_of(c, e)};
    }
    if (count > 0)
        qsort(all, count, sizeof *all, compare_use);
    for (size_t i = 0; i < count && left > CATALOG_CACHED_BYTES / 4 * 3; i++) {
        cutoffs.evicted = all[i].used;
        left -= all[i].charge;
    }
    free(all);
    merge_cutoffs(c, &cutoffs);
    ASSERT(c->cached_bytes <= CATALOG_CACHED_BYTES);
}

void catalog_flush(struct catalog *c, uint32_t databases, uint64_t wall_ms)
{
    struct cutoffs cutoffs = {0};

    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        if (databases >> i & 1)
            cutoffs.flushed[i] = catalog_next_timestamp(c, wall_ms);
    merge_cutoffs(c, &cutoffs);
    evict_if_full(c);
}

/* Additions. */

/* A load in an unknown database outlasts all earlier loads. Dropping those makes replicas equal that have got the same load with
 * and without its database. */
static struct loads join_loads(const struct loads *a, const struct loads *b)
{
    struct loads both = {.at[UNKNOWN_LOADER] =
                             max_u64(a->at[UNKNOWN_LOADER], b->at[UNKNOWN_LOADER])};

    for (uint32_t i = 0; i < LIMIT_DATABASES; i++) {
        uint64_t at = max_u64(a->at[i], b->at[i]);

        both.at[i] = at > both.at[UNKNOWN_LOADER] ? at : 0;
    }
    return both;
}

static int insert_entry(struct catalog *c, const struct catalog_reference *r,
                        const struct loads *loads, struct slice text, bool local)
{
    struct entry *e = catalog_log_reserve(&c->scripts) ? malloc(sizeof *e + text.len) : NULL;

    if (e == NULL)
        return -ERR_NOMEM;
    *e = (struct entry){.script = {*r, {e->text, text.len}}, .loads = *loads, .local = local};
    slice_copy(e->text, text);
    hashmap_add(&c->by_name, &e->by_name, hash64_seed(&r->name, sizeof r->name, c->seed));
    hashmap_add(&c->by_text, &e->by_text, hash64_seed(text.data, text.len, c->seed));
    account(c, e, 1);
    c->text_bytes += text.len;
    /* A loaded script counts too: after a flush it competes with the cached ones that are in use. */
    c->turnover += text.len + CATALOG_CACHED_OVERHEAD;
    e->turnover = c->turnover;
    move_to_head(c, e);
    evict_if_full(c);
    return 0;
}

static int update_entry(struct catalog *c, struct entry *e, const struct catalog_reference *r,
                        const struct loads *loads)
{
    struct catalog_reference *own = &e->script.reference;
    struct loads both = join_loads(&e->loads, loads);

    if (r->added <= own->added && r->used <= own->used &&
        (memcmp(&both, &e->loads, sizeof both) == 0 || COORD_BUG(CATALOG_DROPS_LOADER)))
        return 0;
    if (!catalog_log_reserve(&c->scripts))
        return -ERR_NOMEM;
    if (r->used > own->used)
        e->turnover = c->turnover;
    account(c, e, -1);
    e->loads = both;
    own->added = max_u64(own->added, r->added);
    own->loaded = max_u64(own->loaded, r->loaded);
    own->used = max_u64(own->used, r->used);
    account(c, e, 1);
    move_to_head(c, e);
    return 0;
}

/* `text` may be NULL. */
static int merge_script(struct catalog *c, const struct catalog_reference *r,
                        const struct loads *loads, const struct slice *text, bool local)
{
    struct entry *e = find_entry(c, &r->name);

    ASSERT(r->loaded <= r->added && r->added <= r->used);
    c->clock = max_u64(c->clock, r->used);
    if (e != NULL)
        return update_entry(c, e, r, loads);
    if (!survives(c, r, is_loaded(c, loads), c->flushed_everywhere) &&
        !COORD_BUG(CATALOG_IGNORES_FLUSH))
        return 0;
    return text != NULL ? insert_entry(c, r, loads, *text, local) : -ERR_NOTFOUND;
}

/* A database must not keep the scripts of others loaded beyond its share, or the total would have no bound. */
static bool has_room(const struct catalog *c, const struct catalog_name *name, struct slice text,
                     uint32_t loader, size_t limit)
{
    const struct entry *e = find_entry(c, name);
    size_t charge = text.len + CATALOG_LOADED_OVERHEAD;

    if (e != NULL &&
        (keeps_loaded(c, &e->loads, loader) || keeps_loaded(c, &e->loads, UNKNOWN_LOADER)))
        return true;
    if (c->loaded_bytes + (e != NULL && is_loaded(c, &e->loads) ? 0 : charge) <= limit)
        return true;
    return loader != UNKNOWN_LOADER && c->database_bytes[loader] + charge <= CATALOG_LOADED_SHARE;
}

static int load_script(struct catalog *c, const struct catalog_name *name, struct slice text,
                       uint32_t loader, size_t limit, uint64_t wall_ms)
{
    uint64_t now = catalog_next_timestamp(c, wall_ms);
    const struct catalog_reference r = {.name = *name, .added = now, .loaded = now, .used = now};
    struct loads loads = {0};

    if (text.len > CATALOG_TEXT_MAX || !has_room(c, name, text, loader, limit))
        return -ERR_LIMIT;
    loads.at[loader] = now;
    return merge_script(c, &r, &loads, &text, true);
}

int catalog_load(struct catalog *c, const struct catalog_name *name, struct slice text,
                 uint32_t database, uint64_t wall_ms)
{
    ASSERT(database < LIMIT_DATABASES);
    return load_script(c, name, text, database, CATALOG_LOADED_BYTES, wall_ms);
}

int catalog_add(struct catalog *c, const struct catalog_name *name, struct slice text,
                enum catalog_origin origin, uint64_t wall_ms)
{
    if (origin == CATALOG_LOADED || origin == CATALOG_RESTORED)
        return load_script(c, name, text, UNKNOWN_LOADER,
                           origin == CATALOG_LOADED ? CATALOG_LOADED_BYTES : CATALOG_RESTORED_BYTES,
                           wall_ms);
    uint64_t now = catalog_next_timestamp(c, wall_ms);
    const struct catalog_reference r = {
        .name = *name, .added = origin == CATALOG_FROM_ROW ? 1 : now, .used = now};

    if (text.len > CATALOG_TEXT_MAX)
        return -ERR_LIMIT;
    return merge_script(c, &r, &(struct loads){0}, &text, true);
}

void catalog_touch(struct catalog *c, const struct catalog_script *script, uint64_t wall_ms)
{
    const struct entry *e = (const void *)((const char *)script - offsetof(struct entry, script));

    if (c->turnover - e->turnover < CATALOG_CACHED_BYTES / 4 || is_loaded(c, &e->loads))
        return;
    struct catalog_reference r = script->reference;

    r.used = catalog_next_timestamp(c, wall_ms);
    (void)merge_script(c, &r, &e->loads, NULL, true); /* without memory, the next use retries */
}

/* Batches. */

struct slice catalog_pack_reference(const struct catalog_reference *r,
                                    uint8_t bytes[CATALOG_REFERENCE_BYTES])
{
    memcpy(bytes, r->name.b, CATALOG_NAME_BYTES);
    store_le64(store_le64(store_le64(bytes + CATALOG_NAME_BYTES, r->added), r->loaded), r->used);
    return slice_of(bytes, CATALOG_REFERENCE_BYTES);
}

bool catalog_unpack_reference(struct slice bytes, struct catalog_reference *r)
{
    if (bytes.len != CATALOG_REFERENCE_BYTES)
        return false;
    memcpy(r->name.b, bytes.data, CATALOG_NAME_BYTES);
    r->added = load_le64(bytes.data + CATALOG_NAME_BYTES);
    r->loaded = load_le64(bytes.data + CATALOG_NAME_BYTES + 8);
    r->used = load_le64(bytes.data + CATALOG_NAME_BYTES + 16);
    return r->loaded <= r->added && r->added <= r->used && r->used < CATALOG_TIMESTAMP_MAX;
}

static int encode_cutoffs(const struct cutoffs *cutoffs, struct buf *out)
{
    uint8_t bytes[1 + (1 + LIMIT_DATABASES) * VARINT_MAX] = {RECORD_CUTOFFS};
    uint8_t *end = varint_store(bytes + 1, cutoffs->evicted);

    for (size_t i = 0; i < LIMIT_DATABASES; i++)
        end = varint_store(end, cutoffs->flushed[i]);
    return buf_append(out, bytes, (size_t)(end - bytes));
}

static bool sends_text(struct catalog_texts texts, uint64_t position, bool local)
{
    return texts.all || (position > texts.new_after && (local || !texts.only_local));
}

/* Nothing if no database is known. */
static int encode_loads(const struct loads *loads, struct buf *out)
{
    uint8_t bytes[1 + (1 + LOADERS) * VARINT_MAX] = {RECORD_LOADERS};
    uint32_t mask = 0;

    for (uint32_t i = 0; i < LOADERS; i++)
        mask |= (uint32_t)(loads->at[i] != 0) << i;
    if ((mask & CATALOG_ALL_DATABASES) == 0)
        return 0;
    uint8_t *end = varint_store(bytes + 1, mask);

    for (uint32_t i = 0; i < LOADERS; i++)
        if (loads->at[i] != 0)
            end = varint_store(end, loads->at[i]);
    return buf_append(out, bytes, (size_t)(end - bytes));
}

static int encode_entry(const struct entry *e, struct catalog_texts texts, struct buf *out)
{
    bool with_text = sends_text(texts, e->is_new ? e->position : 0, e->local);
    uint8_t head[1 + CATALOG_REFERENCE_BYTES] = {with_text ? RECORD_SCRIPT : RECORD_NAME};

    catalog_pack_reference(&e->script.reference, head + 1);
    int rc = encode_loads(&e->loads, out);

    rc = rc != 0 ? rc : buf_append(out, head, sizeof head);
    return rc == 0 && with_text ? buf_append_string(out, e->script.text) : rc;
}

/* It merges the logs by position. */
int catalog_encode(const struct catalog *c, uint64_t *position, struct catalog_texts texts,
                   size_t bytes, struct buf *out)
{
    const struct entry *e = catalog_log_after(&c->scripts, *position);
    const struct catalog_register *next[CATALOG_KINDS];
    int rc = encode_cutoffs(&c->cutoffs, out);

    ASSERT(*position <= c->head && bytes > 0);
    for (enum catalog_kind kind = 0; kind < CATALOG_KINDS; kind++)
        next[kind] = catalog_register_next(c, kind, &(uint64_t){*position});
    for (size_t sum = 0; rc == 0 && sum < bytes && *position < c->head;) {
        enum catalog_kind first = CATALOG_KINDS;

        *position = e != NULL ? e->position : c->head;
        for (enum catalog_kind kind = 0; kind < CATALOG_KINDS; kind++) {
            if (next[kind] != NULL && next[kind]->position <= *position) {
                *position = next[kind]->position;
                first = kind;
            }
        }
        if (first != CATALOG_KINDS) {
            const struct catalog_register *r = next[first];

            rc = catalog_register_encode(r, first, sends_text(texts, r->position, r->local), out);
            sum += catalog_register_size(r);
            next[first] = catalog_register_next(c, first, &(uint64_t){*position});
        } else if (e != NULL) {
            rc = encode_entry(e, texts, out);
            sum += CATALOG_REFERENCE_BYTES + loads_size(e) + e->script.text.len;
            e = catalog_log_after(&c->scripts, *position);
        }
    }
    /* An earlier position proves nothing: a register from before it may have moved behind it. */
    if (rc == 0 && catalog_order_has_begun(c) &&
        (*position == c->head || COORD_BUG(CATALOG_ORDER_BEFORE_HEAD)))
        rc = catalog_order_encode(&c->order, out);
    return rc;
}

static bool take_timestamp(struct slice *rest, uint64_t *timestamp)
{
    return varint_take(rest, timestamp) && *timestamp < CATALOG_TIMESTAMP_MAX;
}

static int take_cutoffs(struct catalog *c, struct slice *rest)
{
    struct cutoffs cutoffs;
    bool valid = take_timestamp(rest, &cutoffs.evicted);

    for (size_t i = 0; valid && i < LIMIT_DATABASES; i++)
        valid = take_timestamp(rest, &cutoffs.flushed[i]);
    if (!valid)
        return -ERR_FORMAT;
    merge_cutoffs(c, &cutoffs);
    evict_if_full(c);
    return 0;
}

static uint64_t latest_load(const struct loads *loads)
{
    uint64_t latest = 0;

    for (uint32_t i = 0; i < LOADERS; i++)
        latest = max_u64(latest, loads->at[i]);
    return latest;
}

/* `known` is NULL without a record of loaders. */
static int take_script(struct catalog *c, struct slice *rest, const struct loads *known,
                       bool with_text, bool local)
{
    struct catalog_reference r;
    struct slice bytes, text;

    if (!slice_take(rest, CATALOG_REFERENCE_BYTES, &bytes) ||
        !catalog_unpack_reference(bytes, &r) || (known != NULL && latest_load(known) != r.loaded) ||
        (with_text && (!varint_take_string(rest, &text) || text.len > CATALOG_TEXT_MAX)))
        return -ERR_FORMAT;
    const struct loads unknown = {.at[UNKNOWN_LOADER] = r.loaded};

    return merge_script(c, &r, known != NULL ? known : &unknown, with_text ? &text : NULL, local);
}

static int take_loaders(struct catalog *c, struct slice *rest, bool local)
{
    struct loads loads = {0};
    struct slice kind;
    uint64_t mask;
    bool valid = varint_take(rest, &mask) && mask >> LOADERS == 0;

    for (uint32_t i = 0; valid && i < LOADERS; i++)
        valid = !(mask >> i & 1) || take_timestamp(rest, &loads.at[i]);
    if (!valid || !slice_take(rest, 1, &kind) ||
        (kind.data[0] != RECORD_SCRIPT && kind.data[0] != RECORD_NAME))
        return -ERR_FORMAT;
    loads = join_loads(&loads, &loads);
    return take_script(c, rest, &loads, kind.data[0] == RECORD_SCRIPT, local);
}

int catalog_merge(struct catalog *c, struct slice batch, uint32_t source)
{
    bool local = source & CATALOG_FROM_LOCAL;
    int rc = 0;

    for (struct slice kind; rc == 0 && slice_take(&batch, 1, &kind);) {
        if (kind.data[0] == RECORD_CUTOFFS)
            rc = take_cutoffs(c, &batch);
        else if (kind.data[0] == RECORD_SCRIPT || kind.data[0] == RECORD_NAME)
            rc = take_script(c, &batch, NULL, kind.data[0] == RECORD_SCRIPT, local);
        else if (kind.data[0] == RECORD_LOADERS)
            rc = take_loaders(c, &batch, local);
        else if (kind.data[0] == RECORD_REGISTER || kind.data[0] == RECORD_OFFER)
            rc = catalog_register_take(c, &batch, kind.data[0] == RECORD_REGISTER, source);
        else if (kind.data[0] == RECORD_ORDER)
            rc = catalog_order_take(c, &batch,
                                    !(source & (CATALOG_FROM_BYSTANDER | CATALOG_FROM_GAP)));
        else if (kind.data[0] == RECORD_VOTE && source & CATALOG_FROM_DISK)
            rc = catalog_order_take_vote(c, &batch);
        else
            rc = -ERR_FORMAT;
    }
    return rc;
}
