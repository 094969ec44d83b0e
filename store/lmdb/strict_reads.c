/* The test mode in which every page is cold. See strict_reads.h. */
#include "store/lmdb/strict_reads.h"

#include "base/check.h"
#include "base/hashmap.h"
#include "base/log.h"

#include <execinfo.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TRACE_FRAMES = 28 };

/* Sets of numbers, each of which is its own hash. */
static struct hashmap fetched_pages, printed_traces;
static bool only_logs;

bool strict_reads_open(void)
{
    const char *mode = getenv("CLOCKWISE_STRICT_READS");

    if (mode == NULL || mode[0] == 0)
        return false;
    only_logs = strcmp(mode, "log") == 0;
    log_warn("CLOCKWISE_STRICT_READS is set: this test mode makes all reads slow");
    return true;
}

/* False if the set has it already. */
static bool add_number(struct hashmap *set, uint64_t number)
{
    if (hashmap_find(set, number) != NULL)
        return false;
    struct hashmap_node *node = malloc(sizeof *node);

    ASSERT(node != NULL);
    hashmap_add(set, node, number);
    return true;
}

static uint64_t page_of(const uint8_t *address)
{
    return (uintptr_t)address / (uintptr_t)getpagesize();
}

void strict_reads_note_fetched(const uint8_t *start, size_t len)
{
    for (uint64_t page = page_of(start); page <= page_of(start + len - 1); page++)
        add_number(&fetched_pages, page);
}

bool strict_reads_was_fetched(const uint8_t *page)
{
    return hashmap_find(&fetched_pages, page_of(page)) != NULL;
}

void strict_reads_evict(void)
{
    hashmap_free_entries(&fetched_pages);
}

void strict_reads_report(void)
{
    static const char text[] = "the event loop has made a read that can wait for the disk";
    void *frames[TRACE_FRAMES];
    int count = backtrace(frames, TRACE_FRAMES);
    uint64_t trace = 0;

    for (int i = 0; i < count; i++)
        trace = trace * 31 + (uintptr_t)frames[i];
    if (!add_number(&printed_traces, trace))
        return;
    backtrace_symbols_fd(frames, count, STDERR_FILENO);
    if (!only_logs)
        check_panic("%s", text);
    log_error("%s", text);
}
