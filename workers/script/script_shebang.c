/* See script_shebang.h. */
#include "workers/script/script_shebang.h"

#include "core/linearizable/data/data_call.h"
#include "workers/client/call.h"

static struct slice take_word(struct slice *rest, char separator)
{
    const uint8_t *end = memchr(rest->data, separator, rest->len);
    struct slice word = slice_of(rest->data, end != NULL ? (size_t)(end - rest->data) : rest->len);
    size_t taken = word.len + (end != NULL);

    *rest = slice_of(rest->data + taken, rest->len - taken);
    return word;
}

static bool bad_shebang(struct resp_out *reply, const char *what, struct slice word)
{
    resp_errorf(reply, "ERR %s: %.*s", what, call_shown(word), (const char *)word.data);
    return false;
}

static bool read_flags(struct script_shebang *shebang, struct slice flags, struct resp_out *reply)
{
    while (flags.len > 0) {
        struct slice flag = take_word(&flags, ',');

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
    struct slice engine = take_word(&line, ' ');

    if (!slice_equal(engine, slice_str("#!lua")))
        return bad_shebang(reply, "Unexpected engine in script shebang", engine);
    while (line.len > 0) {
        struct slice option = take_word(&line, ' '), flags = option;

        if (option.len > 0 && !slice_equal(take_word(&flags, '='), slice_str("flags")))
            return bad_shebang(reply, "Unknown lua shebang option", option);
        if (!read_flags(shebang, flags, reply))
            return false;
    }
    return true;
}
