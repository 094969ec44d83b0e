/* See lib_dump_out.h. */
#include "tools/lib_dump_out.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/number.h"
#include "base/table.h"

#include <inttypes.h>
#include <stdlib.h>

#define LABEL 64

struct dump_cell {
    uint32_t row;
    bool is_number;
    char label[LABEL];
    char *text;
};

static void print_lines(const struct dump_out *o)
{
    size_t width = 0;

    for (uint32_t i = 0; i < o->cell_count; i++)
        width = max_u64(width, strlen(o->cells[i].label));
    if (o->title[0] != '\0')
        fprintf(o->file, "\n%s\n", o->title);
    for (uint32_t i = 0; i < o->cell_count; i++)
        fprintf(o->file, "  %-*s  %s\n", (int)width, o->cells[i].label, o->cells[i].text);
}

static const struct dump_cell *find(const struct dump_cell *from, const struct dump_cell *end,
                                    const char *label)
{
    while (from < end && strcmp(from->label, label) != 0)
        from++;
    return from;
}

/* The columns are the fields of all rows, in the order in which they first occur. */
static void print_table(const struct dump_out *o)
{
    const struct dump_cell *end = o->cells + o->cell_count;
    const char *labels[TABLE_COLUMNS];
    char heading[TABLE_COLUMNS * (LABEL + 2)];
    uint32_t columns = 0;
    int len = 0;
    struct table t;

    for (const struct dump_cell *c = o->cells; c < end && columns < TABLE_COLUMNS; c++) {
        if (find(o->cells, end, c->label) != c)
            continue;
        len += snprintf(heading + len, sizeof heading - (size_t)len, "%s%s%s",
                        columns > 0 ? "|" : "", c->is_number ? ">" : "", c->label);
        labels[columns++] = c->label;
    }
    table_begin(&t, heading);
    for (const struct dump_cell *row = o->cells, *next = row; row < end; row = next) {
        while (next < end && next->row == row->row)
            next++;
        for (uint32_t i = 0; i < columns; i++) {
            const struct dump_cell *c = find(row, next, labels[i]);

            table_add(&t, "%s", c < next ? c->text : "-");
        }
    }
    table_print(&t, o->file, o->title);
}

static void flush(struct dump_out *o)
{
    if (o->cell_count > 0)
        (o->levels[o->depth] == DUMP_TABLE ? print_table : print_lines)(o);
    while (o->cell_count > 0)
        free(o->cells[--o->cell_count].text);
    free(o->cells);
    o->cells = NULL;
    o->cell_capacity = 0;
    o->title[0] = '\0';
}

static bool is_hidden(const char *name)
{
    return name != NULL && name[0] == '.';
}

static const char *json_name(const char *name)
{
    return is_hidden(name) ? name + 1 : name;
}

/* The text has its own unit, so the label loses the suffix of `cut` characters. */
static void add_cell(struct dump_out *o, const char *name, size_t cut, bool is_number,
                     const char *text)
{
    if (o->levels[o->depth] == DUMP_HIDDEN || is_hidden(name))
        return;
    if (o->cell_count == o->cell_capacity && !ARRAY_GROW(o->cells, o->cell_capacity, 64))
        check_panic("out of memory");
    struct dump_cell *c = &o->cells[o->cell_count++];

    o->row += name == NULL;
    *c = (struct dump_cell){o->row, is_number, "name", strdup(text[0] != '\0' ? text : "-")};
    if (c->text == NULL)
        check_panic("out of memory");
    if (name != NULL)
        snprintf(c->label, sizeof c->label, "%.*s", (int)(strlen(name) - cut), name);
}

static void open_level(struct dump_out *o, const char *name, const char *title,
                       enum dump_level level)
{
    enum dump_level outer = o->levels[o->depth];

    if (outer >= DUMP_ROW || is_hidden(name)) {
        level = DUMP_HIDDEN;
    } else if (outer == DUMP_TABLE) {
        level = DUMP_ROW;
        o->row++;
        if (name != NULL)
            add_cell(o, "name", 0, false, name);
    } else {
        flush(o);
        snprintf(o->title, sizeof o->title, "%s", title != NULL ? title : "");
    }
    ASSERT(o->depth + 1 < JSON_DEPTH);
    o->levels[++o->depth] = level;
}

void dump_out_begin(struct dump_out *o, FILE *file, bool as_json, uint64_t now_ms)
{
    *o = (struct dump_out){.file = file, .as_json = as_json, .now_ms = now_ms};
    json_begin(&o->json, file);
}

void dump_object(struct dump_out *o, const char *name, const char *title)
{
    if (o->as_json)
        json_object(&o->json, json_name(name));
    else
        open_level(o, name, title, DUMP_LINES);
}

void dump_array(struct dump_out *o, const char *name, const char *title)
{
    if (o->as_json)
        json_array(&o->json, json_name(name));
    else
        open_level(o, name, title, DUMP_TABLE);
}

void dump_map(struct dump_out *o, const char *name, const char *title)
{
    if (o->as_json)
        json_object(&o->json, json_name(name));
    else
        open_level(o, name, title, DUMP_TABLE);
}

void dump_end(struct dump_out *o)
{
    if (o->as_json) {
        json_end(&o->json);
        return;
    }
    if (o->levels[o->depth] <= DUMP_TABLE)
        flush(o);
    o->depth--;
}

void dump_number(struct dump_out *o, const char *name, enum dump_unit unit, uint64_t n)
{
    char number[TABLE_NUMBER], text[TABLE_NUMBER + 8];

    if (o->as_json && unit == DUMP_BOOL)
        json_bool(&o->json, json_name(name), n != 0);
    else if (o->as_json)
        (unit == DUMP_HEX ? json_hex : json_number)(&o->json, json_name(name), n);
    if (o->as_json)
        return;
    if (unit == DUMP_ID || unit == DUMP_HEX)
        snprintf(text, sizeof text, unit == DUMP_ID ? "%" PRIu64 : "%016" PRIx64, n);
    else if (unit == DUMP_PAST && n != 0)
        snprintf(text, sizeof text, "%s ago", number_duration(number, max_u64(o->now_ms, n) - n));
    else
        snprintf(text, sizeof text, "%s",
                 unit == DUMP_COUNT   ? number_count(number, n)
                 : unit == DUMP_BYTES ? number_bytes(number, n)
                 : unit == DUMP_US    ? number_us(number, n)
                 : unit == DUMP_MS    ? number_duration(number, n)
                 : unit == DUMP_PAST  ? "never"
                 : n != 0             ? "yes"
                                      : "no");
    const char *suffix = strrchr(name, '_');
    bool has_unit = suffix != NULL && (strcmp(suffix, "_ms") == 0 || strcmp(suffix, "_us") == 0);

    add_cell(o, name, has_unit && o->levels[o->depth] == DUMP_ROW ? 3 : 0, unit < DUMP_HEX, text);
}

void dump_string(struct dump_out *o, const char *name, const char *text)
{
    if (o->as_json)
        json_text(&o->json, json_name(name), text);
    else
        add_cell(o, name, 0, false, text);
}
