/* Splits a line into words, with the quotes and escapes that Redis takes in inline commands and in flags. Pure. */
#ifndef CLOCKWISE_BASE_WORDS_H
#define CLOCKWISE_BASE_WORDS_H

#include <stdint.h>
#include <sys/types.h>

static inline bool words_is_space(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r') || c == 0;
}

/* Unescape the word that starts at line[*at] in place, and move *at past it. Returns its new length, or -1 if its quotes
 * are unbalanced. */
ssize_t words_take(uint8_t *line, size_t len, size_t *at);

#endif
