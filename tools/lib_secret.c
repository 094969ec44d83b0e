/* See lib_secret.h. */
#include "tools/lib_secret.h"

#include "base/hash.h"
#include "base/number.h"

#include <ctype.h>
#include <stdio.h>

constexpr size_t HASH_BYTES = 9;
static constexpr char MASK[] = "***";

/* Names. */

/* The bytes before the first that could belong to credentials. */
static size_t public_len(const char *text)
{
    const char *url = strstr(text, "://"), *colon = strchr(text, ':');
    size_t len = strcspn(text, ",");

    if (url != nullptr)
        len = min_u64(len, (size_t)(url - text));
    /* USER:PASSWORD@HOST */
    if (colon != nullptr && strchr(colon, '@') != nullptr && strstr(text, "rclone:") != text)
        len = min_u64(len, (size_t)(colon - text));
    return len;
}

bool secret_is_in(const char *archive)
{
    return archive[0] != '/' && strchr(archive, ':') != nullptr &&
           archive[public_len(archive)] != 0;
}

void secret_make_name(const char *text, bool hides, char name[SECRET_NAME_BYTES])
{
    const size_t most =
        min_u64(SECRET_NAME_BYTES - 1 - HASH_BYTES, hides ? public_len(text) : SIZE_MAX);
    size_t len = 0;

    while (len < most && text[len] >= ' ' && text[len] <= '~')
        len++;
    snprintf(name, SECRET_NAME_BYTES, "%.*s", (int)len, text);
    if (text[len] != 0)
        snprintf(name + len, HASH_BYTES + 1, "~%08x", (uint32_t)hash64(text, strlen(text)));
}

const char *secret_hide(const char *archive)
{
    static thread_local char name[SECRET_NAME_BYTES];

    if (!secret_is_in(archive))
        return archive;
    secret_make_name(archive, true, name);
    return name;
}

/* Messages. */

static bool is_name_byte(uint8_t c)
{
    return isalnum(c) || c == '_' || c == '-' || c == '.';
}

/* The length of ",NAME=" at the start of the text, or 0. */
static size_t option_len(struct slice text)
{
    size_t len = 1;

    if (text.len == 0 || text.data[0] != ',')
        return 0;
    while (len < text.len && is_name_byte(text.data[len]))
        len++;
    return len > 1 && len < text.len && text.data[len] == '=' ? len + 1 : 0;
}

/* The length of the longest option value of the remote that begins the text as a whole word, or 0. A quoted value may be a remote
 * with options of its own, so this looks inside it too. */
static size_t value_len(struct slice text, const char *remote)
{
    size_t longest = 0;

    for (const char *at = remote; (at = strchr(at, '=')) != nullptr;) {
        const size_t quotes = strspn(++at, "'\"");
        const size_t len = strcspn(at + quotes, quotes > 0 ? (char[]){at[0], 0} : ",:'\"");

        if (len > longest && slice_has_prefix(text, slice_of(at + quotes, len)) &&
            (len == text.len || !isalnum(text.data[len])))
            longest = len;
    }
    return longest;
}

/* Where a remote's options end is unknown if they are malformed. So they reach to the end of rclone's quotation, or else of the
 * message. */
static size_t options_len(struct slice text, bool is_quoted)
{
    size_t len = 0;

    while (len < text.len && !(is_quoted && text.data[len] == '"'))
        len += text.data[len] == '\\' ? 2 : 1;
    return min_u64(len, text.len);
}

static size_t word_len(struct slice text)
{
    size_t len = 0;

    while (len < text.len && text.data[len] != ' ' && text.data[len] != '"')
        len++;
    return len;
}

/* The length of the USER:PASSWORD that begins the text, or 0. */
static size_t login_len(struct slice text)
{
    const uint8_t *end = memrchr(text.data, '@', word_len(text));

    return end != nullptr ? (size_t)(end - text.data) : 0;
}

int secret_scrub(struct slice message, const char *remote, struct buf *out)
{
    bool is_quoted = false, is_url = false;
    int err = 0;

    for (size_t at = 0; err == 0 && at < message.len;) {
        const struct slice rest = slice_of(message.data + at, message.len - at);
        const bool follows_scheme = at >= 3 && memcmp(rest.data - 3, "://", 3) == 0;
        size_t hidden = follows_scheme ? login_len(rest) : 0;

        is_url = (is_url || follows_scheme) && word_len(slice_of(rest.data, 1)) > 0;
        if (option_len(rest) > 0)
            hidden = options_len(rest, is_quoted);
        else if (is_url && rest.data[0] == '?')
            hidden = word_len(rest); /* the query may have a signature */
        else if (remote != nullptr && (at == 0 || !isalnum(rest.data[-1])))
            hidden = max_u64(hidden, value_len(rest, remote));
        is_quoted ^= hidden == 0 && rest.data[0] == '"' && (at == 0 || rest.data[-1] != '\\');
        err = hidden > 0 ? buf_append(out, MASK, strlen(MASK)) : buf_append(out, rest.data, 1);
        at += max_u64(hidden, 1);
    }
    return err;
}
