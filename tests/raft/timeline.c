/* A binary heap. */
#include "tests/raft/timeline.h"

#include "base/check.h"

#include <stdlib.h>

struct slot {
    uint64_t at_ms, order;
    void *event;
};

static struct slot *heap;
static size_t count, capacity;
static uint64_t orders;

static bool earlier(const struct slot *a, const struct slot *b)
{
    return a->at_ms != b->at_ms ? a->at_ms < b->at_ms : a->order < b->order;
}

void timeline_add(void *event, uint64_t at_ms)
{
    struct slot slot = {at_ms, orders++, event};

    if (count == capacity) {
        capacity = capacity ? 2 * capacity : 256;
        heap = realloc(heap, capacity * sizeof *heap);
        ASSERT(heap != NULL);
    }
    size_t at = count++;

    for (; at > 0 && earlier(&slot, &heap[(at - 1) / 2]); at = (at - 1) / 2)
        heap[at] = heap[(at - 1) / 2];
    heap[at] = slot;
}

void *timeline_next(uint64_t deadline_ms, uint64_t *now_ms)
{
    if (count == 0 || heap[0].at_ms >= deadline_ms) {
        *now_ms = deadline_ms;
        return NULL;
    }
    struct slot first = heap[0], moved = heap[--count];
    size_t at = 0;

    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && earlier(&heap[child + 1], &heap[child]);
        if (!earlier(&heap[child], &moved))
            break;
        heap[at] = heap[child];
    }
    heap[at] = moved;
    *now_ms = first.at_ms;
    return first.event;
}

void timeline_clear(void)
{
    while (count > 0)
        free(heap[--count].event);
    free(heap);
    heap = NULL;
    capacity = orders = 0;
}
