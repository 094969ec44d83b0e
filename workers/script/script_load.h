/* Turns the input of FUNCTION LOAD and FUNCTION RESTORE into libraries, by running their code. It blocks, so it runs on a
 * thread of script_check.h. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_LOAD_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_LOAD_H

#include "base/resp_reply.h"

/* In a payload, this byte precedes the code of each library, which is an RDB string. */
#define SCRIPT_LOAD_OPCODE 245

#define SCRIPT_LOAD_FULL                                                                           \
    "OOM the libraries would exceed their limit of 32 MiB or 100000 functions: run FUNCTION "      \
    "DELETE"

struct script_load {
    uint64_t memory;                     /* of the interpreter */
    const _Atomic uint64_t *deadline_us; /* monotonic; another thread may lower it */
    struct buf *libraries; /* gets the name and the value of each register, each after its length */
    struct resp_out *error;
};

/* False after an error reply. The payload lacks its footer. */
bool script_load_code(const struct script_load *load, struct slice code);
bool script_load_payload(const struct script_load *load, struct slice payload);

#endif
