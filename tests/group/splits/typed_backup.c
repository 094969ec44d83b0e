/* A backup during a split has each key once, with its elements, in a version from while it ran. It tears no booking. */
#include "tests/group/splits/typed.h"

#include "core/linearizable/data/data_effects.h"

#include <stdio.h>
#include <stdlib.h>

#define ROWS_MOST 8192

static struct {
    uint32_t id, shards;
    uint32_t pages[1 << SHARD_BITS];
    struct row {
        uint32_t shard;
        struct slice key, value;
    } rows[ROWS_MOST];
    size_t count;
} backup;

#define FOR_ROWS(r) for (struct row *r = backup.rows; r < backup.rows + backup.count; r++)

static void add_records(uint32_t shard, struct slice records)
{
    struct data_effect record;

    while (records.len > 0) {
        ASSERT(data_effects_next(&records, &record) == 0 && backup.count < ROWS_MOST);
        FOR_ROWS (r)
            if (r->shard == shard && slice_equal(r->key, record.row.key))
                *r = backup.rows[--backup.count];
        if (record.kind == DATA_EFFECT_PUT)
            backup.rows[backup.count++] = (struct row){shard, record.row.key, record.row.value};
    }
}

/* Until a page is complete. */
static bool read_pages(struct worker *w, uint32_t shard, bool after_cut)
{
    for (bool complete = false; !complete;) {
        char text[96], *at;
        int len = snprintf(text, sizeof text, "CW.BACKUP %u %u", backup.id, backup.pages[shard]++);

        if (backup.shards > 1 && after_cut)
            snprintf(text + len, sizeof text - (size_t)len, " %u LAST", backup.shards);
        else if (backup.shards > 1)
            snprintf(text + len, sizeof text - (size_t)len, " %u %u", backup.shards, backup.id);
        const struct direct *d = direct_send_to(w, shard, 0, text);

        if (!typed_await(d))
            return false;
        size_t bytes = strtoul((const char *)d->reply.data + strlen("*6\r\n$"), &at, 10);

        add_records(shard, slice_of(at + 2, bytes));
        (void)strtoul(at + bytes + strlen("\r\n\r\n:"), &at, 10);
        complete = at[strlen("\r\n:")] == '1';
    }
    return true;
}

static const struct row *find_head(const char *wanted, struct data_head *out)
{
    const struct row *found = NULL;
    struct slice name, inline_value;
    struct data_head head;

    *out = (struct data_head){0};
    FOR_ROWS (r) {
        if (r->key.data[0] != DATA_TABLE_HEAD ||
            data_row_decode_head(r->value, &head, &name, &inline_value) != 0 ||
            !slice_equal(name, slice_str(wanted)))
            continue;
        if (found != NULL)
            world_fail("backup: shards %u and %u both have %s", found->shard, r->shard, wanted);
        found = r;
        *out = head;
    }
    return found;
}

static bool has_text(const struct row *head_row, uint64_t generation, const char *text)
{
    bool found = typed_contains(head_row->value, text);

    FOR_ROWS (r) {
        if (r->shard != head_row->shard || r->key.len < 9 ||
            load_be64(r->key.data + 1) != generation)
            continue;
        if (r->key.data[0] == DATA_TABLE_GARBAGE)
            return false;
        found |= typed_contains(r->value, text);
    }
    return found;
}

static void check_key(const struct typed_key *k, uint32_t least)
{
    struct data_head head;
    const struct row *row = find_head(k->name, &head);
    uint32_t version = typed_version(k, &head);
    char start[8]; /* a member of a string may span two rows */

    if ((version < least || version > k->most) && !(row == NULL && k->expires && typed.evicts))
        world_fail("backup: %s has version %u, and not %u to %u", k->name, version, least, k->most);
    for (uint32_t i = 0; row != NULL && i < version; i++) {
        snprintf(start, sizeof start, "%.7s", typed_member(k, i));
        if (!has_text(row, head.generation, start) || (head.expiry_ms != 0) != k->expires)
            world_fail("backup: %s lacks member %u, or has another TTL", k->name, i);
    }
}

bool typed_backup(void)
{
    const struct typed before = typed;
    struct worker *w = direct_worker();

    backup.id++;
    backup.shards = 1u << group_set_shards(w->set, world.group_count).bits;
    backup.count = 0;
    memset(backup.pages, 0, sizeof backup.pages);
    for (uint32_t shard = 0; shard < backup.shards; shard++)
        if (!read_pages(w, shard, false))
            return false;
    if (backup.shards > 1 && !typed_await(direct_cut(w, backup.id)))
        return false;
    for (uint32_t shard = 0; backup.shards > 1 && shard < backup.shards; shard++)
        if (!read_pages(w, shard, true))
            return false;
    LOG("backup %u has %zu rows of %u shards", backup.id, backup.count, backup.shards);
    FOR_TYPED_KEYS (k)
        check_key(k, before.keys[k - typed.keys].least);
    for (uint32_t booking = 0; booking < typed.bookings; booking++) {
        uint32_t found = 0;

        for (uint32_t i = 0; i < BOOKING_KEYS; i++)
            found += find_head(typed_booking_key(booking, i), &(struct data_head){0}) != NULL;
        if (found % BOOKING_KEYS != 0)
            world_fail("backup: it has %u keys of booking %u", found, booking);
    }
    return true;
}
