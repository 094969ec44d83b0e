/* The checkers of reads from followers: a consistent prefix, the bound on staleness, and the session guarantees. */
#include "tests/group/followers/followers.h"

#define SIGHTINGS 16384

/* When a client has first seen a version. */
struct sighting {
    uint64_t at_ms, version;
};

static struct {
    struct sighting sightings[FAMILIES][SIGHTINGS];
    uint32_t counts[FAMILIES];
    uint64_t bound_ms;
    uint32_t recoveries;
    bool suspended;
} check;

void follower_check_set_bound(uint64_t bound_ms)
{
    check.bound_ms = bound_ms;
}

void follower_check_suspend(void)
{
    check.suspended = true;
}

void follower_check_forget(void)
{
    memset(check.counts, 0, sizeof check.counts);
    check.recoveries++;
    check.suspended = false;
}

uint32_t follower_check_epoch(void)
{
    return check.suspended ? 0 : 1 + check.recoveries;
}

/* A command often takes such rows for damaged, and then no client sees them. */
void follower_check_rows(uint32_t group)
{
    const struct node *n = world.running->node;
    struct memory_disk_facts facts;

    memory_disk_inspect(n->replicas[group].disk, false, &facts);
    if (facts.between_fragments || facts.applied < facts.complete)
        world_fail("consistent prefix: node %d reads half a %s of group %u", n->number,
                   facts.between_fragments ? "batch" : "snapshot", group);
}

static bool is_checked(const struct follower_op *op)
{
    return op->epoch != 0 && op->epoch == follower_check_epoch();
}

/* Remove a line, and return the number after its first `skip` bytes. */
static int64_t take_number(struct slice *rest, size_t skip)
{
    const uint8_t *end = rest->len > 0 ? memchr(rest->data, '\r', rest->len) : NULL;
    int64_t number = 0;

    if (end == NULL || !number_parse_int64(
                           slice_of(rest->data + skip, (size_t)(end - rest->data) - skip), &number))
        world_fail("replies: a follower's client gets %s", history_printable(*rest));
    slice_skip(rest, (size_t)(end - rest->data) + 2);
    return number;
}

static uint64_t take_counter(struct slice *rest)
{
    bool is_bulk = rest->len > 0 && rest->data[0] == '$';
    int64_t number = take_number(rest, 1);

    return (uint64_t)(!is_bulk ? number : number < 0 ? 0 : take_number(rest, 0));
}

static uint64_t version_before(uint32_t family, uint64_t end_ms)
{
    uint32_t count = check.counts[family];

    while (count > 0 && check.sightings[family][count - 1].at_ms >= end_ms)
        count--;
    return count > 0 ? check.sightings[family][count - 1].version : 0;
}

static void check_staleness(const struct follower_op *op, uint32_t family)
{
    uint64_t bound_ms = op->status == GROUP_FROM_REPLICA ? check.bound_ms : 0;
    uint64_t version = op->versions[family];
    uint64_t least =
        op->submitted_ms > bound_ms ? version_before(family, op->submitted_ms - bound_ms) : 0;

    if (version < least)
        world_fail("bounded staleness: a request of %lu gets version %lu of family %u, but %lu was "
                   "known more than %lu ms before",
                   op->submitted_ms, version, family, least, bound_ms);
    if (version > version_before(family, UINT64_MAX)) {
        ASSERT(check.counts[family] < SIGHTINGS);
        check.sightings[family][check.counts[family]++] = (struct sighting){world.now_ms, version};
    }
}

void follower_check_reply(struct follower_op *op)
{
    struct slice rest = op->reply;

    if (op->status < 0 || op->kind == FOLLOWER_OTHER)
        return;
    if (op->kind == FOLLOWER_AFTER) {
        op->has_versions = rest.data[0] == '+';
        if (!op->has_versions && is_checked(op))
            world_fail("tokens: a good one is refused: %s", history_printable(rest));
        return;
    }
    if (rest.data[0] == '-')
        return;
    take_number(&rest, 1);
    for (uint32_t i = 0; i < op->family_count; i++) {
        uint64_t version = op->versions[op->families[i]] = take_counter(&rest);

        for (uint32_t k = 1; k < COUNTERS; k++)
            if (take_counter(&rest) != version)
                world_fail("consistent prefix: a reply shows half of a transaction: %s",
                           history_printable(op->reply));
        if (is_checked(op))
            check_staleness(op, op->families[i]);
    }
    op->has_versions = true;
}

void follower_check_session(const struct follower_op *op, uint64_t seen[FAMILIES])
{
    if (!op->has_versions || !is_checked(op))
        return;
    for (uint32_t i = 0; i < op->family_count; i++) {
        uint32_t family = op->families[i];

        if (op->versions[family] < seen[family] + (op->kind == FOLLOWER_WRITE))
            world_fail("session: a %s of %lu gets version %lu of family %u after version %lu",
                       op->kind == FOLLOWER_WRITE ? "write" : "read", op->submitted_ms,
                       op->versions[family], family, seen[family]);
    }
    for (uint32_t family = 0; family < FAMILIES; family++)
        seen[family] = max_u64(seen[family], op->versions[family]);
}
