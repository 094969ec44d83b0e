/* A function that runs on a stack of its own, and can pause anywhere. Lua 5.1's coroutines cannot pause
 * inside pcall() or a library. One thread at a time may enter it, and stacks may nest. */
#ifndef CLOCKWISE_BASE_FIBER_H
#define CLOCKWISE_BASE_FIBER_H

struct fiber;

/* NULL without memory. */
struct fiber *fiber_new(void (*run)(void *arg), void *arg);

/* The function must not be paused. NULL is allowed. */
void fiber_free(struct fiber *s);

/* Start the function, or continue it if it is paused. True once it has returned. */
bool fiber_enter(struct fiber *s);

/* For the function: return from fiber_enter() with false. */
void fiber_pause(struct fiber *s);

/* The same if `is_due`, and if `s` is not NULL. Returns 0, or during fiber_cancel() -ERR_CLOSED at once. */
int fiber_yield(struct fiber *s, bool is_due);

/* Run a function that has yielded to its end. */
void fiber_cancel(struct fiber *s);

#endif
