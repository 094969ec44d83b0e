/* A function that starts on the event loop's thread, and can pause or move to a background thread at any
 * point. It runs on a stack of its own, and on one thread at a time. The loop never waits for the thread,
 * except in script_task_free(). */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_TASK_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_TASK_H

struct script_task;

/* The thread writes to wake_fd, a borrowed eventfd, whenever the task stops being away. NULL without
 * memory or a thread. */
struct script_task *script_task_new(void (*run)(void *arg), void *arg, int wake_fd);

/* The task must be finished or detached. Waits for a detached task. */
void script_task_free(struct script_task *t);

/* For the event loop. */

/* Does the background thread have the task? Then the loop must not touch what the function uses. */
bool script_task_is_away(const struct script_task *t);

/* Has the function returned, or never started? The task must not be away. */
bool script_task_is_finished(const struct script_task *t);

/* Start or continue the function, until it returns, pauses or moves. The task must not be away. */
void script_task_enter(struct script_task *t);

/* Let the function run to its end on the background thread. The task is away until then. */
void script_task_detach(struct script_task *t);

/* For the function. It must keep no address of a thread-local variable across a pause or a move. */

/* Continue in the next script_task_enter(), or on the background thread if the task is detached. */
void script_task_pause(struct script_task *t);

/* Both do nothing if the function is already there. A detached task cannot return: false. */
void script_task_move_to_thread(struct script_task *t);
bool script_task_move_to_loop(struct script_task *t);

bool script_task_on_thread(const struct script_task *t);
bool script_task_is_detached(const struct script_task *t);

#endif
