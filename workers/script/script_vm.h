/* A sandboxed Lua 5.1 interpreter with Redis's libraries, and its cache of compiled scripts. It knows
 * no keys, users or connections. Nothing that one script does is visible to the next, except in a library's local variables.
 *
 * A script starts on the event loop's thread. Work that may be long and cannot be interrupted runs on a
 * background thread (script_task.h). The loop's thread calls all functions here, and runs all callbacks. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_VM_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_VM_H

#include "base/resp_reply.h"

#define SCRIPT_SHA_TEXT 40

#define SCRIPT_CHUNK_NAME   "@user_script"
#define SCRIPT_SYNTAX_ERROR "ERR Error compiling script (new function): %.400s"
#define SCRIPT_IS_BYTECODE  "user_script:1: precompiled chunks are not allowed"
#define SCRIPT_TOO_LONG     "ERR the script ran longer than limits.script_timeout; nothing was changed"
#define SCRIPT_TOO_BIG                                                                             \
    "ERR the script needs more memory than limits.script_memory, or its reply is too large; "      \
    "nothing was changed"

#define SCRIPT_LIBRARY_CHUNK_NAME "@user_function"
#define SCRIPT_LIBRARY_FAILED     "ERR Error registering functions: "
#define SCRIPT_LIBRARY_TOO_BIG                                                                     \
    "ERR library exceeds maximum allowed size (8 MiB of code, function names and descriptions)"

struct script_vm;

/* What a script runs in. */
struct script_env {
    void *arg;

    /* Run a command, and write one reply in reply->protocol. Without a reply, the script is stopped. It may
     * switch to another stack meanwhile. Returns the static text of the error if Redis might have run the command, and
     * otherwise NULL. */
    const char *(*call)(void *arg, uint32_t argc, const struct slice *argv, struct resp_out *reply);

    /* May the script's user run this command? 1, 0, or -1 if it is no valid command. */
    int (*allows)(void *arg, uint32_t argc, const struct slice *argv);

    /* Asked every few microseconds: is the time slice over, or must the script stop? */
    bool (*must_pause)(void *arg);

    /* Let the event loop run, by switching to another stack. It may return before script_vm_is_away() has
     * become false. If it returns false, the script is stopped. */
    bool (*pause)(void *arg);

    uint64_t seed;        /* of math.random */
    uint64_t memory;      /* the most bytes of the interpreter */
    uint64_t reply_bytes; /* the longest reply of a script */

    /* Many such interpreters share a budget. The script calls `pause` before it uses a raised script_vm_allowance(), and
     * leaves little garbage behind. */
    bool shares_memory;
};

enum script_end {
    SCRIPT_REPLIED, /* the reply is written; it may be an error that the script raised */
    SCRIPT_STOPPED, /* by `pause` or `call`; no reply is written, as with the next */
    SCRIPT_NO_MEMORY,

    /* By a limit that Redis lacks, or by an unsupported feature whose error it has not caught. The caller must undo it. */
    SCRIPT_REFUSED
};

struct script_run {
    const char *name;     /* the SHA-1 in lower case, or the function */
    struct slice library; /* empty for a script */
    uint64_t generation;  /* of all libraries; another one drops those that are compiled */
    struct slice body;    /* without a shebang line; only its length is needed if script_vm_has() */
    uint32_t keys, argc;
    const struct slice *argv; /* the keys, then the other arguments */
};

/* wake_fd is a borrowed eventfd, which is written when the interpreter stops being away. NULL without memory
 * or a thread. */
struct script_vm *script_vm_new(int wake_fd);

/* The error for SCRIPT_REFUSED. It is valid until the next script runs. */
const char *script_vm_refusal(const struct script_vm *vm);

/* Waits for the background thread. */
void script_vm_free(struct script_vm *vm);

/* Does the background thread have the interpreter? It may still stop a script or free its memory after
 * script_vm_run() has returned. The next two functions must not be called until it is done. */
bool script_vm_is_away(const struct script_vm *vm);

/* With `shares_memory`: the bytes that the running script may take before it asks again, or 0 while it is small. */
size_t script_vm_allowance(const struct script_vm *vm);

/* Does a script with large values run on the event loop, because it calls many commands? */
bool script_vm_stays_on_loop(const struct script_vm *vm);

/* Is the script or library compiled? The answer holds until the next script_vm_run(). */
bool script_vm_has(struct script_vm *vm, const struct script_run *run);

/* No argument is used after the return. */
enum script_end script_vm_run(struct script_vm *vm, const struct script_env *env,
                              const struct script_run *run, struct resp_out *reply);

/* Within `call`: the script will be undone, and its replies may be wrong from now on. So it logs nothing more, and its library's
 * local variables are reset. */
void script_vm_discard(struct script_vm *vm);

/* Load a library in a temporary interpreter, and append its functions (core/catalog/catalog_library.h) or write an error reply.
 * It blocks the calling thread, which may be any. Of the callbacks it uses only `must_pause`, which stops it. */
enum script_end script_vm_list_functions(const struct script_env *env, struct slice body,
                                         struct buf *functions, struct resp_out *error);

/* The name of a script. The other arguments are those of mac_sha1(). */
void script_vm_sha(struct slice body, void (*step)(void *arg), void *arg,
                   char sha[SCRIPT_SHA_TEXT + 1]);

#endif
