/* Quotes words for a POSIX shell. Pure. */
#include "base/shell.h"

#include <string.h>

#define LITERAL "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+./:@,"
#define QUOTE   "'\\''"

const char *shell_quote(const char *word, char *out, size_t size)
{
    size_t len = 0;

    if (word[0] != '\0' && word[strspn(word, LITERAL)] == '\0')
        return word;
    for (const char *at = word; *at != '\0'; at++)
        len += *at == '\'' ? strlen(QUOTE) : 1;
    if (len + sizeof "''" > size)
        return "...";
    char *end = stpcpy(out, "'");

    for (; *word != '\0'; word++)
        end = stpcpy(end, *word == '\'' ? QUOTE : (const char[]){*word, '\0'});
    stpcpy(end, "'");
    return out;
}
