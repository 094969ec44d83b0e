/* Races across shards that chance seldom brings about, or that no history shows. The database is empty at first, and the
 * cluster is healthy. Shard 0 is the primary shard of each transaction, and shard 1 prepares. */
#include "tests/group/sharded.h"

#include "core/linearizable/shard/shard_intent.h"

/* With such disks, a transaction is prepared after 5 ms, committed after 55, and applied after 105. */
#define SYNC_MS 50
#define GAP_MS  15 /* between two requests */

#define PRIMARY(number) direct_key(0, number)
#define AWAY(number)    direct_key(1, number)

#define BLOCKS (GROUP_WRITE | GROUP_FREES | GROUP_BLOCKS)

static void set_sync_ms(uint64_t ms)
{
    FOR_NODES (n)
        n->slow_disk_ms = ms;
}

/* Each leader has just served each of the scene's requests, so none has to be found first. */
static struct worker *prepare_worker(void)
{
    struct worker *w = direct_worker();

    direct_await(direct_send(w, 0, "DBSIZE"));
    direct_await(direct_send(w, 0, "GET %s", AWAY(0)));
    world_run(ELECTION_MS);
    return w;
}

static struct direct *then(struct direct *d)
{
    world_run(GAP_MS);
    return d;
}

static void queue_behind_a_waiting_transaction(void)
{
    struct worker *w = prepare_worker();

    set_sync_ms(SYNC_MS);
    then(direct_send(w, GROUP_WRITE, "MSET %s 1 %s 1", PRIMARY(0), AWAY(0)));
    struct direct *count = then(direct_send(w, 0, "DBSIZE"));

    direct_await(direct_send(w, GROUP_WRITE, "SET %s 1", AWAY(1)));
    direct_expect(count, ":2\r\n",
                  "starvation: a write has passed an older DBSIZE that waits for a lock");
}

/* The second waits for the first, and then wounds the third. That one must still come before the fourth. */
static void keep_the_age_after_a_wound(void)
{
    struct worker *w = prepare_worker();

    set_sync_ms(SYNC_MS);
    then(direct_send(w, GROUP_WRITE, "MSET %s 1 %s 1", PRIMARY(0), AWAY(0)));
    then(direct_send(w, GROUP_WRITE, "MSET %s 2 %s 2 %s 2", PRIMARY(1), AWAY(0), AWAY(1)));
    struct direct *third =
        then(direct_send(w, GROUP_WRITE, "MSET %s 3 %s 3 %s 3", PRIMARY(2), AWAY(1), AWAY(0)));

    direct_await(direct_send(w, GROUP_WRITE, "MSET %s 4 %s 4 %s 4", PRIMARY(3), AWAY(1), AWAY(0)));
    direct_await(third);
    direct_expect(direct_send(w, 0, "GET %s", AWAY(1)), "$1\r\n4",
                  "starvation: a transaction that has started again comes after a younger one");
}

static void serve_a_line_of_waiters(void)
{
    struct worker *w = prepare_worker();
    struct direct *waits[3];

    for (int i = 0; i < 3; i++) {
        waits[i] = direct_send(w, BLOCKS, "BLPOP %s %s 0", PRIMARY(0), AWAY(0));
        world_run(3 * (uint64_t)GAP_MS);
    }
    direct_request(GROUP_WRITE, "RPUSH", chance(50) ? PRIMARY(0) : AWAY(0), "x y z");
    for (int i = 0; i < 3; i++)
        direct_expect(waits[i], "*2\r\n",
                      "no lost wake-up: a waiter across shards gets no element");
    for (int i = 0; i < 3; i++) {
        waits[i] = i == 2 ? direct_send(w, BLOCKS, "BLPOP %s 0", AWAY(0))
                          : direct_send(w, BLOCKS, "BLPOP %s %s 0", PRIMARY(i), AWAY(0));
        world_run(3 * (uint64_t)GAP_MS);
    }
    for (int i = 0; i < 3; i++) {
        direct_await(direct_send(w, GROUP_WRITE, "RPUSH %s x", AWAY(0)));
        direct_expect(waits[i], "*2\r\n", "starvation: a later waiter has taken the element");
    }
}

static void wake_a_waiter_whose_destination_is_locked(void)
{
    struct worker *w = prepare_worker();
    struct direct *move =
        then(direct_send(w, BLOCKS, "BLMOVE %s %s LEFT LEFT 0", AWAY(1), AWAY(0)));

    set_sync_ms(SYNC_MS);
    then(direct_send(w, GROUP_WRITE, "RPUSH %s x;RPUSH %s x", PRIMARY(0), AWAY(0)));
    direct_send(w, GROUP_WRITE, "RPUSH %s y", AWAY(1));
    direct_expect(move, "$1\r\ny", "no lost wake-up: a waiter that has met a lock gets no element");
}

/* The deadline passes after the lock, and before the keys are listed. The value has element rows. */
static void persist_a_key_that_expires_under_its_lock(void)
{
    struct worker *w = prepare_worker();

    direct_request(GROUP_WRITE, "SETRANGE", AWAY(0), "9000 x");
    direct_request(GROUP_WRITE, "PEXPIRE", AWAY(0), "55");
    world.round_trip_ms = 60;
    struct direct *persist =
        direct_send(w, GROUP_WRITE, "PERSIST %s;KEYS *;SET %s 1", AWAY(0), PRIMARY(0));

    direct_await(persist);
    world.round_trip_ms = 0;
    world_run(2 * (uint64_t)ELECTION_MS);
    direct_expect(direct_send(w, 0, "GETRANGE %s 9000 9000", AWAY(0)),
                  slice_has_prefix(persist->reply, slice_str("*3\r\n:1")) ? "$1\r\nx" : "$0",
                  "expiry: a transaction has kept a key, but not its value");
}

static void apply_after_a_limit_is_lowered(void)
{
    struct worker *w = prepare_worker();
    uint64_t *limit = &world.profile.settings.request_memory, before = *limit;

    set_sync_ms(SYNC_MS);
    struct direct *write =
        direct_send(w, GROUP_WRITE, "MSET %s 1 %s %012000d", PRIMARY(0), AWAY(0), 1);

    world_run(SYNC_MS + 2 * GAP_MS);
    *limit = 8000;
    direct_expect(write, "+OK", "limits: a transaction fails after it has prepared");
    direct_expect(direct_send(w, 0, "STRLEN %s", AWAY(0)), ":12000",
                  "limits: a committed transaction is not applied");
    *limit = before;
}

static void check_atomicity(void)
{
    if (!slice_equal(direct_request(0, "GET", PRIMARY(0), ""),
                     direct_request(0, "GET", AWAY(0), "")))
        world_fail("atomicity: a transaction that a shard has resolved is half applied");
}

/* A prepared shard takes the coordinator for dead, and asks the primary shard before COMMIT has arrived. */
static void resolve_before_the_commit(void)
{
    struct worker *w = prepare_worker();
    uint32_t away = group_of_shard(world.group_count, 1).number;

    set_sync_ms(SYNC_MS);
    struct direct *write = then(direct_send(w, GROUP_WRITE, "MSET %s 1 %s 1", PRIMARY(0), AWAY(0)));

    worker_report_down(w, worker_owning(wishes[away].nodes[0], away));
    direct_expect(write, "+OK", "progress: a transaction fails after a false link-down notice");
    check_atomicity();
}

/* Only the primary shard's leader has the commit record when it takes the coordinator for dead. It is then replaced. */
static void lose_the_commit_record(void)
{
    struct worker *w = prepare_worker();
    struct worker *leader = worker_owning(wishes[world.group_count].nodes[0], world.group_count);

    set_sync_ms(SYNC_MS);
    struct direct *write =
        then(direct_send(w, GROUP_WRITE, "INCR %s;INCR %s", PRIMARY(0), AWAY(0)));

    leader->loses_raft = true;
    world_run(SYNC_MS);
    worker_report_down(w, leader);
    world_run(8 * (uint64_t)ELECTION_MS);
    leader->loses_raft = false;
    set_sync_ms(0);
    direct_await(write);
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
    check_atomicity();
}

/* The coordinator dies after it has sent COMMIT, and the primary shard then loses its majority. */
static void stay_in_doubt_without_the_primary(void)
{
    struct worker *w = prepare_worker();

    set_sync_ms(SYNC_MS);
    direct_send(w, GROUP_WRITE, "MSET %s 1 %s 1", PRIMARY(0), AWAY(0));
    world_run(SYNC_MS + GAP_MS);
    worker_kill(w, false);
    world_run(SYNC_MS + GAP_MS);
    set_sync_ms(0);
    faults_set_broken(world.group_count, true);
    faults_start_node(w->node);
    world_run(world.timeout_ms + 8 * (uint64_t)ELECTION_MS);
    /* The prepared key fails in time, and others do not. */
    direct_expect(direct_send(direct_worker(), 0, "GET %s", AWAY(0)), "",
                  "in doubt: a read gets no error reply");
    direct_expect(direct_send(direct_worker(), GROUP_WRITE, "SET %s 1", AWAY(1)), "+OK",
                  "in doubt: a key without a lock fails");
    faults_set_broken(world.group_count, false);
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
    world_run(world.timeout_ms);
    check_atomicity();
}

static bool has_staged(uint32_t group)
{
    return memory_disk_count_rows(
               wishes[group].nodes[0]->replicas[group].disk,
               shard_intent_table(&(struct data_row_key){0}, SHARD_TABLE_STAGED)) > 0;
}

/* With small slices, the value is staged. Meanwhile its new shard makes another value, and its coordinator or leader may die. */
void sharded_scenes_move_a_large_value(void)
{
    uint32_t to = below(2), group = group_of_shard(world.group_count, to).number;
    const char *names[] = {direct_key(!to, 0), direct_key(to, 0), direct_key(to, 1)};
    struct worker *w = prepare_worker();

    direct_expect(direct_send(w, GROUP_WRITE, "SET %s a%015000d", names[0], 1), "+OK",
                  "staging: SET fails");
    if (chance(50)) /* its extent becomes chunks, like those of the other value */
        direct_request(GROUP_WRITE, "SETRANGE", names[0], "0 a");
    set_sync_ms(GAP_MS);
    struct direct *rename = direct_send(w, GROUP_WRITE, "RENAME %s %s", names[0], names[1]);

    for (int ms = 0; ms < 10 * ELECTION_MS && !rename->ended && !has_staged(group); ms++)
        world_run(1);
    direct_send(w, GROUP_WRITE, "SETRANGE %s 9000 b", names[2]);
    world_run(below(6 * (uint64_t)GAP_MS));
    struct worker *victim = chance(40)   ? NULL
                            : chance(50) ? w
                                         : worker_owning(wishes[group].nodes[0], group);

    set_sync_ms(0);
    if (victim != NULL) {
        worker_kill(victim, false);
        faults_start_node(victim->node);
        world_run(5 * (uint64_t)ELECTION_MS);
        progress_await(progress_converged,
                       "the groups have not reached the wanted members after a drill");
    }
    if (victim != w)
        direct_expect(rename, "+OK", "staging: RENAME fails");
    struct slice old = direct_request(0, "GET", names[0], ""),
                 moved = direct_request(0, "GET", names[1], "");
    struct slice value = old.len > moved.len ? old : moved;

    if (!slice_equal(old.len > moved.len ? moved : old, slice_str("$-1\r\n")) ||
        !slice_has_prefix(value, slice_str("$15001\r\na0")) ||
        memchr(value.data, 0, value.len) != NULL || value.data[value.len - 3] != '1')
        world_fail("staging: a renamed value is not whole under exactly one name");
    if (slice_equal(direct_request(0, "GETRANGE", names[2], "0 0"), slice_str("$1\r\na\r\n")))
        world_fail("staging: another value has the staged elements");
    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        direct_request(GROUP_WRITE | GROUP_FREES, "DEL", names[i], "");
}

static void (*const races[])(void) = {queue_behind_a_waiting_transaction,
                                      keep_the_age_after_a_wound,
                                      serve_a_line_of_waiters,
                                      wake_a_waiter_whose_destination_is_locked,
                                      persist_a_key_that_expires_under_its_lock,
                                      apply_after_a_limit_is_lowered,
                                      resolve_before_the_commit,
                                      lose_the_commit_record,
                                      stay_in_doubt_without_the_primary};

#define RACES (sizeof races / sizeof *races)

static void play_race(size_t number)
{
    races[number]();
    set_sync_ms(0);
    direct_request(GROUP_WRITE | GROUP_FREES, "FLUSHDB", "", "");
}

void sharded_scenes_play_races(void)
{
    for (size_t i = 0, first = below(RACES); i < RACES; i++)
        play_race((first + i) % RACES);
}

void sharded_scenes_play_fairness(void)
{
    fairness_play(prepare_worker());
}

void sharded_scenes_play(void)
{
    const struct profile *p = &world.profile;

    /* Tiny bounds would change the timing, or the outcomes. */
    if (p->sessions > 0 || p->batch_bytes == 1 || p->slice_bytes > 0 || p->budget_bytes > 0 ||
        p->coordinator_bytes > 0)
        return;
    play_race(below(RACES));
    sharded_scenes_play_fairness();
}
