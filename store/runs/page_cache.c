/* Where the pages of runs lie. See page_cache.h. */
#include "store/runs/page_cache.h"

#include "base/huge_page.h"

#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>

enum { LINE_PAGES = 12, WAYS = 2, HUGE_FROM_LINES = 8192 };

/* Consecutive ids share one of the CPU's cache lines. */
struct line {
    uint64_t file, group;
    uint32_t pages[LINE_PAGES];
};

struct set {
    struct line ways[WAYS]; /* the one that was used last is first */
};

static thread_local struct set *sets;
static thread_local uint64_t added_lines;
static pthread_key_t memory_key;
static int key_error;

static void create_key(void)
{
    key_error = pthread_key_create(&memory_key, free);
}

/* calloc() touches no page, so the cache takes memory only as the runs grow. */
static struct set *allocate(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    char *memory = calloc(1, PAGE_CACHE_BYTES + HUGE_PAGE);

    pthread_once(&once, create_key);
    if (memory == NULL || key_error != 0 || pthread_setspecific(memory_key, memory) != 0) {
        free(memory);
        return NULL;
    }
    memory += -(uintptr_t)memory % HUGE_PAGE;
    return (void *)memory;
}

/* A large cache misses the TLB. It starts again in huge pages, where the kernel has them. */
static void use_huge_pages(void)
{
    if (madvise(sets, PAGE_CACHE_BYTES, MADV_HUGEPAGE) == 0)
        madvise(sets, PAGE_CACHE_BYTES, MADV_DONTNEED);
}

static struct set *set_of(uint64_t file, uint64_t id)
{
    uint64_t start = file * 0x9e3779b97f4a7c15u >> 48;

    return &sets[(start + id / LINE_PAGES) % (PAGE_CACHE_BYTES / sizeof *sets)];
}

void page_cache_prefetch(uint64_t file, uint64_t id)
{
    if (sets != NULL)
        __builtin_prefetch(set_of(file, id));
}

uint32_t *page_cache_entry(uint64_t file, uint64_t id)
{
    uint64_t group = id / LINE_PAGES;

    if (sets == NULL && (sets = allocate()) == NULL)
        return NULL;
    struct line *ways = set_of(file, id)->ways;

    if (ways[0].file != file || ways[0].group != group) {
        struct line other = ways[1];

        if (other.file != file || other.group != group) {
            other = (struct line){.file = file, .group = group};
            if (++added_lines == HUGE_FROM_LINES)
                use_huge_pages();
        }
        ways[1] = ways[0];
        ways[0] = other;
    }
    return &ways[0].pages[id % LINE_PAGES];
}
