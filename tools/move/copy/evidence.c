/* Asks the source whether it has all keys, and the target whether it has kept them. */
#include "tools/move/copy/evidence.h"

#include "base/clock.h"
#include "base/number.h"
#include "core/linearizable/data/data_row.h"
#include "core/ring/position.h"
#include "tools/move/format/psync.h"
#include "tools/move/server/upstream.h"

#include <unistd.h>

#define POLL_US   100000
#define HEALTH_US 10000000 /* for which hints may be pending, or an election may last */
#define SHARDS    "ERR this database has "

static enum copy_result call(struct copy *c, struct server *s, const char *command,
                             const char *argument, const struct reply **reply)
{
    const struct slice words[] = {slice_str(command), slice_str(argument != NULL ? argument : "")};

    return copy_call(c, &s->lookup, argument != NULL ? 2 : 1, words, reply);
}

static int64_t info_number(const struct reply *info, const char *name)
{
    int64_t number;

    return number_parse_int64(psync_info_field(info->text, name), &number) ? number : -1;
}

/* The source. */

static void await_replica(struct copy *c)
{
    struct upstream upstream = {0};
    const struct reply *reply;

    for (uint64_t since_us = clock_mono_us(); !copy_stopped(c); usleep(POLL_US)) {
        if (call(c, &c->source, "INFO", "replication", &reply) != COPY_OK) {
            copy_doubt(c, "cannot tell whether the source is a replica that lacks writes of its "
                          "primary; its user needs +info");
            return;
        }
        if (upstream_is_current(&upstream, &c->source.conf, reply->text))
            return;
        if (upstream.is_broken || clock_mono_us() - since_us > COPY_RETRY_US) {
            copy_doubt(c, "%s, so writes may be missing; use the primary as the source",
                       upstream.why);
            return;
        }
    }
}

/* From an entry of CW.EXPLAIN. A fallback keeps its vnode until it has handed its writes off. */
static bool hides_no_write(const struct reply *node)
{
    const struct reply *version = reply_field(node, "version");

    return slice_is_word(reply_field(node, "role")->text, "primary")
               ? slice_is_word(reply_field(version, "standing")->text, "whole")
               : slice_is_word(reply_field(version, "vnode")->text, "0000000000000000");
}

/* For a user who may only read: asks for the replicas of one key in each partition. A partition is the top bits of a slot. */
static enum copy_result check_partitions(struct copy *c)
{
    unsigned width = LIMIT_SLOTS / LIMIT_PARTITIONS, left = LIMIT_SLOTS;
    bool is_checked[LIMIT_SLOTS] = {0};
    char key[SERVER_PROBE_KEY];
    const struct reply *reply;

    for (uint32_t number = 0; left > 0; number++) {
        unsigned slot = position_slot_of_key(slice_str(probe_key(&c->source, number, key)));

        if (is_checked[slot])
            continue;
        if (call(c, &c->source, "CW.EXPLAIN", key, &reply) != COPY_OK)
            return copy_fail(c, COPY_REJECTED, "to ask for that, the user needs +cw.cluster");
        const struct reply *nodes = reply_field(reply, "preference");

        for (const struct reply *at = nodes + 1; at < reply_next(nodes); at = reply_next(at)) {
            struct slice name = reply_field(at, "name")->text;

            if (!hides_no_write(at))
                return copy_fail(c, COPY_RETRY,
                                 "%.*s seems down or out of sync; with +cw.cluster, the tool asks "
                                 "for the health itself",
                                 (int)name.len, (const char *)name.data);
        }
        while (slot / width > (uint64_t)reply_field(reply, "partition")->number)
            width *= 2;
        for (unsigned i = slot - slot % width; i < slot - slot % width + width; i++) {
            left -= !is_checked[i];
            is_checked[i] = true;
        }
    }
    return COPY_OK;
}

static enum copy_result check_health(struct copy *c)
{
    const struct reply *reply;

    if (call(c, &c->source, "CW.CLUSTER", "HEALTH", &reply) != COPY_OK)
        return check_partitions(c);
    /* An overdue backup is the last of all reasons, and says nothing about the replicas. */
    if (slice_has_prefix(reply->text, slice_str("OK")) ||
        slice_has_prefix(reply->text, slice_str("DEGRADED: the last recovery point ")) ||
        slice_has_prefix(reply->text, slice_str("DEGRADED: the first recovery point ")))
        return COPY_OK;
    copy_fail(c, COPY_RETRY, "it says %.*s", (int)reply->text.len, (const char *)reply->text.data);
    c->why[strcspn(c->why, "\n")] = 0;
    return COPY_RETRY;
}

/* SCAN asks no fallback. Once all replicas are in sync, a later outage hides no earlier write. */
static void await_health(struct copy *c)
{
    uint64_t since_us = clock_mono_us();
    enum copy_result result;

    while ((result = check_health(c)) == COPY_RETRY && !copy_stopped(c) &&
           clock_mono_us() - since_us < HEALTH_US)
        usleep(POLL_US);
    if (result != COPY_OK)
        copy_doubt(c, "SCAN may miss writes of database 0 until clockwise health says OK; %s",
                   c->why);
}

void evidence_await_source(struct copy *c)
{
    if (c->doubt[0] != 0)
        return;
    if (c->source.available)
        await_health(c);
    else if (c->source.replica != ANSWER_NO)
        await_replica(c);
}

/* The target. */

/* The line of an error ends with a carriage return, which ends the number at the latest. */
uint16_t evidence_count_shards(const struct reply *reply)
{
    if (!reply_is_error(reply, SHARDS))
        return 1;
    return (uint16_t)clamp_u64(strtoull((const char *)reply->text.data + strlen(SHARDS), NULL, 10),
                               1, LIMIT_SHARDS);
}

/* A byte that changes with the era, and with a step within one (core/linearizable/group/group_era.h). Only late eras have steps.
 * The factor keeps the steps from looking like one of the next eras. */
static uint8_t era_of(uint64_t revision)
{
    constexpr uint64_t first_with_steps = 30;
    constexpr uint64_t factor = 38;
    uint64_t era = revision >> DATA_COUNTER_BITS;
    uint64_t skipped = (revision - (era << DATA_COUNTER_BITS)) >> DATA_STEP_BITS;

    return (uint8_t)(era < first_with_steps ? era : era + factor * (skipped / 2));
}

bool evidence_read_eras(struct copy *c, struct server *s, struct position_eras *eras)
{
    char digits[NUMBER_INT64_SIZE];
    const struct reply *reply;
    enum copy_result result = call(c, s, "CW.REVISION", NULL, &reply);
    struct position_eras now = {.count = evidence_count_shards(reply)};
    bool is_sharded = reply_is_error(reply, SHARDS);

    for (uint16_t i = 0; i < now.count; i++) {
        const struct slice words[] = {slice_str("CW.REVISION"), slice_str("SHARD"),
                                      number_format_int64(i, digits)};

        if (is_sharded)
            result = copy_call(c, &s->lookup, 3, words, &reply);
        if (result != COPY_OK) {
            copy_doubt(c,
                       "cannot tell whether database %u has kept all writes; its user needs "
                       "+cw.revision: %s",
                       s->database, c->why);
            return false;
        }
        now.of_shard[i] = era_of((uint64_t)reply->number);
    }
    *eras = now;
    return true;
}

void evidence_require_eras(struct copy *c, struct server *s, struct position_eras *eras)
{
    struct position_eras now;

    if (c->stop[0] != 0 || !evidence_read_eras(c, s, &now))
        return;
    if (source_position_eras_continue(eras, &now))
        *eras = now;
    else
        copy_fail(c, COPY_STOP,
                  "database %u was recovered, salvaged or restored during the import, and may have "
                  "lost writes; empty it, and repeat the import",
                  s->database);
}

/* Shards evict after the write, so a database that is above its bound is about to. */
static int64_t read_own_evictions(struct copy *c, bool *is_overfull)
{
    const struct reply *reply;
    int64_t most = 0;

    if (call(c, &c->target, "CW.DATABASE", "INFO", &reply) != COPY_OK) {
        if (reply_is_error(reply, "NOPERM"))
            copy_doubt(
                c, "cannot tell whether the target evicts keys; its user needs +cw.database|info");
        return 0;
    }
    *is_overfull = number_parse_int64(reply_field(reply, "maxmemory")->text, &most) && most > 0 &&
                   reply_field(reply, "bytes")->number > most &&
                   !slice_is_word(reply_field(reply, "maxmemory-policy")->text, "noeviction");
    return reply_field(reply, "evicted_keys")->number;
}

static int64_t read_evictions(struct copy *c, bool *is_overfull)
{
    const struct reply *reply;

    *is_overfull = false;
    if (c->target.available || c->stop[0] != 0)
        return 0;
    if (c->target.clockwise)
        return read_own_evictions(c, is_overfull);
    return call(c, &c->target, "INFO", "stats", &reply) == COPY_OK
               ? info_number(reply, "\nevicted_keys:")
               : -1;
}

struct evidence evidence_before(struct copy *c)
{
    struct evidence before = {.evicted = read_evictions(c, &(bool){0})};

    if (c->target.clockwise && !c->target.available && c->stop[0] == 0)
        evidence_read_eras(c, &c->target, &before.eras);
    return before;
}

bool evidence_after(struct copy *c, struct evidence *before)
{
    bool is_overfull;
    int64_t evicted = read_evictions(c, &is_overfull);

    if (before->eras.count > 0)
        evidence_require_eras(c, &c->target, &before->eras);
    if (evicted < 0 || before->evicted < 0)
        return false;
    if (c->stop[0] == 0 && (evicted != before->evicted || is_overfull))
        copy_doubt(c, "the target has evicted keys meanwhile, or is about to; raise its maxmemory, "
                      "and repeat the copy with --replace");
    return true;
}
