/* Deletes, expiry and old values across partitions, restarts and slow primaries. Each check has a key of its own and
 * leaves the cluster healthy. See commands.h. */
#include "tests/sim/commands.h"

#include "base/check.h"
#include "base/err.h"

#define SPLIT_US   SEC(8)
#define NOTICED_US MS(1500) /* by then every silent link has been given up */

enum { OLD = 1, NEW = 2 };

/* Read the key through every node. Returns the number of its live siblings. */
static uint32_t expect_everywhere(struct sim *s, unsigned key, struct key_state want,
                                  const char *otherwise)
{
    uint32_t live = 0;

    for (unsigned node = 0; node < s->nodes; node++) {
        struct command get = {.kind = COMMAND_GET};

        command_must_run(s, &get, key, node);
        struct key_state seen = command_seen(s, &get, &live);

        if (seen.value != want.value || seen.expiry_ms != want.expiry_ms)
            sim_fail(s, "%s: %s", s->key[key].name, otherwise);
    }
    return live;
}

/* Cut the nodes of `side` (bits) off from the others. Returns when all will have met again and delivered their hints. */
static uint64_t split(struct sim *s, uint32_t side)
{
    uint64_t healed_us = s->now + SPLIT_US + SEC(3);

    for (unsigned a = 0; a < s->nodes; a++)
        for (unsigned b = 0; b < s->nodes; b++)
            if ((side >> a & 1) != 0 && (side >> b & 1) == 0)
                fault_cut(s, a, b, SPLIT_US);
    sim_run_until(s, s->now + NOTICED_US);
    return healed_us;
}

/* Split so that both sides have a quorum: one primary and one fallback against the rest. Gives a node of each side. */
static uint64_t split_replicas(struct sim *s, unsigned key, unsigned node[2])
{
    unsigned lone = (unsigned)rand_below(sim_rand(s), 3),
             first = (unsigned)rand_below(sim_rand(s), 2);

    node[first] = command_replica(s, key, lone);
    node[1 - first] = command_replica(s, key, (lone + 1) % 3);
    return split(s, 1u << node[first] | 1u << command_replica(s, key, 3));
}

static void check_expiry_dies_with_its_version(struct sim *s, unsigned key)
{
    struct command write = {.kind = sim_percent(s, 50) ? COMMAND_DEL : COMMAND_SET};
    struct command touch = {.kind = COMMAND_EXPIRE};
    unsigned node[2];

    write.to.value = write.kind == COMMAND_SET ? NEW : 0;
    touch.to.expiry_ms = sim_percent(s, 50) ? command_far_expiry(s) : 0;
    command_reset_key(s, key, (struct key_state){OLD, command_far_expiry(s)});
    uint64_t healed_us = split_replicas(s, key, node);

    command_must_run(s, &write, key, node[0]);
    sim_run_until(s, s->now + SEC(1));
    command_must_run(s, &touch, key, node[1]);
    sim_run_until(s, healed_us);
    expect_everywhere(s, key, write.to, "a change of expiry has undone a DEL or a SET");
}

/* What the flush thread does when a value has expired. */
static void drop_expired(struct sim *s, unsigned key)
{
    static struct object o;
    struct buf out = {0};

    for (unsigned n = 0; n < s->nodes; n++) {
        const struct blob *b = s->node[n].disk.live.object[key];
        struct worker *w = &s->node[n].worker[worker_of_key(s, n, key)];
        uint64_t lsn;

        if (b == NULL || sim_percent(s, 30))
            continue;
        ASSERT(object_open(&o, slice_of(b->bytes, b->len)) == 0);
        buf_clear(&out);
        if (object_drop_expired(&o, node_wall_ms(s, n), &out) != 1)
            continue;
        ASSERT(disk_store(w, key, slice_of(buf_head(&out), buf_len(&out)), &lsn) == 0);
        worker_turn(w);
    }
    buf_free(&out);
}

static void check_extension_outlives_the_old_expiry(struct sim *s, unsigned key)
{
    struct command touch = {.kind = COMMAND_EXPIRE, .to = {OLD, command_far_expiry(s)}};
    struct command del = {.kind = COMMAND_DEL};
    bool deleted = sim_percent(s, 50); /* where it seems to have expired */
    unsigned node[2];

    command_reset_key(s, key, (struct key_state){OLD, node_wall_ms(s, 0) + 4000});
    uint64_t healed_us = split_replicas(s, key, node);

    command_must_run(s, &touch, key, node[0]);
    sim_run_until(s, s->now + SEC(4));
    drop_expired(s, key);
    if (deleted)
        command_must_run(s, &del, key, node[1]);
    sim_run_until(s, healed_us);
    if (deleted)
        expect_everywhere(s, key, del.to, "an extended value has survived its DEL");
    else
        expect_everywhere(s, key, touch.to, "an acknowledged change of expiry is lost");
}

static void check_expired_value_hides_older(struct sim *s, unsigned key)
{
    struct command old = {.kind = COMMAND_SET, .to.value = OLD};
    struct command new = {.kind = COMMAND_SET, .to.value = NEW};
    unsigned node[2];
    uint64_t healed_us = split_replicas(s, key, node);

    command_must_run(s, &old, key, node[0]);
    sim_run_until(s, s->now + SEC(1)); /* more than the clocks differ */
    new.to.expiry_ms = node_wall_ms(s, 0) + (sim_percent(s, 50) ? 1000 : 8000);
    command_must_run(s, &new, key, node[1]);
    sim_run_until(s, s->now + SEC(2));
    drop_expired(s, key);
    sim_run_until(s, healed_us + SEC(1));
    drop_expired(s, key);
    if (expect_everywhere(s, key, (struct key_state){0, 0},
                          "an overwritten value is back after its successor has expired") != 1)
        sim_fail(s, "%s: CW.GET no longer shows the hidden sibling", s->key[key].name);
}

/* A DEL, or an expiry in the past, removes the version that it saw. Of the values on the other side of a partition, it
 * hides an older one and leaves a newer one. */
static void check_delete_takes_the_place_of_its_version(struct sim *s, unsigned key)
{
    struct command seen = {.kind = COMMAND_SET, .to.value = OLD};
    struct command unseen = {.kind = COMMAND_SET, .to.value = NEW};
    struct command del = {.kind = sim_percent(s, 50) ? COMMAND_DEL : COMMAND_EXPIRE,
                          .to.expiry_ms = 1};
    bool unseen_is_newer = sim_percent(s, 50);
    unsigned node[2];
    uint64_t healed_us = split_replicas(s, key, node);

    command_must_run(s, unseen_is_newer ? &seen : &unseen, key, node[!unseen_is_newer]);
    sim_run_until(s, s->now + SEC(1));
    command_must_run(s, unseen_is_newer ? &unseen : &seen, key, node[unseen_is_newer]);
    sim_run_until(s, s->now + SEC(1));
    command_must_run(s, &del, key, node[0]);
    sim_run_until(s, healed_us);
    if (unseen_is_newer)
        expect_everywhere(s, key, unseen.to, "a delete hides a newer value that it has not seen");
    else
        expect_everywhere(s, key, (struct key_state){0, 0},
                          "an overwritten value is back after its successor was deleted");
}

static void check_restarted_coordinator(struct sim *s, unsigned key)
{
    static const enum command_kind asks[] = {COMMAND_GETSET, COMMAND_KEEPTTL, COMMAND_GETDEL,
                                             COMMAND_EXPIRE};
    struct command del = {.kind = COMMAND_DEL};
    struct command ask = {.kind = asks[rand_below(sim_rand(s), 4)], .to.value = NEW};
    unsigned down = s->nodes >= 5 && sim_percent(s, 50) ? 2 : 1; /* the first so many primaries */

    command_reset_key(s, key, (struct key_state){OLD, 0});
    s->chaos = true; /* no hint is delivered */
    for (unsigned i = 0; i < down; i++)
        node_crash(s, command_replica(s, key, i));
    sim_run_until(s, s->now + NOTICED_US);
    command_must_run(s, &del, key, command_replica(s, key, 2));
    for (unsigned i = 0; i < down; i++)
        node_start(s, command_replica(s, key, i));
    sim_run_until(s, s->now + MS(200));
    command_must_run(s, &ask, key, (unsigned)rand_below(sim_rand(s), s->nodes));
    if (command_seen(s, &ask, NULL).value != 0)
        sim_fail(s, "%s: %s returns a deleted value after a restart", s->key[key].name,
                 command_name(ask.kind));
    s->chaos = false;
    sim_run_until(s, s->now + SEC(2));
}

/* Whichever of two deletes replies first, the key is gone from then on, even if the coordinator dies at once. */
static void check_first_reply_is_final(struct sim *s, unsigned key)
{
    struct command del[2] = {{.kind = COMMAND_DEL}, {.kind = COMMAND_DEL}};
    /* With a primary down, a plain GET may be answered by a stale primary and a fallback. */
    struct command get = {.kind = COMMAND_GETDEL};
    unsigned first = command_replica(s, key, 0);

    command_reset_key(s, key, (struct key_state){OLD, 0});
    command_send(s, &del[0], key, first);
    command_send(s, &del[1], key, first);
    while (!del[0].request->replied && !del[1].request->replied && s->checks_waiting > 0)
        sim_run_until(s, s->now + 10);
    node_crash(s, first);
    sim_run_until(s, s->now + NOTICED_US);
    command_must_run(s, &get, key, command_replica(s, key, 1));
    if (command_seen(s, &get, NULL).value != 0)
        sim_fail(s, "%s: the key exists after a DEL has replied", s->key[key].name);
    node_start(s, first);
    sim_run_until(s, s->now + SEC(2));
}

static void check_slow_primaries(struct sim *s, unsigned key)
{
    struct command ask = {.kind = sim_percent(s, 50) ? COMMAND_GET : COMMAND_GETDEL};
    unsigned dead = command_replica(s, key, 0);

    command_reset_key(s, key, (struct key_state){OLD, 0});
    node_crash(s, dead);
    sim_run_until(s, s->now + NOTICED_US);
    for (unsigned i = 1; i < 3; i++)
        node_freeze(s, command_replica(s, key, i), MS(245)); /* their links stay up */
    command_must_run(s, &ask, key, command_replica(s, key, 3));
    if (command_seen(s, &ask, NULL).value != OLD)
        sim_fail(s, "%s: %s misses a key that two slow primaries hold", s->key[key].name,
                 command_name(ask.kind));
    node_start(s, dead);
    sim_run_until(s, s->now + SEC(3));
}

static void check_delete_without_primaries(struct sim *s, unsigned key)
{
    struct command del = {.kind = COMMAND_DEL};
    unsigned outsider = command_replica(s, key, 3);

    command_reset_key(s, key, (struct key_state){OLD, 0});
    uint64_t healed_us = split(s, 1u << outsider | 1u << command_replica(s, key, 4));

    if (command_run(s, &del, key, outsider) == 0)
        sim_fail(s, "%s: DEL succeeds although only fallbacks without the key were reached",
                 s->key[key].name);
    sim_run_until(s, healed_us);
}

void check_faults(struct sim *s, unsigned key)
{
    check_restarted_coordinator(s, key++);
    check_first_reply_is_final(s, key++);
    if (s->nodes < 5)
        return;
    check_expiry_dies_with_its_version(s, key++);
    check_extension_outlives_the_old_expiry(s, key++);
    check_expired_value_hides_older(s, key++);
    check_delete_takes_the_place_of_its_version(s, key++);
    check_slow_primaries(s, key++);
    check_delete_without_primaries(s, key);
}
