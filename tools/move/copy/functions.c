/* Copies function libraries. They belong to the whole server, so every copy without --match takes them along. */
#include "tools/move/copy/copy.h"
#include "tools/move/format/rdb_file.h"

#include "base/hash.h"
#include "base/text.h"
#include "tools/move/copy/rdb_output.h"
#include "tools/move/format/psync.h"

#include <stdio.h>

#define LIST_BYTES ((size_t)1 << 30)
#define EXISTS     "ERR Library '"

/* `name` is a pattern, or empty for all libraries. */
static enum copy_result list_libraries(struct copy *c, struct server *s, struct slice name,
                                       const struct reply **reply)
{
    const struct slice words[] = {slice_str("FUNCTION"), slice_str("LIST"), slice_str("WITHCODE"),
                                  slice_str("LIBRARYNAME"), name};

    s->lookup.max_reply = LIST_BYTES;
    enum copy_result result = copy_call(c, &s->lookup, name.len > 0 ? 5 : 3, words, reply);

    s->lookup.max_reply = PIPELINE_MAX_REPLY;
    return result;
}

static struct slice code_of(const struct reply *library)
{
    return reply_field(library, "library_code")->text;
}

static struct slice first_line(struct slice code)
{
    return text_take_until(&code, '\n');
}

/* The target's libraries, which one pass lists once. */

static int compare_hashes(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct hash128));
}

/* `hashes` becomes a sorted array of struct hash128. */
static void hash_libraries(struct copy *c, struct slice name, struct buf *hashes)
{
    const struct reply *reply;

    list_libraries(c, &c->target, name, &reply);
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at)) {
        const struct hash128 hash = hash128(code_of(at).data, code_of(at).len);

        copy_append(c, hashes, &hash, sizeof hash);
    }
    if (buf_len(hashes) > 0)
        qsort(buf_head(hashes), buf_len(hashes) / sizeof(struct hash128), sizeof(struct hash128),
              compare_hashes);
}

static bool contains(const struct buf *hashes, struct slice code)
{
    const struct hash128 hash = hash128(code.data, code.len);

    return buf_len(hashes) > 0 && bsearch(&hash, buf_head(hashes), buf_len(hashes) / sizeof hash,
                                          sizeof hash, compare_hashes) != NULL;
}

/* An attempt with an unknown outcome may have loaded the library that the error names. */
static bool is_loaded(struct copy *c, const struct reply *error, struct slice code)
{
    struct buf name = {0}, hashes = {0};
    struct slice rest = error->text;

    if (!reply_is_error(error, EXISTS))
        return false;
    slice_skip(&rest, strlen(EXISTS));
    const uint8_t *end = memchr(rest.data, '\'', rest.len);

    copy_append(c, &name, rest.data, end != NULL ? (size_t)(end - rest.data) : 0);
    hash_libraries(c, buf_slice(&name), &hashes);
    bool found = contains(&hashes, code);

    buf_free(&name);
    buf_free(&hashes);
    return found;
}

bool functions_may_exist(struct copy *c)
{
    const struct reply *reply;

    return list_libraries(c, &c->target, slice_str(""), &reply) != COPY_OK || reply->number > 0;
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
    if (result == COPY_OK || (result != COPY_STOP && is_loaded(c, reply, code))) {
        c->libraries++;
    } else if (result != COPY_STOP) {
        c->rejected++;
        copy_list(c, "not moved: function library", first_line(code), why);
    }
}

struct pass {
    enum functions_action action;
    bool has_listed;
    struct buf hashes;
};

static void apply(struct copy *c, struct pass *pass, struct slice code)
{
    if (c->output != NULL) {
        rdb_output_function(c->output, code);
        c->libraries++;
        return;
    }
    if (!pass->has_listed)
        hash_libraries(c, slice_str(""), &pass->hashes);
    pass->has_listed = true;
    if (copy_stopped(c))
        return;
    if (contains(&pass->hashes, code)) {
        c->libraries += pass->action != FUNCTIONS_VERIFY;
    } else if (pass->action != FUNCTIONS_VERIFY) {
        functions_load(c, code, pass->action == FUNCTIONS_REPLACE);
    } else {
        c->different++;
        copy_list(c, "differs: function library", first_line(code),
                  "the target does not list it with this code");
    }
}

void functions_from_file(struct copy *c, struct rdb_file *file, enum functions_action action)
{
    struct rdb_cursor cursor = {.database = RDB_FUNCTIONS};
    struct pass pass = {.action = action};
    struct rdb_record record;

    /* Each library takes the target several syncs, so a following import must keep its lease between them. */
    while (c->match == NULL && file->proceed(file->proceed_arg) &&
           rdb_file_next(file, &cursor, &record))
        apply(c, &pass, rdb_file_name(file, &record));
    buf_free(&pass.hashes);
}

/* For a source that refuses FUNCTION LIST. +@read alone must remain enough to copy the keys, so an unknown count is no failure. */
static void report_unlisted(struct copy *c)
{
    const struct reply *reply;

    copy_call(c, &c->source.lookup, WORDS("INFO", slice_str("memory")), &reply);
    struct slice count = psync_info_field(reply->text, "\nnumber_of_libraries:");

    if (count.len == 0)
        copy_note(c, "cannot tell whether the source has functions; its user needs +function|list");
    else if (!slice_is_word(count, "0"))
        copy_doubt(c, "the source has function libraries; its user needs +function|list, or "
                      "give --match '*' for the keys alone");
}

void functions_from_server(struct copy *c, enum functions_action action)
{
    struct pass pass = {.action = action};
    const struct reply *reply;

    if (c->match != NULL || c->source.version < SERVER_VERSION(7, 0) || copy_stopped(c))
        return;
    enum copy_result result = list_libraries(c, &c->source, slice_str(""), &reply);

    if (result == COPY_TOO_LARGE)
        copy_doubt(c, "cannot list the source's function libraries: %s", c->why);
    else if (result != COPY_OK && result != COPY_STOP && !server_needs_upgrade(reply))
        report_unlisted(c);
    if (result != COPY_OK)
        return;
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at))
        apply(c, &pass, code_of(at));
    buf_free(&pass.hashes);
}
