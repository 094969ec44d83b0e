/* Encodings, invisible spaces, quotes and comments in configuration text. */
#include "conf/text.h"

#include "conf/value.h"

#include <ctype.h>
#include <errno.h>
#include <string.h>
#include <unistd.h>

#define BOM         "\xef\xbb\xbf"
#define CAPITALS    "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define HASH_DIGITS 64
#define READ_BYTES  4096

/* Copying from a web page or a word processor brings these along: no-break, figure, thin, zero-width,
 * narrow no-break and ideographic space, and the byte order mark of a concatenated file. */
static const char *const odd_spaces[] = {
    "\xc2\xa0", "\xe2\x80\x87", "\xe2\x80\x89", "\xe2\x80\x8b", "\xe2\x80\xaf", "\xe3\x80\x80", BOM,
    NULL};

/* Straight quotes, then the typographic ones. */
static const char *const quotes[] = {
    "\"",           "'", "\xe2\x80\x98", "\xe2\x80\x99", "\xe2\x80\x9c", "\xe2\x80\x9d",
    "\xe2\x80\x9e", NULL};

/* The length of the entry of a list that text starts with, or 0. */
static size_t starts_with_any(const char *text, const char *const *list)
{
    for (; *list != NULL; list++)
        if (strncmp(text, *list, strlen(*list)) == 0)
            return strlen(*list);
    return 0;
}

static size_t ends_with_any(const char *text, const char *const *list)
{
    size_t len = strlen(text);

    for (; *list != NULL; list++)
        if (len >= strlen(*list) && strcmp(text + len - strlen(*list), *list) == 0)
            return strlen(*list);
    return 0;
}

/* The length of the odd space at text[at], or 0. A lone A0 is the no-break space of Latin-1. */
static size_t odd_space_at(const char *text, size_t at)
{
    if (text[at] == '\xa0' && (at == 0 || (unsigned char)text[at - 1] < 0x80))
        return 1;
    return starts_with_any(text + at, odd_spaces);
}

static const char *encoding_fault(const uint8_t *text, size_t len)
{
    if (len >= 2 && (memcmp(text, "\xff\xfe", 2) == 0 || memcmp(text, "\xfe\xff", 2) == 0 ||
                     (text[0] == 0) != (text[1] == 0)))
        return "the file is UTF-16 or UTF-32; save it as UTF-8";
    if (len >= 4 && memcmp(text, "\0\0\xfe\xff", 4) == 0)
        return "the file is UTF-32; save it as UTF-8";
    return NULL;
}

const char *conf_text_read(int fd, size_t limit, struct buf *out)
{
    for (ssize_t n = 1; n != 0;) {
        uint8_t *room = buf_reserve(out, READ_BYTES);

        if (room == NULL)
            return "out of memory";
        n = read(fd, room, READ_BYTES);
        if (n < 0 && errno != EINTR)
            return strerror(errno);
        buf_filled(out, n > 0 ? (size_t)n : 0);
        if (buf_len(out) > limit)
            return "the file is too large";
    }
    const char *fault = encoding_fault(buf_head(out), buf_len(out));
    if (buf_len(out) >= strlen(BOM) && memcmp(buf_head(out), BOM, strlen(BOM)) == 0)
        buf_consume(out, strlen(BOM));
    return buf_append(out, "", 1) == 0 ? fault : "out of memory";
}

char conf_text_line_end(const char *text)
{
    const char *lf = strchr(text, '\n');

    return strchr(text, '\r') != NULL && (lf == NULL || lf[strspn(lf, "\r\n")] == 0) ? '\r' : '\n';
}

char *conf_text_trim(char *text)
{
    size_t len = strlen(text);

    while (len > 0 && isspace((unsigned char)text[len - 1]))
        text[--len] = 0;
    while (isspace((unsigned char)*text))
        text++;
    return text;
}

char *conf_text_skip_blanks(char *text)
{
    for (size_t len; (len = isspace((unsigned char)*text) ? 1 : odd_space_at(text, 0)) > 0;)
        text += len;
    return text;
}

char *conf_text_plain(char *text)
{
    for (size_t at = 0; text[at] != 0; at++)
        memset(text + at, ' ', odd_space_at(text, at));
    return conf_text_trim(text);
}

const char *conf_text_comment(const char *text)
{
    for (const char *at = text; (at = strpbrk(at, "#;")) != NULL; at++)
        if (at == text || isblank((unsigned char)at[-1]))
            return at;
    return NULL;
}

char *conf_text_bare(char *text, bool list)
{
    text = conf_text_plain(text);
    const char *comment = conf_text_comment(text);

    if (comment != NULL)
        text[comment - text] = 0;
    text = conf_text_trim(text);
    if (list) {
        /* The quotes may enclose the list or each item. */
        for (char *at = text; *at != 0; at++)
            memset(at, ' ', starts_with_any(at, quotes));
        return text;
    }
    size_t opening = starts_with_any(text, quotes), closing = ends_with_any(text + opening, quotes);
    if (opening == 0 || closing == 0)
        return text;
    text[strlen(text) - closing] = 0;
    return conf_text_trim(text + opening);
}

bool conf_text_is_hash(const char *text)
{
    return text[0] == '#' && strlen(text + 1) == HASH_DIGITS &&
           strspn(text + 1, "0123456789abcdefABCDEF") == HASH_DIGITS;
}

/* ${NAME} or $(command) anywhere. $NAME only as a whole value or in a path, since generated passwords
 * often contain a dollar sign. */
static bool has_variable(const char *text, enum conf_text kind)
{
    if (strstr(text, "${") != NULL || strstr(text, "$(") != NULL)
        return true;
    if (kind == CONF_TEXT_PATH)
        return strchr(text, '$') != NULL;
    return text[0] == '$' && text[1] != 0 &&
           text[1 + strspn(text + 1, CAPITALS "0123456789_")] == 0;
}

const char *conf_text_suspicion(const char *text, enum conf_text kind)
{
    const char *comment = conf_text_comment(text);

    if (starts_with_any(text, quotes) > 0 || ends_with_any(text, quotes) > 0)
        return "the quotes are taken literally, as part of the value; remove them if you did not "
               "mean that";
    if (comment != NULL && (kind != CONF_TEXT_PREFIX || comment != text))
        return "what looks like a comment is taken literally, as part of the value; put comments "
               "on their own line";
    if (has_variable(text, kind))
        return "environment variables are not expanded; the text is taken literally";
    for (size_t at = 0; text[at] != 0; at++)
        if (odd_space_at(text, at) > 0)
            return "a no-break or invisible space is taken literally, as part of the value; retype "
                   "it";
    if (kind != CONF_TEXT_SECRET && strpbrk(text, "*?") != NULL)
        return "glob patterns are not expanded; '*' and '?' are taken literally";
    if (kind == CONF_TEXT_SECRET && strcmp(text, CONF_MASK) == 0)
        return "the value is the mask that clockwised -T prints, and is taken literally";
    return NULL;
}
