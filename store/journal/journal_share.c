/* Syncs a journal through the node's commit log. See struct journal_share. */
#include "store/journal/journal_impl.h"

#include "base/clock.h"
#include "store/journal/journal_member.h"

static bool has_commit_log(const struct journal_share *s)
{
    return s->client.area != NULL && s->client.area->open_file != 0;
}

void journal_share_note_write(struct journal *j, struct slice records)
{
    struct journal_share *s = &j->share;

    s->written_bytes += records.len;
    s->needs_direct =
        s->needs_direct || COMMIT_WRITE_HEAD + s->written_bytes > COMMIT_WRITE_MAX ||
        (has_commit_log(s) && buf_append(&s->written, records.data, records.len) != 0);
}

static bool must_leave(const struct journal *j)
{
    const struct journal_share *s = &j->share;

    return s->client.file != 0 &&
           (j->stopping || s->member == 0 || !commit_client_is_open(&s->client));
}

bool journal_share_needs_checkpoint(const struct journal *j)
{
    const struct commit_client *c = &j->share.client;

    return must_leave(j) ? clock_mono_us() >= j->share.retry_us
                         : c->file != 0 && commit_client_lags(c, c->slot->pin);
}

void journal_share_begin(struct journal *j)
{
    struct journal_share *s = &j->share;
    const struct slice copy = buf_slice(&s->written);
    bool is_whole = copy.len == s->written_bytes;

    commit_client_count_sync(&s->client, 1);
    s->leaves = must_leave(j);
    s->bytes = 0;
    /* Without a commit log, commit_client_shares() asks for one. */
    if (s->written_bytes > 0 && (is_whole || !has_commit_log(s)) && !s->needs_direct &&
        !s->leaves && !j->stopping && j->last_sync_us >= s->retry_us &&
        !journal_share_needs_checkpoint(j) && commit_client_shares(&s->client, true) && is_whole) {
        s->joins = s->member == 0;
        if (s->joins)
            s->member = ++s->client.area->last_member;
        const struct commit_write w = {.member = s->member,
                                       .segment = j->current.sequence,
                                       .offset = j->current.offset - copy.len};

        ASSERT(COMMIT_WRITE_HEAD + copy.len <= s->client.buffer_bytes);
        s->bytes = commit_file_encode(s->client.file, &w, &copy, 1, s->client.buffer);
    }
    buf_clear(&s->written);
    s->written_bytes = 0;
    s->needs_direct = false;
}

bool journal_share_sync(struct journal *j)
{
    struct journal_share *s = &j->share;
    struct commit_client *c = &s->client;

    if (s->bytes == 0)
        return false;
    if (s->joins &&
        journal_member_join(j->dir, (struct commit_membership){c->file, s->member}) != 0) {
        s->retry_us = clock_mono_us() + JOURNAL_RETRY_US;
    } else {
        if (c->slot->pin == COMMIT_NO_PIN)
            c->slot->pin = c->area->end;
        commit_client_post(c, s->bytes);
        if (commit_client_await(c))
            return true;
    }
    s->leaves = true;
    return false;
}

void journal_share_end(struct journal *j, bool shared)
{
    struct journal_share *s = &j->share;

    ASSERT(!shared || (s->member != 0 && !s->leaves));
    commit_client_count_sync(&s->client, -1);
    if (!shared && s->client.file != 0)
        s->client.slot->pin = COMMIT_NO_PIN;
    if (!s->leaves)
        return;
    s->member = 0;
    if (journal_member_leave(j->dir) == 0)
        commit_client_detach(&s->client);
    else
        s->retry_us = clock_mono_us() + JOURNAL_RETRY_US;
}
