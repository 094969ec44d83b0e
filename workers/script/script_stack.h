/* A function that runs on a stack of its own, and can pause anywhere. Lua 5.1's coroutines cannot pause
 * inside pcall() or a library. One thread at a time may enter it, and stacks may nest. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_STACK_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_STACK_H

#include <stdbool.h>

struct script_stack;

/* NULL without memory. */
struct script_stack *script_stack_new(void (*run)(void *arg), void *arg);

/* The function must not be paused. */
void script_stack_free(struct script_stack *s);

/* Start the function, or continue it if it is paused. True once it has returned. */
bool script_stack_enter(struct script_stack *s);

/* For the function: return from script_stack_enter() with false. */
void script_stack_pause(struct script_stack *s);

#endif
