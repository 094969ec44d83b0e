/* See script_shebang.h. */
#include "workers/script/script_shebang.h"

#include "base/text.h"
#include "core/catalog/catalog_register.h"
#include "core/linearizable/data/data_call.h"
#include "workers/client/call.h"

#include <ctype.h>

static bool bad_shebang(struct resp_out *reply, const char *what, struct slice word)
{
    resp_errorf(reply, "ERR %s: %.*s", what, call_shown(word), (const char *)word.data);
    return false;
}

static bool read_flags(struct script_shebang *shebang, struct slice flags, struct resp_out *reply)
{
    while (flags.len > 0) {
        struct slice flag = text_take_until(&flags, ',');

        if (data_call_is(flag, "no-writes"))
            shebang->no_writes = true;
        else if (data_call_is(flag, "allow-oom"))
            shebang->allows_oom = true;
        else if (!data_call_is(flag, "allow-stale") && !data_call_is(flag, "no-cluster") &&
                 !data_call_is(flag, "allow-cross-slot-keys"))
            return bad_shebang(reply, "Unexpected flag in script shebang", flag);
    }
    return true;
}

bool script_shebang_take(struct slice *text, struct script_shebang *shebang, struct resp_out *reply)
{
    *shebang = (struct script_shebang){0};
    if (text->len < 2 || memcmp(text->data, "#!", 2) != 0)
        return true;
    shebang->present = true;
    const uint8_t *end = memchr(text->data, '\n', text->len);

    if (end == NULL) {
        resp_error(reply, "ERR Invalid script shebang");
        return false;
    }
    struct slice line = slice_of(text->data, (size_t)(end - text->data));

    *text = slice_of(end, text->len - line.len);
    line.len -= line.data[line.len - 1] == '\r';
    struct slice engine = text_take_until(&line, ' ');

    if (!slice_equal(engine, slice_str("#!lua")))
        return bad_shebang(reply, "Unexpected engine in script shebang", engine);
    while (line.len > 0) {
        struct slice option = text_take_until(&line, ' '), flags = option;

        if (option.len > 0 && !slice_equal(text_take_until(&flags, '='), slice_str("flags")))
            return bad_shebang(reply, "Unknown lua shebang option", option);
        if (!read_flags(shebang, flags, reply))
            return false;
    }
    return true;
}

/* Libraries. */

bool script_shebang_is_name(struct slice name)
{
    for (size_t i = 0; i < name.len; i++)
        if (!isalnum(name.data[i]) && name.data[i] != '_')
            return false;
    return name.len > 0;
}

static struct slice unquote(struct slice s)
{
    bool quoted =
        s.len >= 2 && (s.data[0] == '"' || s.data[0] == '\'') && s.data[s.len - 1] == s.data[0];

    return quoted ? slice_of(s.data + 1, s.len - 2) : s;
}

static bool has_open_quote(struct slice line)
{
    uint8_t quote = 0;

    for (size_t i = 0; i < line.len; i++) {
        if (line.data[i] == quote)
            quote = 0;
        else if (quote == 0 && (line.data[i] == '"' || line.data[i] == '\''))
            quote = line.data[i];
    }
    return quote != 0;
}

static struct slice take_option(struct slice *line)
{
    struct slice word = slice_of(line->data, 0);

    while (word.len < line->len && !isspace(word.data[word.len]))
        word.len++;
    slice_skip(line, word.len);
    while (line->len > 0 && isspace(line->data[0]))
        slice_skip(line, 1);
    return unquote(word);
}

static bool refuse(struct resp_out *reply, const char *error)
{
    resp_error(reply, error);
    return false;
}

bool script_shebang_take_library(struct slice *text, struct slice *name, struct resp_out *reply)
{
    if (!slice_has_prefix(*text, slice_str("#!")))
        return refuse(reply, "ERR Missing library metadata");
    const uint8_t *end = memchr(text->data, '\n', text->len);

    if (end == NULL || has_open_quote(slice_of(text->data, (size_t)(end - text->data))))
        return refuse(reply, "ERR Invalid library metadata");
    struct slice line = slice_of(text->data + 2, (size_t)(end - text->data) - 2);

    slice_skip(text, 2 + line.len);
    struct slice engine = take_option(&line);

    for (*name = slice_of(NULL, 0); line.len > 0;) {
        struct slice option = take_option(&line), value = option, key;

        if (!slice_take(&value, strlen("name="), &key) || !slice_is_word(key, "name="))
            return bad_shebang(reply, "Invalid metadata value given", option);
        if (name->data != NULL)
            return refuse(reply,
                          "ERR Invalid metadata value, name argument was given multiple times");
        *name = unquote(value);
    }
    if (name->data == NULL)
        return refuse(reply, "ERR Library name was not given");
    if (name->len > CATALOG_REGISTER_NAME_MAX)
        return refuse(reply, "ERR Library " SCRIPT_NAME_TOO_LONG);
    if (!script_shebang_is_name(*name))
        return refuse(reply, "ERR Library " SCRIPT_NAME_INVALID);
    if (slice_is_word(engine, "lua"))
        return true;
    resp_errorf(reply, "ERR Engine '%.*s' not found", call_shown(engine),
                (const char *)engine.data);
    return false;
}
