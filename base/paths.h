/* Where a node keeps its files when nobody says otherwise, and how it reads a small one. */
#ifndef CLOCKWISE_BASE_PATHS_H
#define CLOCKWISE_BASE_PATHS_H

#include "base/slice.h"

#include <fcntl.h>
#include <stddef.h>
#include <sys/types.h>

#define PATHS_MAX 240 /* bytes of a directory, with the final 0 */

/* The runtime directory: $RUNTIME_DIRECTORY (systemd's; the first if there are several), else
 * $XDG_RUNTIME_DIR/clockwise, else /tmp/clockwise-UID. 0, or -ERR_LIMIT if it does not fit. Makes
 * nothing. */
int paths_runtime_default(char *out, size_t size);

/* A node that cannot make its runtime directory takes this one, named by its user ID and a hash of its data_dir. */
#define PATHS_RUNTIME_SPARE "/tmp/clockwise-%u-%s"
#define PATHS_ANY_HASH      "????????????????"

/* The data directory: $STATE_DIRECTORY (likewise), else $XDG_STATE_HOME/clockwise, else
 * $HOME/.local/state/clockwise, else /tmp/clockwise-UID-data. Results as above. */
int paths_state_default(char *out, size_t size);

/* Read the first size - 1 bytes of a file, and return how many there are. The text gets a final 0.
 * A failure returns -1, sets errno and leaves the text empty. `dir` is as for openat(). Blocks. */
ssize_t paths_read_text(int dir, const char *path, char *text, size_t size);

/* Write all the bytes. It blocks, and returns 0 or the value that it leaves in errno. */
int paths_write_all(int fd, struct slice bytes);

#endif
