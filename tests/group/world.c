/* The event loop of the simulated cluster, its log, and the count of allocations. */
#include "tests/group/world.h"

#include "base/hash.h"
#include "tests/raft/timeline.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct world world;

void world_log(const char *format, ...)
{
    va_list args;

    printf("%7lu  ", world.now_ms);
    va_start(args, format);
    vprintf(format, args);
    va_end(args);
    putchar('\n');
    fflush(stdout);
}

void world_fail(const char *format, ...)
{
    va_list args;

    fprintf(stderr, "seed %lu, groups, at %lu ms: ", world.seed, world.now_ms);
    va_start(args, format);
    vfprintf(stderr, format, args);
    va_end(args);
    fputc('\n', stderr);
    _exit(1);
}

struct event *world_schedule(enum event_kind kind, struct worker *w, uint64_t delay_ms, size_t len)
{
    struct event *e = malloc(sizeof *e + len);

    ASSERT(e != NULL);
    *e = (struct event){.kind = kind, .worker = w, .life = w != NULL ? w->life : 0, .len = len};
    timeline_add(e, world.now_ms + delay_ms);
    return e;
}

void world_later(void (*call)(struct worker *w), struct worker *w, uint64_t delay_ms)
{
    world_schedule(EVENT_CALL, w, delay_ms, 0)->call = call;
}

void world_run(uint64_t ms)
{
    uint64_t deadline_ms = world.now_ms + ms;
    struct event *e;

    while ((e = timeline_next(deadline_ms, &world.now_ms)) != NULL) {
        world.hash = hash64_seed(e->bytes, e->len, world.hash + (world.now_ms << 4) + e->kind);
        if (e->kind == EVENT_CLIENT)
            clients_step(e->number);
        else if (e->kind == EVENT_QUEUES)
            queues_step();
        else if (e->kind == EVENT_COORDINATION)
            coordination_step();
        else if (e->kind == EVENT_TRACKING)
            tracking_step();
        else if (e->kind == EVENT_TXN_CLIENT)
            txn_clients_step(e->number);
        else if (e->kind == EVENT_SHARDING)
            sharding_step();
        else if (e->kind == EVENT_FOLLOWER_CLIENT)
            follower_clients_step(e->number);
        else if (e->kind == EVENT_CALL && world.chaos)
            e->call(e->worker);
        else if (e->kind != EVENT_CALL && !worker_handle(e))
            continue;
        free(e);
    }
}

bool world_run_until(bool (*reached)(void), uint64_t limit_ms)
{
    for (uint64_t ms = 0; !reached(); ms += 20) {
        if (ms >= limit_ms)
            return false;
        world_run(20);
    }
    return true;
}

/* The linker sends the program's allocations through these functions (scripts/sim.mk). */

static int64_t allocations;

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
void *__real_malloc(size_t size), *__wrap_malloc(size_t size);
void *__real_calloc(size_t count, size_t size), *__wrap_calloc(size_t count, size_t size);
void *__real_realloc(void *old, size_t size), *__wrap_realloc(void *old, size_t size);
void *__real_aligned_alloc(size_t alignment, size_t size),
    *__wrap_aligned_alloc(size_t alignment, size_t size);
void __real_free(void *block), __wrap_free(void *block);

void *__wrap_malloc(size_t size)
{
    allocations++;
    return __real_malloc(size);
}

void *__wrap_calloc(size_t count, size_t size)
{
    allocations++;
    return __real_calloc(count, size);
}

void *__wrap_realloc(void *old, size_t size)
{
    allocations += old == NULL;
    return __real_realloc(old, size);
}

void *__wrap_aligned_alloc(size_t alignment, size_t size)
{
    allocations++;
    return __real_aligned_alloc(alignment, size);
}

void __wrap_free(void *block)
{
    allocations -= block != NULL;
    __real_free(block);
}
/* NOLINTEND(bugprone-reserved-identifier) */

struct worker *world_any_worker(void)
{
    struct node *n = &world.nodes[below((uint64_t)world.node_count)];

    for (int tries = 0; tries < 4 * world.node_count && !rings_has(n); tries++)
        n = &world.nodes[below((uint64_t)world.node_count)];
    return &n->workers[below(n->worker_count)];
}

uint32_t world_any_group(void)
{
    uint32_t first = !world.groups.db0_linearizable;

    return first + below(world.group_count - first);
}

uint32_t world_any_shard(void)
{
    return group_of_shard(world.group_count, below(1u << world.shard_bits)).number;
}

int64_t world_allocations(void)
{
    return allocations;
}

static bool starves(void)
{
    return world.starving && chance_in(RANDOM_MEMORY, 5);
}

void *world_malloc(size_t size)
{
    return starves() ? NULL : malloc(size);
}

void *world_calloc(size_t count, size_t size)
{
    return starves() ? NULL : calloc(count, size);
}

void *world_realloc(void *old, size_t size)
{
    return starves() ? NULL : realloc(old, size);
}
