/* Decides at each start whether the files of the data directory are adopted (store/fs/identity.h): after
 * clockwised --moved, or because the file system reports other birth times. Runs in the supervisor; blocks.
 *
 * A --moved that stays in a unit file would also vouch for the next restored backup. So DATA_DIR/moved records how the
 * last start used the option, and each copy takes that record along. A start without the option removes the file. */
#ifndef CLOCKWISE_SUPERVISOR_MOVED_H
#define CLOCKWISE_SUPERVISOR_MOVED_H

#include <stddef.h>

/* The content of DATA_DIR/moved. */
enum moved_mark {
    MOVED_UNUSED,  /* the last start had no --moved */
    MOVED_RUNNING, /* it had, and that run has not ended, or has crashed */
    MOVED_STOPPED, /* that run has ended */
    MOVED_KEPT     /* the option seems to be part of a stored command, and adopts no further copy */
};

/* All zero for a start without --moved. */
struct moved_plan {
    bool adopt;
    enum moved_mark mark;
};

/* Plan a start with --moved. `service`: a service manager has started this process. Changes nothing. Returns 0, or
 * -ERR_INVAL with the reason for the refusal in `error`. */
int moved_check(const char *data_dir, bool service, struct moved_plan *plan, char *error,
                size_t error_size);

/* Carry out the plan. The caller holds the directory's lock, and node-id exists. After a crash or an error, the same
 * command can be run again. */
int moved_start(const char *data_dir, const struct moved_plan *plan, char *error,
                size_t error_size);

/* Overlayfs copies a file of a lower layer when it is first opened for writing, and the copy has another birth time. Make it
 * copy the files by which the supervisor judges the directory, so that it sees the copy that the workers will see. This
 * changes nothing on other file systems. */
void moved_copy_up(const char *data_dir);

/* Is this the first start of a copy of the whole directory, which is not marked as rolled back? */
bool moved_is_new_copy(const char *data_dir);

/* Record that the run has ended. */
void moved_stop(const char *data_dir, const struct moved_plan *plan);

#endif
