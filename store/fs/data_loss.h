/* Remembers that database 0 may have lost acknowledged writes on this node, because a file was missing or unreadable.
 *
 * A vnode without another replica declares itself in sync, so nothing else would show the loss. A worker cannot know at its start
 * whether there is another replica. So it leaves a notice, and gossipd decides (gossipd/node/data_loss_host.h). The files are empty,
 * so that a full disk takes them:
 *
 *   DATA_DIR/data-loss.new      a worker's notice
 *   RUNTIME_DIR/data-loss.new   the same, where gossipd can look without waiting for the disk
 *   DATA_DIR/data-loss          the record of a loss that no replica repairs, until an operator accepts it
 *
 * All functions block, except that data_loss_take_signal() uses only the runtime directory. */
#ifndef CLOCKWISE_STORE_FS_DATA_LOSS_H
#define CLOCKWISE_STORE_FS_DATA_LOSS_H

#include <stdbool.h>

/* Leave a notice. Call it before the evidence of the loss is destroyed. `runtime_dir` may be NULL. It logs a failure. */
void data_loss_note(const char *data_dir, const char *runtime_dir);

/* Has a worker left a notice since the last call? */
bool data_loss_take_signal(const char *runtime_dir);

bool data_loss_has_notice(const char *data_dir);
bool data_loss_has_record(const char *data_dir);

/* Create or delete the record, and then delete the notice. Returns 0 or an error of the file system. */
int data_loss_settle(const char *data_dir, bool keeps_record);

#endif
