/* The first line of a script, "#!lua flags=no-writes,allow-oom", or of a library, "#!lua name=NAME". Pure. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_SHEBANG_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_SHEBANG_H

#include "base/resp_reply.h"

struct script_shebang {
    bool present, no_writes, allows_oom;
};

/* Remove the line from *text, except for its end, so that line numbers stay right. False after an error reply. */
bool script_shebang_take(struct slice *text, struct script_shebang *shebang,
                         struct resp_out *reply);

/* The same for a library, which must have the line. */
bool script_shebang_take_library(struct slice *text, struct slice *name, struct resp_out *reply);

/* May a library or a function have these characters as its name? */
bool script_shebang_is_name(struct slice name);

#define SCRIPT_NAME_INVALID                                                                        \
    "names can only contain letters, numbers, or underscores(_) and must be at least one "         \
    "character long"
#define SCRIPT_NAME_TOO_LONG "name exceeds maximum allowed size (1024 bytes)"

#endif
