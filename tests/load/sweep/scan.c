/* Splits a stream of RESP2 or RESP3 into replies, and adds up a hash of the first bytes of their values. Pushes are only counted.
 * servers.py loads it, because Python would parse more slowly than the servers reply. */
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

enum { LINE_BYTES = 160, HASHED_BYTES = 24 };

/* As Scan in servers.py. */
struct scan {
    int64_t replies, pushes, values, errors;
    uint64_t sum, hash;
    int64_t open; /* elements that the current reply still lacks */
    int64_t bulk; /* bytes that the current string still lacks */
    int64_t hashed, len, push;
    char line[LINE_BYTES], error[LINE_BYTES];
};

void scan_feed(struct scan *s, const char *p, int64_t len);

static void end_element(struct scan *s)
{
    if (--s->open == 0)
        ++*(s->push ? &s->pushes : &s->replies);
}

static void mix(struct scan *s, const char *p, int64_t len)
{
    for (; len > 0 && s->hashed < HASHED_BYTES; len--, s->hashed++)
        s->hash = (s->hash ^ (unsigned char)*p++) * 0x100000001b3;
}

static void end_value(struct scan *s)
{
    if (!s->push) {
        s->values++;
        s->sum += (s->hash ^ s->hash >> 29) * 0x9e3779b97f4a7c15;
    }
    end_element(s);
}

static void end_line(struct scan *s)
{
    char type = s->line[0];
    int64_t n = strtoll(s->line + 1, NULL, 10);

    if (s->open == 0) {
        s->open = 1;
        s->push = type == '>';
    }
    s->hash = (uint64_t)n;
    s->hashed = 0;
    if ((type == '-' || type == '!') && s->errors++ == 0)
        memcpy(s->error, s->line, sizeof s->error);
    if (strchr("*~>%", type) != NULL && n >= 0) {
        s->open += type == '%' ? 2 * n : n;
        end_element(s);
    } else if (strchr("$=!", type) != NULL && n >= 0) {
        s->bulk = n + 2;
    } else {
        mix(s, s->line + 1, (int64_t)strlen(s->line + 1));
        end_value(s);
    }
}

void scan_feed(struct scan *s, const char *p, int64_t len)
{
    for (const char *end = p + len; p < end; p += len) {
        len = 1;
        if (s->bulk > 0) {
            len = end - p < s->bulk ? end - p : s->bulk;
            mix(s, p, len);
            s->bulk -= len;
            if (s->bulk == 0)
                end_value(s);
        } else if (*p == '\n') {
            s->line[s->len] = 0;
            s->len = 0;
            end_line(s);
        } else if (s->len < LINE_BYTES - 1) {
            s->line[s->len++] = *p;
        }
    }
}
