/* Remembers that database 0 may have lost acknowledged writes on this node, because a file was missing or unreadable.
 *
 * A vnode declares itself in sync even if no other replica has what it lost, so nothing else would show the loss. A worker cannot know
 * whether there is such a replica. So it leaves a notice, and gossipd decides (gossipd/node/data_loss_host.h). The files are empty,
 * so that a full disk takes them:
 *
 *   DATA_DIR/data-loss.new    a worker's notice
 *   DATA_DIR/data-loss        the record of a loss that no replica repairs, until an operator accepts it
 *   RUNTIME_DIR/data-loss.*   the signals, which gossipd can take without waiting for the disk
 *
 * All functions block, except those for signals. */
#ifndef CLOCKWISE_STORE_FS_DATA_LOSS_H
#define CLOCKWISE_STORE_FS_DATA_LOSS_H

/* Leave a notice. Call it before the evidence of the loss is destroyed. `runtime_dir` may be NULL. It logs a failure. */
void data_loss_note(const char *data_dir, const char *runtime_dir);

enum data_loss_signal {
    DATA_LOSS_NOTICE,     /* a worker has left a notice */
    DATA_LOSS_UNREPAIRED, /* a vnode is in sync again, but with no replica that was intact */
    DATA_LOSS_IN_SYNC     /* all vnodes of the node are in sync again */
};

/* It logs a failure. */
void data_loss_signal(const char *runtime_dir, enum data_loss_signal which);

/* Has that signal been sent since the last call? */
bool data_loss_take_signal(const char *runtime_dir, enum data_loss_signal which);

bool data_loss_has_notice(const char *data_dir);
bool data_loss_has_record(const char *data_dir);

/* Create or delete the record, and then delete the notice. Returns 0 or an error of the file system. */
int data_loss_settle(const char *data_dir, bool keeps_record);

#endif
