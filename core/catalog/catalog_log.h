/* Entries in the order of their latest changes. Each has a position, which the caller assigns in ascending order. Pure. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_LOG_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_LOG_H

#include "base/buf.h"

struct catalog_slot {
    uint64_t position;
    void *entry; /* NULL: it has moved on, or is gone */
};

/* All zero is empty. */
struct catalog_log {
    struct catalog_slot *slots;
    size_t used, capacity, entries;
};

/* Frees the entries too. */
void catalog_log_free(struct catalog_log *log);

/* Make room for one catalog_log_append(). False without memory. */
bool catalog_log_reserve(struct catalog_log *log);
void catalog_log_append(struct catalog_log *log, uint64_t position, void *entry);
void catalog_log_remove(struct catalog_log *log, uint64_t position);

/* The first entry after this position, or NULL. */
void *catalog_log_after(const struct catalog_log *log, uint64_t position);

#endif
