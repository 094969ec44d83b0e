/* Serves the pages of a large key to other replicas and to backups. */
#include "core/available/large/large_impl.h"

#include "base/number.h"
#include "core/available/pages/page_diff.h"

#define SLACK_BYTES  4096u /* that an answer may add to finish a page */
#define OVERDRAWN_US 1000000u
#define MISSES       64

static int pin_object(struct large_key *k, const struct msg_FETCH_PAGES *m, struct slice *object)
{
    struct large *l = k->l;
    uint64_t horizon_ms;

    if (!m->offered && l->hooks.standing(l->hooks.arg, k->partition, &horizon_ms) == STANDING_AWAY)
        return -ERR_NOTWHOLE;
    int rc = large_load_own(l, &k->store.owner);

    if (rc != 0 || (rc = large_pin(k, m->pin, &l->own, false)) != 0)
        return rc;
    *object = l->own.encoded;
    return 0;
}

/* A cold page delays the answer, unless that already has its size. A short answer would cost a round trip. */
static int read_pages(struct large_key *k, const struct msg_FETCH_PAGES *m, size_t max_bytes,
                      struct buf *pages)
{
    struct slice ids = m->ids, signatures = m->signatures, id, signature, page;
    unsigned misses = 0;

    while (buf_len(pages) < max_bytes && misses < MISSES && slice_take(&ids, PAGE_ID_BYTES, &id)) {
        int rc = k->store.get(&k->store, (const struct page_id *)id.data, &page);

        if (!varint_take_string(&signatures, &signature))
            signature = slice_of(NULL, 0);
        misses += rc == -ERR_COLD;
        if (rc == -ERR_NOTFOUND || rc == -ERR_CORRUPT) {
            large_note_damage(k->l, &k->store.owner);
            rc = buf_append_varint(pages, 0);
        } else if (rc == 0) {
            rc = page_diff_encode(page, signature, pages);
        }
        if (rc != 0 && rc != -ERR_COLD)
            return rc;
    }
    return misses > 0 ? -ERR_COLD : 0;
}

static uint64_t charge(struct large *l, uint16_t member, const struct msg_FETCH_PAGES *m,
                       size_t bytes)
{
    return m->bulk && member != RING_NO_OWNER && l->host.page_charge != NULL
               ? l->host.page_charge(l->host.arg, member, bytes)
               : 0;
}

static size_t answer_bytes(struct large *l, uint16_t member, const struct msg_FETCH_PAGES *m)
{
    if (charge(l, member, m, 0) > OVERDRAWN_US)
        return 1;
    return m->max_bytes != 0 ? min_u64(m->max_bytes, LARGE_ANSWER_BYTES) : LARGE_ANSWER_BYTES;
}

static int add_edits(struct large_key *k, uint16_t member, const struct msg_FETCH_PAGES *m,
                     struct buf *result, struct msg_PAGES *answer)
{
    size_t object_bytes = answer->result.len;
    int rc = large_diff_answer(k, m->signatures, answer_bytes(k->l, member, m), result);

    answer->result = rc == 0 ? buf_slice(result) : slice_of(NULL, 0);
    if (rc == 0)
        answer->pause_us = charge(k->l, member, m, buf_len(result) - object_bytes);
    large_renew(k, m->pin, COORD_PIN_US + answer->pause_us);
    return rc;
}

int large_serve(struct large *l, uint16_t member, const struct msg_FETCH_PAGES *m,
                struct buf *pages, struct msg_PAGES *answer)
{
    const struct position *pos = (const struct position *)m->position.data;

    if (m->position.len != POSITION_BYTES || m->ids.len % PAGE_ID_BYTES != 0)
        return -ERR_FORMAT;
    if (!large_is_mine(l, pos))
        return -ERR_STALE;
    struct large_key *k = large_activate(l, pos);

    if (k == NULL)
        return -ERR_BUSY;
    answer->importing = large_pull_is_importing(k);
    if (m->request == 0) {
        large_diff_end_pin(k, m->pin, member, true);
        return 0;
    }
    if (m->ids.len == 0) {
        int rc = pin_object(k, m, &answer->result);

        return rc == 0 && m->signatures.len > 0 ? add_edits(k, member, m, pages, answer) : rc;
    }
    if (large_renew(k, m->pin, COORD_PIN_US) == NULL)
        return -ERR_NOTFOUND;
    size_t end = m->offset + answer_bytes(l, member, m);
    int rc = m->offset <= LIMIT_OBJECT ? read_pages(k, m, end, pages) : -ERR_FORMAT;

    if (rc != 0)
        return rc;
    /* A long page would silence a slow link until it counts as failed. */
    end = m->max_bytes != 0 ? min_u64(end + SLACK_BYTES, buf_len(pages)) : buf_len(pages);
    if (end <= m->offset)
        return -ERR_NOTFOUND;
    answer->result = slice_of(buf_head(pages) + m->offset, end - m->offset);
    answer->pause_us = charge(l, member, m, answer->result.len);
    large_renew(k, m->pin, COORD_PIN_US + answer->pause_us);
    return 0;
}
