/* A sorted array with holes. See catalog_log.h. */
#include "core/catalog/catalog_log.h"

#include "base/search.h"

void catalog_log_free(struct catalog_log *log)
{
    for (size_t i = 0; i < log->used; i++)
        free(log->slots[i].entry);
    free(log->slots);
}

static size_t first_slot_after(const struct catalog_log *log, uint64_t position)
{
    return LOWER_BOUND(i, 0, log->used, log->slots[i].position <= position);
}

bool catalog_log_reserve(struct catalog_log *log)
{
    return log->used < log->capacity || ARRAY_GROW(log->slots, log->capacity, 16);
}

void catalog_log_append(struct catalog_log *log, uint64_t position, void *entry)
{
    ASSERT(log->used < log->capacity);
    ASSERT(log->used == 0 || log->slots[log->used - 1].position < position);
    log->slots[log->used++] = (struct catalog_slot){position, entry};
    log->entries++;
}

void catalog_log_remove(struct catalog_log *log, uint64_t position)
{
    size_t at = first_slot_after(log, position - 1), kept = 0;

    ASSERT(at < log->used && log->slots[at].position == position && log->slots[at].entry != NULL);
    log->slots[at].entry = NULL;
    if (log->used <= 2 * --log->entries)
        return;
    for (size_t i = 0; i < log->used; i++)
        if (log->slots[i].entry != NULL)
            log->slots[kept++] = log->slots[i];
    log->used = kept;
    ASSERT(kept == log->entries);
}

void *catalog_log_after(const struct catalog_log *log, uint64_t position)
{
    size_t i = first_slot_after(log, position);

    while (i < log->used && log->slots[i].entry == NULL)
        i++;
    return i < log->used ? log->slots[i].entry : NULL;
}
