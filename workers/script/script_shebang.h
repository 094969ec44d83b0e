/* The optional first line of a script: "#!lua flags=no-writes,allow-oom". Pure. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_SHEBANG_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_SHEBANG_H

#include "base/resp_reply.h"

struct script_shebang {
    bool present, no_writes, allows_oom;
};

/* Remove the line from *text, except for its end, so that line numbers stay right. False after an error reply. */
bool script_shebang_take(struct slice *text, struct script_shebang *shebang,
                         struct resp_out *reply);

#endif
