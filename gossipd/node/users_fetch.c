/* Fetches the cluster's users from its members. See users_fetch.h. */
#include "gossipd/node/users_fetch.h"

#include "base/hash.h"
#include "base/number.h"
#include "core/member/member_datacenter.h"
#include "gossipd/node/users_text.h"

#define LOADING_RETRY_US 50000u
#define STORE_RETRY_US   1000000u
#define RECENT_QUERIES   8 /* the answer to an earlier one confirms nothing */

/* Until the node has the cluster's rings, any node with a ring may be a member. One that is not declines. */
static bool is_live_member(const struct membership *m, const struct ring_view *view,
                           const struct member_row *row)
{
    bool in_ring = member_in_any_ring(m, &row->m.id);

    if (row == &m->row[0] || row->m.state >= MEMBER_FAULTY)
        return false;
    if (view->datacenters[0].state == DATACENTER_WAITING)
        return member_is_remote(m, row) && (in_ring || row->ring_epoch != 0);
    return in_ring || (view->epoch == 0 && row->ring_epoch != 0);
}

static void review_sources(struct users_fetch *f, const struct membership *m,
                           const struct ring_view *view, uint64_t now_us)
{
    unsigned sources = 0;

    for (const struct member_row *row = m->row; row < m->row + m->count; row++)
        sources += is_live_member(m, view, row);
    f->reaches_cluster = sources > 0;
    if (sources == 0) {
        f->progress_us = 0;
        f->is_expected = false;
    } else if (f->progress_us == 0) {
        f->progress_us = f->next_us = now_us;
        f->declined = 0;
        f->is_expected = true;
    } else if (f->declined >= sources || now_us >= f->progress_us + USERS_FETCH_GIVE_UP_US) {
        f->is_expected = false;
    }
}

static void query_next(struct users_fetch *f, const struct membership *m,
                       const struct ring_view *view)
{
    for (uint16_t i = 0; i < m->count; i++) {
        f->last_row = (uint16_t)((f->last_row + 1) % m->count);
        const struct member_row *row = &m->row[f->last_row];

        if (!is_live_member(m, view, row))
            continue;
        const struct gossip query = {.kind = GOSSIP_USERS_QUERY,
                                     .u.USERS_QUERY.sequence = ++f->sequence};

        m->host.send(m->host.arg, row->m.address, row->m.gossip_port, &query, 1, 1);
        return;
    }
}

static void end_transfer(struct users_fetch *f, uint64_t next_us)
{
    buf_free(&f->transfer.text);
    f->transfer = (struct users_transfer){0};
    f->stage = USERS_QUERYING;
    f->next_us = next_us;
}

static void request_page(struct users_fetch *f, const struct membership *m, uint64_t now_us)
{
    struct users_transfer *t = &f->transfer;
    const struct member_row *row = member_find(m, &t->source);

    if (row == NULL || (t->deadline_us != 0 && now_us >= t->deadline_us)) {
        end_transfer(f, now_us);
        return;
    }
    const struct gossip request = {.kind = GOSSIP_USERS_REQUEST,
                                   .u.USERS_REQUEST = {.sequence = ++f->sequence,
                                                       .version = t->version,
                                                       .offset = (uint32_t)buf_len(&t->text)}};

    if (t->deadline_us == 0)
        t->deadline_us = now_us + USERS_FETCH_PAGE_US + 10 * (uint64_t)row->rtt_us;
    f->next_us = t->deadline_us;
    m->host.stream(m->host.arg, row->m.address, row->m.gossip_port, &request, 1);
}

uint64_t users_fetch_step(struct users_fetch *f, const struct membership *m,
                          const struct ring_view *view, uint64_t now_us)
{
    if (!users_fetch_is_needed(view)) {
        if (f->stage == USERS_PAGING)
            end_transfer(f, now_us);
        f->is_expected = false;
        f->progress_us = 0;
        return UINT64_MAX;
    }
    review_sources(f, m, view, now_us);
    if (f->stage == USERS_PAGING && now_us >= f->next_us)
        request_page(f, m, now_us);
    if (f->stage == USERS_QUERYING && now_us >= f->next_us) {
        query_next(f, m, view);
        f->next_us = now_us + USERS_FETCH_INTERVAL_US;
    }
    return f->stage == USERS_COMPLETE ? now_us + USERS_FETCH_INTERVAL_US : f->next_us;
}

void users_fetch_take_version(struct users_fetch *f, const struct node_id *sender,
                              const struct gossip_USERS_VERSION *answer, uint64_t now_us,
                              uint64_t wall_ms)
{
    uint64_t confirmed_ms = wall_ms - min_u64(wall_ms, answer->age_ms);

    if (f->stage != USERS_QUERYING || f->sequence - answer->sequence >= RECENT_QUERIES)
        return;
    f->declined = answer->version == 0 ? f->declined + 1 : 0;
    if (answer->version == 0 && f->version == 0 && f->is_expected)
        f->next_us = now_us; /* logins wait until all members have declined */
    if (answer->version == 0 || answer->version < f->version)
        return;
    if (answer->version == f->version) {
        f->confirmed_ms = answer->age_ms == 0 ? wall_ms : max_u64(f->confirmed_ms, confirmed_ms);
        return;
    }
    f->transfer = (struct users_transfer){
        .source = *sender, .version = answer->version, .confirmed_ms = confirmed_ms};
    f->stage = USERS_PAGING;
    f->next_us = now_us;
}

static void adopt_transfer(struct users_fetch *f, uint64_t now_us)
{
    f->version = f->transfer.version;
    f->hash = f->transfer.hash;
    f->confirmed_ms = max_u64(f->confirmed_ms, f->transfer.confirmed_ms);
    end_transfer(f, now_us + USERS_FETCH_INTERVAL_US);
}

/* False if the page is not a part of the text that it announces. */
static bool append_page(struct users_fetch *f, const struct gossip_USERS_PAGE *page)
{
    struct buf *text = &f->transfer.text;

    if (page->bytes > USERS_TEXT_MAX || buf_len(text) + page->text.len > page->bytes ||
        (page->text.len > 0 && buf_append(text, page->text.data, page->text.len) != 0))
        return false;
    if (buf_len(text) < page->bytes)
        return page->text.len > 0;
    if (hash64(buf_head(text), buf_len(text)) != page->hash)
        return false;
    f->stage = USERS_COMPLETE;
    return true;
}

void users_fetch_take_page(struct users_fetch *f, const struct node_id *sender,
                           const struct gossip_USERS_PAGE *page, uint64_t now_us)
{
    struct users_transfer *t = &f->transfer;

    if (f->stage != USERS_PAGING || page->sequence != f->sequence ||
        !node_id_equal(sender, &t->source))
        return;
    if (page->loading) {
        f->next_us = now_us + LOADING_RETRY_US;
        return;
    }
    if (page->version < t->version) {
        end_transfer(f, now_us + LOADING_RETRY_US);
        return;
    }
    bool replaced = buf_len(&t->text) > 0 && page->hash != t->hash;

    t->version = page->version;
    t->hash = page->hash;
    t->deadline_us = 0;
    f->next_us = now_us;
    if (f->version != 0 && page->hash == f->hash) /* only a library has changed */
        adopt_transfer(f, now_us);
    else if (replaced)
        buf_clear(&t->text);
    else if (!append_page(f, page))
        end_transfer(f, now_us + USERS_FETCH_INTERVAL_US);
    else if (f->stage == USERS_PAGING)
        f->progress_us = now_us;
}

void users_fetch_stored(struct users_fetch *f, bool stored, uint64_t now_us)
{
    ASSERT(f->stage == USERS_COMPLETE);
    if (stored)
        adopt_transfer(f, now_us);
    else
        end_transfer(f, now_us + STORE_RETRY_US);
}
