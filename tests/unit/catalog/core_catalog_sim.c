/* A simulator of the catalog: three nodes of two workers in virtual time, with skewed clocks. Storms lose, repeat and delay
 * messages, cut nodes off, fail disks and crash workers. In the calm after each storm, syncs must be barriers, and all
 * replicas must converge and fall silent. SEEDS sets the number of runs. */
#define CLOCKWISE_PLANTED_BUGS
#include "core/catalog/catalog.c"          // NOLINT(bugprone-suspicious-include)
#include "core/catalog/catalog_library.c"  // NOLINT(bugprone-suspicious-include)
#include "core/catalog/catalog_order.c"    // NOLINT(bugprone-suspicious-include)
#include "core/catalog/catalog_register.c" // NOLINT(bugprone-suspicious-include)
#include "core/catalog/catalog_sync.c"     // NOLINT(bugprone-suspicious-include)

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { NODES = 3, WORKERS = 2, REPLICAS = NODES * WORKERS, SCRIPTS = 24, PACKETS = 4096 };

enum { DATABASES = 3, NAMES = 4, REGISTERS = CATALOG_KINDS * NAMES, FUNCTIONS = 2 };

int sim_bug;

struct version {
    uint64_t timestamp, digest;
};

/* What a replica has, or must have. A later flush makes up for a script. */
struct knowledge {
    uint64_t added[SCRIPTS], flushed;
    struct version registers[REGISTERS];
};

struct replica {
    struct catalog *catalog;
    struct catalog_sync *sync;
    uint64_t due_ms;
    uint64_t round;            /* of its sync in flight, or 0 */
    bool calm;                 /* no fault has touched that sync */
    struct knowledge own, all; /* at the start of that sync */
};

struct node {
    struct catalog *disk;
    struct buf write;
    uint64_t position, written_ms, skew_ms;
    bool cut;
};

struct packet {
    uint32_t from, to;
    uint64_t due_ms;
    struct buf bytes;
};

static struct {
    struct rand rand;
    uint64_t now_ms;
    bool storm, has_registers;
    bool has_tenants;
    bool has_coarse_clocks; /* so that replicas often write a register with the same timestamp */
    struct replica replicas[REPLICAS];
    struct node nodes[NODES];
    struct packet packets[PACKETS];
    size_t in_flight;
    struct knowledge acknowledged;
    const char *violation;
} world;

static uint64_t below(uint64_t bound)
{
    return rand_below(&world.rand, bound);
}

/* With an injected bug, only the checker with this message counts. */
static const char *expected;

static void require(bool holds, const char *violation)
{
    if (!holds && world.violation == NULL && (expected == NULL || strcmp(violation, expected) == 0))
        world.violation = violation;
}

static bool is_older(struct version a, struct version b)
{
    return a.timestamp != b.timestamp ? a.timestamp < b.timestamp : a.digest < b.digest;
}

static void raise_version(struct version *v, struct version to)
{
    if (is_older(*v, to))
        *v = to;
}

static void learn(struct knowledge *k, const struct catalog *c)
{
    const struct entry *e;

    for (size_t i = 0; i < REGISTERS; i++) {
        const struct catalog_register *r =
            catalog_register_find(c, i / NAMES, slice_of(&(uint8_t){i % NAMES}, 1));

        if (r != NULL)
            raise_version(&k->registers[i],
                          (struct version){r->timestamp, hash64(r->value.data, r->value.len)});
    }
    k->flushed = max_u64(k->flushed, c->flushed_everywhere);
    for (uint64_t position = 0; (e = next_entry(c, &position)) != NULL;) {
        const struct catalog_script *s = &e->script;
        uint8_t i = s->reference.name.b[0];

        require(s->reference.added > c->flushed_everywhere, "a flushed script is back");
        require(slice_equal(s->text, slice_of(&i, 1)), "a script has another text");
        k->added[i] = max_u64(k->added[i], s->reference.added);
    }
}

static bool covers(const struct catalog *c, const struct knowledge *wanted)
{
    struct knowledge k = {0};

    learn(&k, c);
    for (size_t i = 0; i < SCRIPTS; i++)
        if (max_u64(k.added[i], k.flushed) < wanted->added[i])
            return false;
    for (size_t i = 0; i < REGISTERS; i++)
        if (is_older(k.registers[i], wanted->registers[i]))
            return false;
    return k.flushed >= wanted->flushed;
}

static struct knowledge all_knowledge(void)
{
    struct knowledge k = {0};

    for (size_t i = 0; i < REPLICAS; i++)
        learn(&k, world.replicas[i].catalog);
    return k;
}

/* The network and the disks. */

static int send_packet(void *context, uint32_t peer, struct slice message)
{
    uint32_t from = (uint32_t)((struct replica *)context - world.replicas), node = from / WORKERS;
    uint32_t to = peer < WORKERS ? node * WORKERS + peer : (peer - WORKERS) * WORKERS;

    if (peer >= WORKERS && (world.nodes[node].cut || world.nodes[to / WORKERS].cut))
        return node == 0 ? -ERR_UNAVAILABLE : 0;
    for (uint64_t copies = world.storm && below(4) == 0 ? below(3) : 1; copies > 0; copies--) {
        assert_true(world.in_flight < PACKETS);
        struct packet *p = &world.packets[world.in_flight++];

        *p = (struct packet){
            from, to, world.now_ms + below(world.storm && below(9) == 0 ? 200 : 6), {0}};
        assert_int_equal(buf_append(&p->bytes, message.data, message.len), 0);
    }
    return 0;
}

static void deliver_packets(void)
{
    for (size_t i = world.in_flight; i-- > 0;) {
        struct packet *p = &world.packets[i];
        uint32_t node = p->from / WORKERS;

        if (p->due_ms > world.now_ms)
            continue;
        require(catalog_sync_receive(world.replicas[p->to].sync,
                                     node == p->to / WORKERS ? p->from % WORKERS : WORKERS + node,
                                     buf_slice(&p->bytes), world.now_ms) == 0,
                "a message is refused");
        world.replicas[p->to].due_ms = 0;
        buf_free(&p->bytes);
        *p = world.packets[--world.in_flight];
    }
}

static void encode_all(const struct catalog *c, uint64_t *position, struct buf *out)
{
    assert_int_equal(
        catalog_encode(c, position, (struct catalog_texts){.all = true}, SIZE_MAX, out), 0);
}

static void run_disk(struct node *n, struct replica *hub)
{
    if (buf_len(&n->write) == 0 && n->position < catalog_head(hub->catalog)) {
        encode_all(hub->catalog, &n->position, &n->write);
        n->written_ms = world.now_ms + below(below(4) == 0 ? 60 : 3);
    }
    if (buf_len(&n->write) == 0 || world.now_ms < n->written_ms)
        return;
    if (world.storm && below(10) == 0) {
        catalog_sync_save_failed(hub->sync);
        n->position = 0;
    } else {
        assert_int_equal(catalog_merge(n->disk, buf_slice(&n->write), false), 0);
        catalog_sync_saved(hub->sync, n->position);
    }
    buf_free(&n->write);
    hub->due_ms = 0;
}

/* Workers. */

static void restart(uint32_t i)
{
    struct replica *r = &world.replicas[i];
    struct node *n = &world.nodes[i / WORKERS];
    bool hub = i % WORKERS == 0;
    const struct catalog_sync_conf conf = {.context = r,
                                           .send = send_packet,
                                           .is_hub = hub,
                                           .peers = hub ? WORKERS + NODES : 1,
                                           .local_peers = hub ? WORKERS : 1,
                                           .seed = rand_next(&world.rand),
                                           .batch_bytes = 100,
                                           .probe_ms = 20,
                                           .silence_ms = 100,
                                           .timeout_ms = 1000};

    catalog_sync_free(r->sync);
    catalog_free(r->catalog);
    *r = (struct replica){.catalog = catalog_new(i, NULL, NULL)};
    r->sync = catalog_sync_new(r->catalog, &conf);
    for (uint32_t peer = hub; peer < conf.peers; peer++)
        catalog_sync_set_peer(r->sync, peer, peer != WORKERS + i / WORKERS);
    if (!hub)
        return;
    buf_clear(&n->write);
    encode_all(n->disk, &(uint64_t){0}, &n->write);
    assert_int_equal(catalog_merge(r->catalog, buf_slice(&n->write), false), 0);
    buf_free(&n->write);
    catalog_sync_saved(r->sync, n->position = catalog_head(r->catalog));
}

static void write_register(struct catalog *c, uint64_t wall_ms)
{
    const uint8_t library[] = {1, (uint8_t)below(256), 1, (uint8_t)below(FUNCTIONS), 0, 0};
    struct slice name = slice_of(&(uint8_t){(uint8_t)below(NAMES)}, 1);
    struct slice value = slice_of(library, below(3) == 0 ? 0 : sizeof library);
    enum catalog_kind kind = (enum catalog_kind)below(CATALOG_KINDS);

    assert_int_equal(catalog_register_set(c, kind, name, value, wall_ms), 0);
    require(slice_equal(catalog_register_value(c, kind, name), value), "a write has no effect");
}

static void act_as_tenant(struct catalog *c, uint64_t wall_ms)
{
    struct catalog_name name = {{(uint8_t)below(SCRIPTS)}};
    uint32_t database = (uint32_t)below(DATABASES);

    if (below(5) == 0)
        catalog_flush(c, 1u << database, wall_ms);
    assert_int_equal(catalog_load(c, &name, slice_of(name.b, 1), database, wall_ms), 0);
}

static void act(uint32_t i)
{
    struct replica *r = &world.replicas[i];
    uint64_t wall_ms = world.now_ms + world.nodes[i / WORKERS].skew_ms;

    wall_ms -= world.has_coarse_clocks ? wall_ms % 1000 : 0;
    while (world.has_registers && below(3) != 0)
        write_register(r->catalog, wall_ms);
    if (below(15) == 0)
        catalog_flush(r->catalog, CATALOG_ALL_DATABASES, wall_ms);
    for (uint64_t count = below(below(5) == 0 ? 12 : 2); count > 0; count--) {
        struct catalog_name name = {{(uint8_t)below(SCRIPTS)}};

        assert_int_equal(catalog_add(r->catalog, &name, slice_of(name.b, 1),
                                     below(2) ? CATALOG_LOADED : CATALOG_CACHED, wall_ms),
                         0);
    }
    if (world.has_tenants)
        act_as_tenant(r->catalog, wall_ms);
    r->due_ms = 0;
    if (r->round != 0)
        return;
    r->round = catalog_sync_start(r->sync, CATALOG_CLUSTER);
    r->calm = !world.storm;
    r->all = all_knowledge();
    learn(&r->own, r->catalog);
}

static void check_sync(struct replica *r, bool durable)
{
    struct knowledge *acknowledged = &world.acknowledged;
    size_t disks = 0;

    for (size_t i = 0; i < NODES; i++)
        disks += covers(world.nodes[i].disk, &r->own);
    require(!durable || disks > 0, "no disk has what a sync calls durable");
    for (size_t i = 0; durable && i < SCRIPTS; i++)
        acknowledged->added[i] = max_u64(acknowledged->added[i], r->own.added[i]);
    for (size_t i = 0; durable && i < REGISTERS; i++)
        raise_version(&acknowledged->registers[i], r->own.registers[i]);
    acknowledged->flushed = max_u64(acknowledged->flushed, durable ? r->own.flushed : 0);
    if (!r->calm)
        return;
    require(durable && disks == NODES, "a sync has missed a disk");
    require(covers(r->catalog, &r->all), "a sync has not fetched everything");
    for (size_t i = 0; i < REPLICAS; i++)
        require(covers(world.replicas[i].catalog, &r->own), "a sync has missed a replica");
}

static void step(bool acts)
{
    world.now_ms++;
    if (acts && below(25) == 0)
        act((uint32_t)below(REPLICAS));
    if (world.storm && below(100) == 0)
        restart((uint32_t)below(REPLICAS));
    if (world.storm && below(150) == 0)
        world.nodes[below(NODES)].cut ^= true;
    deliver_packets();
    for (size_t i = 0; i < NODES; i++)
        run_disk(&world.nodes[i], &world.replicas[i * WORKERS]);
    for (struct replica *r = world.replicas; r < world.replicas + REPLICAS; r++) {
        if (r->due_ms > world.now_ms)
            continue;
        r->due_ms = catalog_sync_turn(r->sync, world.now_ms);
        struct catalog_progress ended = catalog_sync_progress(r->sync, CATALOG_CLUSTER);

        if (r->round != 0 && ended.round >= r->round) {
            check_sync(r, ended.durable);
            r->round = 0;
        }
    }
}

static int library_of(const struct catalog *c, size_t function)
{
    struct catalog_function f;
    const struct catalog_register *r =
        catalog_library_find(c, slice_of(&(uint8_t){(uint8_t)function}, 1), &f);

    require(catalog_library_total_functions(c) == catalog_register_usage(c, CATALOG_LIBRARY).values,
            "the index of functions is wrong");
    return r != NULL ? r->name.data[0] : -1;
}

static bool have_same_loaders(const struct catalog *a, const struct catalog *b)
{
    const struct entry *e, *other;

    for (uint64_t position = 0; (e = next_entry(a, &position)) != NULL;) {
        if ((other = find_entry(b, &e->script.reference.name)) == NULL)
            return false;
        for (uint32_t i = 0; i < LOADERS; i++)
            if (keeps_loaded(a, &e->loads, i) != keeps_loaded(b, &other->loads, i))
                return false;
    }
    return a->loaded_bytes == b->loaded_bytes &&
           memcmp(a->database_bytes, b->database_bytes, sizeof a->database_bytes) == 0;
}

static void settle(void)
{
    world.storm = false;
    for (size_t i = 0; i < NODES; i++)
        world.nodes[i].cut = false;
    for (int i = 0; i < 2000; i++)
        step(false);
    struct knowledge all = all_knowledge();

    for (const struct replica *r = world.replicas; r < world.replicas + REPLICAS; r++) {
        require(covers(r->catalog, &world.acknowledged), "an acknowledged change is lost");
        require(covers(r->catalog, &all), "the replicas differ");
        require(have_same_loaders(r->catalog, world.replicas[0].catalog),
                "the replicas keep different scripts loaded");
        for (size_t f = 0; f < FUNCTIONS; f++)
            require(library_of(r->catalog, f) == library_of(world.replicas[0].catalog, f),
                    "the replicas run different functions");
        require(r->round == 0 && r->due_ms == CATALOG_NEVER && world.in_flight == 0,
                "a replica stays busy");
    }
}

/* Returns the first violation, or NULL. */
static const char *run(uint64_t seed)
{
    memset(&world, 0, sizeof world);
    rand_seed(&world.rand, seed);
    world.has_registers = seed % 3 != 0;
    world.has_tenants = seed % 2 == 0;
    world.has_coarse_clocks = seed % 4 == 0;
    for (size_t i = 0; i < NODES; i++)
        world.nodes[i] = (struct node){.disk = catalog_new(i, NULL, NULL), .skew_ms = below(500)};
    for (uint32_t i = 0; i < REPLICAS; i++)
        restart(i);
    for (int phase = 0; phase < 6 && world.violation == NULL; phase++) {
        world.storm = phase % 2 == 1;
        for (int i = 0; i < 800; i++)
            step(true);
        settle();
    }
    for (size_t i = 0; i < REPLICAS; i++) {
        catalog_sync_free(world.replicas[i].sync);
        catalog_free(world.replicas[i].catalog);
    }
    for (size_t i = 0; i < NODES; i++) {
        catalog_free(world.nodes[i].disk);
        buf_free(&world.nodes[i].write);
    }
    while (world.in_flight > 0)
        buf_free(&world.packets[--world.in_flight].bytes);
    return world.violation;
}

static void syncs_are_barriers_and_replicas_converge(void **state)
{
    const char *wanted = getenv("SEEDS");
    unsigned long seeds = wanted != NULL ? strtoul(wanted, NULL, 10) : 200;

    (void)state;
    for (unsigned long seed = 1; seed <= seeds; seed++)
        if (run(seed) != NULL)
            fail_msg("seed %lu: %s", seed, world.violation);
}

static void a_delayed_request_does_not_pass_a_script_that_has_moved(void **state)
{
    (void)state;
    assert_null(run(1167));
}

static void find_bug(int bug, const char *name, const char *checker)
{
    uint64_t seed = 1;

    expected = checker;
    for (sim_bug = bug; seed <= 40 && run(seed) == NULL;)
        seed++;
    sim_bug = BUG_NONE;
    expected = NULL;
    if (world.violation == NULL)
        fail_msg("%s: no seed fails with '%s'", name, checker);
    print_message("%s: seed %u: %s\n", name, (unsigned)seed, world.violation);
}

static void each_injected_bug_is_found(void **state)
{
    (void)state;
#define X(name, text, checker) find_bug(BUG_##name, #name, checker);
#include "core/planted_catalog.def"
#undef X
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(syncs_are_barriers_and_replicas_converge),
        cmocka_unit_test(a_delayed_request_does_not_pass_a_script_that_has_moved),
        cmocka_unit_test(each_injected_bug_is_found),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
