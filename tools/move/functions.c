/* Copies function libraries. They belong to the whole server, so every copy without --match takes them along. */
#include "tools/move/rdb_file.h"

#include <stdio.h>

static enum copy_result list_libraries(struct copy *c, struct server *s, const struct reply **reply)
{
    const struct slice words[] = {slice_str("FUNCTION"), slice_str("LIST"), slice_str("WITHCODE")};

    return copy_call(c, &s->lookup, 3, words, reply);
}

static struct slice code_of(const struct reply *library)
{
    return reply_field(library, "library_code")->text;
}

static struct slice first_line(struct slice code)
{
    const uint8_t *end = code.len > 0 ? memchr(code.data, '\n', code.len) : NULL;

    return slice_of(code.data, end != NULL ? (size_t)(end - code.data) : code.len);
}

static bool target_has(struct copy *c, struct slice code)
{
    const struct reply *reply;

    list_libraries(c, &c->target, &reply);
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at)) {
        if (slice_equal(code_of(at), code))
            return true;
    }
    return false;
}

bool functions_may_exist(struct copy *c)
{
    const struct reply *reply;

    return list_libraries(c, &c->target, &reply) != COPY_OK || reply->number > 0;
}

void functions_load(struct copy *c, struct slice code, bool replace)
{
    const struct slice words[] = {slice_str("FUNCTION"), slice_str("LOAD"),
                                  replace ? slice_str("REPLACE") : code, code};
    const struct reply *reply;
    char why[sizeof c->why + 32];
    enum copy_result result = copy_call(c, &c->target.lookup, 3 + replace, words, &reply);

    snprintf(why, sizeof why, "%s%s", c->why,
             !replace && strstr(c->why, "already exists") ? "; --replace overwrites it" : "");
    if (result == COPY_OK || (result != COPY_STOP && target_has(c, code))) {
        c->libraries++;
    } else if (result != COPY_STOP) {
        c->rejected++;
        copy_list(c, "not moved: function library", first_line(code), why);
    }
}

static void apply(struct copy *c, struct slice code, enum functions_action action)
{
    if (action != FUNCTIONS_VERIFY) {
        functions_load(c, code, action == FUNCTIONS_REPLACE);
    } else if (!target_has(c, code) && c->stop[0] == 0) {
        c->different++;
        copy_list(c, "differs: function library", first_line(code),
                  "the target does not list it with this code");
    }
}

void functions_from_file(struct copy *c, struct rdb_file *file, enum functions_action action)
{
    struct rdb_cursor cursor = {.database = RDB_FUNCTIONS};
    struct rdb_record record;

    while (c->match == NULL && c->stop[0] == 0 && rdb_file_next(file, &cursor, &record))
        apply(c, rdb_file_name(file, &record), action);
}

void functions_from_server(struct copy *c, enum functions_action action)
{
    const struct reply *reply;

    if (c->match != NULL || c->source.version < SERVER_VERSION(7, 0) || copy_stopped(c))
        return;
    enum copy_result result = list_libraries(c, &c->source, &reply);

    if (result != COPY_OK && result != COPY_STOP)
        copy_note(c, "cannot tell whether the source has functions; its user needs +function|list");
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at))
        apply(c, code_of(at), action);
}
