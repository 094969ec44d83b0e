/* The settings and counts of compaction, which the vnode store and the group store share. */
#ifndef CLOCKWISE_STORE_COMPACT_COMPACTION_CONF_H
#define CLOCKWISE_STORE_COMPACT_COMPACTION_CONF_H

#include <stdint.h>

/* All zero: compact only on request, at full speed. */
struct compaction_conf {
    uint32_t
        threshold; /* percent of free pages from which a file is compacted; 0: only on request */
    uint64_t rate; /* bytes per second; 0: no limit */

    /* 0 selects the default. Other values let a test use small files. */
    uint64_t min_free_bytes;
    uint32_t step_bytes;
};

struct compaction_stats {
    uint64_t done, failed, freed_bytes; /* since the store was opened */
    uint64_t pending;                   /* files that are being compacted, or were asked for */
    uint64_t reclaimable_bytes;         /* free pages of all files */
};

#endif
