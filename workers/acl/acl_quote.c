/* Decides how much of a wrong word an error may show: see acl_quote.h. Errors reach logs and health
 * reports, which have more readers than the ACL file. Runs in workers; makes no system call. */
#include "workers/acl/acl_quote.h"

#include "workers/acl/acl_user_impl.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#define SHOWN_BYTES    56
#define PASSWORD_SIGNS "><#!"

static bool is_among(uint8_t c, const char *set)
{
    return c != 0 && strchr(set, c) != NULL;
}

/* Do the two differ by one wrong, missing or extra letter, or by two swapped ones? */
static bool is_typo_of(struct slice word, const char *keyword)
{
    size_t len = strlen(keyword), shorter = len < word.len ? len : word.len, head = 0, tail = 0;

    while (head < shorter && (word.data[head] | 0x20) == keyword[head])
        head++;
    while (head + tail < shorter &&
           (word.data[word.len - 1 - tail] | 0x20) == keyword[len - 1 - tail])
        tail++;
    size_t typed = word.len - head - tail, wanted = len - head - tail;

    return (typed <= 1 && wanted <= 1) ||
           (typed == 2 && wanted == 2 && word.data[head] == keyword[head + 1] &&
            word.data[head + 1] == keyword[head]);
}

static bool resembles_keyword(struct slice word)
{
    static const char *const keywords[] = {"user",
                                           "on",
                                           "off",
                                           "nopass",
                                           "resetpass",
                                           "allkeys",
                                           "resetkeys",
                                           "allchannels",
                                           "resetchannels",
                                           "allcommands",
                                           "nocommands",
                                           "alldbs",
                                           "resetdbs",
                                           "sanitize-payload",
                                           "skip-sanitize-payload",
                                           "reset",
                                           "clearselectors"};

    for (size_t i = 0; i < sizeof keywords / sizeof *keywords; i++)
        if (is_typo_of(word, keywords[i]))
            return true;
    return word.len >= 3 && slice_is_word(slice_of(word.data, 3), "db=");
}

/* What the rest of the line says about a word. */
struct context {
    unsigned number;     /* of the word, from 1 */
    bool after_password; /* the word before it is a password in clear */
    bool has_password;   /* the line has a rule about passwords */
};

static struct context context_of(struct slice line, struct slice word)
{
    struct context c = {0};
    bool previous_is_password = false;

    for (struct slice w; (w = acl_user_next_word(&line)).len > 0;) {
        if (w.data <= word.data) {
            c.number++;
            c.after_password = previous_is_password;
        }
        previous_is_password = is_among(w.data[0], "><");
        c.has_password |= is_among(w.data[0], PASSWORD_SIGNS) || slice_is_word(w, "nopass");
    }
    return c;
}

/* A word may be the rest of a password with a space in it, or a password that lacks its '>'. */
static bool may_be_password(struct slice word, const struct context *c)
{
    if (resembles_keyword(word) || is_among(word.data[0], "+-~(" PASSWORD_SIGNS))
        return false;
    if (is_among(word.data[0], "%&@"))
        return c->after_password && memchr(word.data, '~', word.len) == NULL;
    return c->number == 1 || c->after_password || !c->has_password;
}

void acl_quote_word(struct slice line, struct slice word, char out[ACL_QUOTE])
{
    const struct context c = context_of(line, word);
    char shown[SHOWN_BYTES + sizeof "\\xff"] = "";
    size_t at = 0, len = 0;

    if (word.len == 0) {
        snprintf(out, ACL_QUOTE, "after word %u", c.number);
        return;
    }
    if (may_be_password(word, &c)) {
        snprintf(out, ACL_QUOTE, "word %u (not shown, as it may be a password%s)", c.number,
                 memmem(word.data, word.len, "\xc2\xa0", 2) != NULL ? "; it has a no-break space"
                                                                    : "");
        return;
    }
    while (at < word.len && len < SHOWN_BYTES) {
        uint8_t byte = word.data[at++];

        len += (size_t)snprintf(shown + len, sizeof shown - len,
                                byte < ' ' || byte > '~' ? "\\x%02x" : "%c", byte);
        if (is_among(byte, PASSWORD_SIGNS))
            break;
    }
    snprintf(out, ACL_QUOTE, "word %u, '%s%s'", c.number, shown, at < word.len ? "..." : "");
}
