/* Fetches and keeps the pages that a backup is about to read. See page_fetch.h. */
#include "tools/backup/save/page_fetch.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/coord/coord.h"
#include "core/available/object/object_backup.h"

#define KEPT_BYTES ((size_t)8 << 20)

struct fetched {
    struct hashmap_node node;
    struct page_id id;
    size_t len;
    uint8_t bytes[];
};

static uint64_t hash_of(const struct page_id *id)
{
    return load_le64(id->b + PAGE_ID_BYTES - sizeof(uint64_t));
}

static const struct fetched *find(const struct page_fetch *f, const struct page_id *id)
{
    const struct fetched *page = hashmap_find(&f->pages, hash_of(id));

    while (page != NULL && !page_id_equal(&page->id, id))
        page = hashmap_find_next(&page->node);
    return page;
}

static void forget_pages(struct page_fetch *f)
{
    hashmap_free_entries(&f->pages);
    f->bytes = 0;
}

static int get_fetched(const struct page_store *store, const struct page_id *id,
                       struct slice *bytes)
{
    struct page_fetch *f = store->arg;
    const struct fetched *page = find(f, id);

    if (page != NULL) {
        *bytes = slice_of(page->bytes, page->len);
        return 0;
    }
    if (f->wanted_count == 0 ||
        (f->wanted_count < f->window && !page_id_equal(id, &f->wanted[f->wanted_count - 1])))
        f->wanted[f->wanted_count++] = *id;
    return -ERR_COLD;
}

static int get_offline(const struct page_store *store, const struct page_id *id,
                       struct slice *bytes)
{
    struct page_fetch *f = store->arg;
    uint32_t partition =
        position_partition(&store->owner, (unsigned)__builtin_ctz(f->job->partitions));

    return offline_vnodes_page_get(f->vnodes, partition, &store->owner, id->b, bytes);
}

void page_fetch_open(struct page_fetch *f, struct job *job, const struct position *position,
                     const struct key_pin *pin, struct offline_vnodes *vnodes)
{
    *f = (struct page_fetch){.store = {.get = vnodes != NULL ? get_offline : get_fetched,
                                       .arg = f,
                                       .cache = &f->cache,
                                       .owner = *position,
                                       .leaf_bytes = PAGE_LEAF_BYTES},
                             .window = BACKUP_FETCH_MAX,
                             .job = job,
                             .pin = pin,
                             .vnodes = vnodes,
                             .renewed_us = clock_mono_us()};
}

void page_fetch_close(struct page_fetch *f)
{
    forget_pages(f);
    page_cache_clear(&f->cache);
}

/* Requests. */

static void send_request(struct page_fetch *f, uint32_t holder, enum backup_request request,
                         uint32_t pages)
{
    const struct key_holder *h = &f->pin->holders[holder];
    uint8_t argument[BACKUP_PIN_BYTES + sizeof f->wanted];
    size_t bytes = pages * sizeof *f->wanted;

    memcpy(argument, f->pin->id, BACKUP_PIN_BYTES);
    memcpy(argument + BACKUP_PIN_BYTES, f->wanted, bytes);
    key_scan_request(f->job, request, h->dc, h->member, &f->store.owner,
                     slice_of(argument, BACKUP_PIN_BYTES + bytes));
}

/* A holder that fails is not asked again, because each request may wait for a timeout. */
static bool read_reply(struct page_fetch *f, uint32_t holder, struct slice *pages)
{
    const struct reply *reply;

    if (!job_read(f->job, &f->job->node, &reply))
        return false;
    *pages = reply->text;
    f->failed[holder] =
        reply->type != REPLY_STRING || !object_page_take(pages, &(struct object_page){0});
    if (f->failed[holder])
        pages->len = 0;
    return true;
}

static bool call_holders(struct page_fetch *f, enum backup_request request)
{
    struct slice pages;

    for (uint32_t i = 0; i < f->pin->count; i++)
        if (!f->failed[i])
            send_request(f, i, request, 0);
    for (uint32_t i = 0; i < f->pin->count; i++)
        if (!f->failed[i] && !read_reply(f, i, &pages))
            return false;
    return true;
}

bool page_fetch_release(struct page_fetch *f)
{
    return call_holders(f, BACKUP_UNPIN);
}

/* A page that is lost or damaged here may be sound at the next holder. */
int page_fetch_keep(struct page_fetch *f, const struct page_id *id, struct slice bytes)
{
    struct page *decoded;
    int rc = page_decode(id, bytes, &decoded);

    page_release(decoded);
    if (rc != 0 || find(f, id) != NULL)
        return rc == -ERR_CORRUPT ? 0 : rc;
    struct fetched *page = malloc(sizeof *page + bytes.len);

    if (page == NULL)
        return -ERR_NOMEM;
    *page = (struct fetched){.id = *id, .len = bytes.len};
    memcpy(page->bytes, bytes.data, bytes.len);
    hashmap_add(&f->pages, &page->node, hash_of(id));
    f->bytes += sizeof *page + bytes.len;
    return 0;
}

/* Only the first page is needed. The others are a read-ahead. */
static int fetch_wanted(struct page_fetch *f)
{
    ASSERT(f->wanted_count > 0);
    f->window = (uint32_t)min_u64(2ull * f->window, BACKUP_FETCH_MAX);
    for (uint32_t left = f->pin->count; left > 0;
         left--, f->holder = (f->holder + 1) % f->pin->count) {
        struct slice pages, page;
        int rc = 0;

        if (f->failed[f->holder])
            continue;
        send_request(f, f->holder, BACKUP_FETCH, f->wanted_count);
        if (!read_reply(f, f->holder, &pages))
            return -ERR_CLOSED;
        for (uint32_t i = 0; rc == 0 && i < f->wanted_count && varint_take_string(&pages, &page);
             i++)
            rc = page_fetch_keep(f, &f->wanted[i], page);
        if (rc != 0 || find(f, &f->wanted[0]) != NULL)
            return rc;
    }
    return -ERR_CORRUPT;
}

bool page_fetch_retry(struct page_fetch *f, int *rc)
{
    bool missed = *rc == -ERR_COLD;

    if (missed)
        *rc = fetch_wanted(f);
    else if (f->bytes > KEPT_BYTES) /* only between steps, so that each gets all its pages */
        forget_pages(f);
    f->wanted_count = 0;
    if (*rc >= 0 && clock_mono_us() - f->renewed_us > COORD_PIN_US / 4) {
        f->renewed_us = clock_mono_us();
        if (!call_holders(f, BACKUP_FETCH))
            *rc = -ERR_CLOSED;
    }
    return missed && *rc == 0;
}
