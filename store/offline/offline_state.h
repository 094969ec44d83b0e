/* Verifies and repairs the small state files of a stopped node. All functions block.
 *
 * A node corrects a flipped bit only in its memory, so a second one would cost it the file. */
#ifndef CLOCKWISE_STORE_OFFLINE_OFFLINE_STATE_H
#define CLOCKWISE_STORE_OFFLINE_OFFLINE_STATE_H

#include "store/fs/file.h"

struct offline_state_file {
    const char *data_dir;
    const char *name; /* relative to data_dir */
    int err;          /* 0: `corrected` is valid; -ERR_CORRUPT; or an error of the system */
    bool is_needed;   /* the node cannot replace it */
    struct slice found, corrected;
};

/* Call `on_damage` for each file that is damaged or unreadable. The file is borrowed during the call. */
int offline_state_scan(const char *data_dir, void (*on_damage)(const struct offline_state_file *f));

/* Write the corrected content. `original` gets the path of a copy in quarantine/. */
int offline_state_repair(const struct offline_state_file *f, char original[FILE_PATH]);

#endif
