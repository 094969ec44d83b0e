/* Changes and merges the table of gates. See gate_table.h. */
#include "core/member/gate_table.h"

#include "base/err.h"
#include "base/number.h"

#define FOR_GATES(g, t) for (auto g = (t)->slots; g < (t)->slots + RING_GATES; g++)

static bool is_closed(const struct gate *g, uint64_t wall_ms)
{
    return g->until_ms > wall_ms;
}

static void set_deadline(struct gate *g, uint64_t until_ms, uint64_t wall_ms)
{
    g->version = max_u64(g->version + 1, wall_ms);
    g->until_ms = until_ms;
}

static bool replaces(const struct gate *wanted, const struct gate *g)
{
    return wanted->kind == GATE_IMPORT
               ? g->kind == GATE_IMPORT && ((g->token ^ wanted->token) & GATE_IDENTITY) == 0
               : wanted->kind == GATE_RESTORE && g->databases & wanted->databases;
}

int gate_table_close(struct gate_table *t, const struct gate *wanted, uint64_t wall_ms)
{
    struct gate *slot = NULL;

    FOR_GATES(g, t)
    {
        if (g->token == wanted->token && (is_closed(g, wall_ms) || g->kind == GATE_ABORT))
            return 0;
        if (is_closed(g, wall_ms) && g->kind == GATE_RESTORE && wanted->kind == GATE_IMPORT &&
            g->databases & wanted->databases)
            return -ERR_BUSY;
    }
    /* The oldest slot is reused, so that an abort stays known for as long as possible. */
    FOR_GATES(g, t)
    {
        if (is_closed(g, wall_ms) && replaces(wanted, g))
            set_deadline(g, 0, wall_ms);
        if (!is_closed(g, wall_ms) && (slot == NULL || g->version < slot->version))
            slot = g;
    }
    if (slot == NULL)
        return -ERR_LIMIT;
    *slot = (struct gate){slot->version, wanted->token, wanted->kind, wanted->databases, 0};
    set_deadline(slot,
                 wanted->kind == GATE_IMPORT    ? wall_ms + GATE_LEASE_MS
                 : wanted->kind == GATE_RESTORE ? UINT64_MAX
                                                : 0,
                 wall_ms);
    return 0;
}

int gate_table_renew(struct gate_table *t, const struct gate *wanted, uint64_t wall_ms)
{
    FOR_GATES(g, t)
    {
        if (g->token != wanted->token || !is_closed(g, wall_ms))
            continue;
        if (g->until_ms < wall_ms + GATE_LEASE_MS)
            set_deadline(g, wall_ms + GATE_LEASE_MS, wall_ms);
        return 0;
    }
    return -ERR_NOTFOUND;
}

bool gate_table_open(struct gate_table *t, const struct gate *wanted, uint64_t wall_ms)
{
    bool found = false;

    FOR_GATES(g, t)
    {
        if (!is_closed(g, wall_ms) || g->kind != wanted->kind ||
            (wanted->token != 0 ? g->token != wanted->token : !(g->databases & wanted->databases)))
            continue;
        set_deadline(g, 0, wall_ms);
        found = true;
    }
    return found;
}

uint64_t gate_table_last_abort(const struct gate_table *t, uint64_t databases)
{
    uint64_t version = 0;

    FOR_GATES(g, t)
    if (g->kind == GATE_ABORT && g->databases & databases)
        version = max_u64(version, g->version);
    return version;
}

void gate_table_fill_view(const struct gate_table *t, uint64_t wall_ms,
                          struct ring_gate view[RING_GATES])
{
    FOR_GATES(g, t)
    view[g - t->slots] =
        is_closed(g, wall_ms)
            ? (struct ring_gate){g->token, (uint32_t)g->databases, g->kind == GATE_RESTORE}
            : (struct ring_gate){0};
}

struct slice gate_table_encode(const struct gate_table *t, uint8_t bytes[GATE_TABLE_BYTES])
{
    size_t len = 0;

    FOR_GATES(g, t)
    len += gate_pack(g, bytes + len).len;
    return slice_of(bytes, len);
}

bool gate_table_merge(struct gate_table *t, struct slice encoded)
{
    struct gate_table merged = *t;
    struct gate other;

    FOR_GATES(g, &merged)
    {
        if (!gate_unpack(&encoded, &other) || other.version > INT64_MAX ||
            other.kind > GATE_ABORT || other.databases >> LIMIT_DATABASES != 0)
            return false;
        if (other.version != g->version ? other.version > g->version
                                        : memcmp(&other, g, sizeof other) > 0)
            *g = other;
    }
    *t = merged;
    return true;
}
