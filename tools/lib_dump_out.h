/* Prints a tree of named fields, as JSON or for people. So lib_dump_fields.c lists each field once.
 *
 * For people, an object becomes lines of names and values, and a table gets one row for each of its objects. They do not see what is nested
 * in a row, or a name that begins with a dot. JSON has such a name without the dot. */
#ifndef CLOCKWISE_TOOLS_LIB_DUMP_OUT_H
#define CLOCKWISE_TOOLS_LIB_DUMP_OUT_H

#include "base/json.h"

enum dump_unit {
    DUMP_ID, /* a number without separators */
    DUMP_COUNT,
    DUMP_BYTES,
    DUMP_US,
    DUMP_MS,
    DUMP_PAST, /* a wall time in milliseconds, or 0 for never */
    DUMP_HEX,
    DUMP_BOOL
};

struct dump_out {
    FILE *file;
    bool as_json;
    uint64_t now_ms;
    struct json json;

    enum dump_level { DUMP_LINES, DUMP_TABLE, DUMP_ROW, DUMP_HIDDEN } levels[JSON_DEPTH];
    uint32_t depth;
    char title[128];
    struct dump_cell *cells; /* of the lines or the table that are not printed yet */
    uint32_t cell_count, cell_capacity, row;
};

void dump_out_begin(struct dump_out *o, FILE *file, bool as_json, uint64_t now_ms);

/* `name` is NULL inside an array. `title` is only for people, and may be NULL. A map is a table whose rows have names. */
void dump_object(struct dump_out *o, const char *name, const char *title);
void dump_array(struct dump_out *o, const char *name, const char *title);
void dump_map(struct dump_out *o, const char *name, const char *title);
void dump_end(struct dump_out *o);

void dump_number(struct dump_out *o, const char *name, enum dump_unit unit, uint64_t n);
void dump_string(struct dump_out *o, const char *name, const char *text);

#endif
