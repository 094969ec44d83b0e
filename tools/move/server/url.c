/* Parses the URL of a Redis or Valkey database. */
#include "tools/move/server/url.h"

#include "tools/lib_subcommand.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define HOST_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"

/* A percent sign without two hexadecimal digits stands for itself. */
static bool decode(const char *at, const char *end, char *out, size_t size)
{
    size_t len = 0;

    for (; at < end; at++) {
        char c = *at;

        if (c == '%' && end - at > 2 && isxdigit((uint8_t)at[1]) && isxdigit((uint8_t)at[2])) {
            c = (char)strtol((const char[]){at[1], at[2], 0}, NULL, 16);
            at += 2;
        }
        if (c == 0 || len + 1 == size)
            return false;
        out[len++] = c;
    }
    out[len] = 0;
    return true;
}

static const char *skip_scheme(const char *text, bool *tls)
{
    static const char *const schemes[] = {"redis://", "rediss://", "valkey://", "valkeys://"};

    for (size_t i = 0; i < sizeof schemes / sizeof schemes[0]; i++) {
        if (strncasecmp(text, schemes[i], strlen(schemes[i])) == 0) {
            *tls = i % 2 == 1;
            return text + strlen(schemes[i]);
        }
    }
    return NULL;
}

static const char *parse_location(const char *at, struct url *url)
{
    bool bracket = *at == '[';
    size_t len = bracket ? strspn(++at, HOST_CHARACTERS ":%") : strspn(at, HOST_CHARACTERS);
    uint64_t number = 0;

    if (len == 0 || len >= sizeof url->host || (bracket && at[len] != ']'))
        return "the URL has no valid host; write an IPv6 address in brackets";
    memcpy(url->host, at, len);
    at += len + bracket;
    if (strpbrk(at, "?#") != NULL)
        return "the URL may not have a query or a fragment";
    if (*at == ':') {
        len = strcspn(++at, "/");
        snprintf(url->port, sizeof url->port, "%.*s", (int)len, at);
        if (len >= sizeof url->port || !subcommand_parse_number(url->port, 1, UINT16_MAX, &number))
            return "the URL's port must be a number from 1 to 65535";
        at += len;
    }
    if (*at == 0 || strcmp(at, "/") == 0)
        return NULL;
    if (*at != '/' || !subcommand_parse_number(at + 1, 0, INT32_MAX, &number))
        return "the URL must end with its host, its port or /DATABASE, which is a number";
    url->database = (uint32_t)number;
    return NULL;
}

const char *url_parse(const char *text, struct url *url)
{
    *url = (struct url){.port = "6379"};
    const char *at = skip_scheme(text, &url->tls);
    if (at == NULL)
        return "the URL must start with redis:// or rediss://";
    /* The last "@" ends the credentials, so a password may contain "@" and "/". */
    const char *end = strrchr(at, '@');
    if (end == NULL)
        return parse_location(at, url);
    const char *colon = memchr(at, ':', (size_t)(end - at));
    if ((colon != NULL && !decode(at, colon, url->user, sizeof url->user)) ||
        !decode(colon != NULL ? colon + 1 : at, end, url->password, sizeof url->password))
        return "the URL's user or password is too long or contains %00";
    return parse_location(end + 1, url);
}

void url_hide_credentials(char *text)
{
    char *start = strstr(text, "://");
    const char *end = strrchr(text, '@');

    if (start != NULL && end != NULL && end > start)
        memset(start + 3, '*', (size_t)(end - start - 3));
}
