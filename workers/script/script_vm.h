/* A sandboxed Lua 5.1 interpreter with Redis's libraries, and its cache of compiled scripts. It knows
 * no keys, users or connections. Nothing that one script does is visible to the next. One thread. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_VM_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_VM_H

#include "base/resp_reply.h"

#define SCRIPT_SHA_TEXT 40

struct script_vm;

/* What a script runs in. */
struct script_env {
    void *arg;

    /* Run a command, and write one reply in reply->protocol. */
    void (*call)(void *arg, uint32_t argc, const struct slice *argv, struct resp_out *reply);

    /* May the script's user run this command? 1, 0, or -1 if it is no valid command. */
    int (*allows)(void *arg, uint32_t argc, const struct slice *argv);

    /* Called every few microseconds, also from within libraries and the collector. It may switch to
     * another stack for a while. Once it returns false, the script is stopped. */
    bool (*go_on)(void *arg);

    uint64_t seed;   /* of math.random */
    uint64_t memory; /* the most bytes of the interpreter */
};

enum script_end {
    SCRIPT_REPLIED, /* the reply is written; it may be an error that the script raised */
    SCRIPT_STOPPED, /* by go_on; the reply is incomplete, as with the next */
    SCRIPT_NO_MEMORY
};

struct script_run {
    const char *sha;   /* in lower case, with a final 0 */
    struct slice body; /* without a shebang line; needed only unless script_vm_has() */
    bool compile_only; /* then no reply is written, except for a syntax error */
    uint32_t keys, argc;
    const struct slice *argv; /* the keys, then the other arguments */
};

/* NULL without memory. */
struct script_vm *script_vm_new(void);
void script_vm_free(struct script_vm *vm);

/* Is the script compiled? The answer holds until the next script_vm_run(). */
bool script_vm_has(struct script_vm *vm, const char *sha);

enum script_end script_vm_run(struct script_vm *vm, const struct script_env *env,
                              const struct script_run *run, struct resp_out *reply);

/* The name of a script. */
void script_vm_sha(struct slice body, char sha[SCRIPT_SHA_TEXT + 1]);

#endif
