/* Function libraries: the values of their registers, and the index of their functions. A value lists the functions that its
 * code registers, so no replica runs Lua to learn them. Pure.
 *
 *   value     the code, then functions
 *   function  its name, its flags, its description
 *
 * The flags are a varint. Each string follows its length. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_LIBRARY_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_LIBRARY_H

#include "core/catalog/catalog_register.h"

/* Of all libraries together. */
#define CATALOG_LIBRARY_BYTES ((size_t)32 << 20)
#define CATALOG_FUNCTIONS_MAX 100000

/* Bit i of the flags has the name catalog_library_flags[i]. */
#define CATALOG_FUNCTION_FLAGS 5
extern const char *const catalog_library_flags[CATALOG_FUNCTION_FLAGS];

enum {
    CATALOG_FUNCTION_NO_WRITES = 1,
    CATALOG_FUNCTION_ALLOW_OOM = 2,
    CATALOG_FUNCTION_DESCRIBED = 64
};

struct catalog_function {
    struct slice name, description;
    uint64_t flags;
};

struct catalog_library {
    struct slice code, functions;
};

/* Both parts of a tombstone are empty. */
struct catalog_library catalog_library_of(struct slice value);

int catalog_library_add_function(struct buf *functions, const struct catalog_function *f);
bool catalog_library_take_function(struct slice *functions, struct catalog_function *f);
size_t catalog_library_count_functions(struct slice value);

/* The library with this function, or NULL. Case is ignored. If concurrent loads have given the name to several libraries, the
 * latest one has it. */
const struct catalog_register *catalog_library_find(const struct catalog *c, struct slice name,
                                                    struct catalog_function *f);

size_t catalog_library_total_functions(const struct catalog *c);

/* For backups. The numbers are part of CW.BACKUP SCRIPTS. */
struct catalog_code {
    enum { CATALOG_CODE_CACHED, CATALOG_CODE_LOADED, CATALOG_CODE_LIBRARY } kind;
    struct slice text; /* empty for a deleted library */
};

/* The first script or library after *position, which becomes its position. At the end: false, and *position is the head. */
bool catalog_next_code(const struct catalog *c, uint64_t *position, struct catalog_code *code);

#endif
