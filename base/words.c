/* Splits a line into words. See words.h. */
#include "base/words.h"

#include "base/number.h"

/* Of the spaces, vertical tabs and form feeds end no word that has begun outside quotes. */
static bool ends_word(uint8_t c)
{
    return words_is_space(c) && c != '\v' && c != '\f';
}

static int hex_value(uint8_t c)
{
    return number_hex_digit(c >= 'A' ? c | 0x20 : c);
}

/* The byte that a backslash at line[*i] stands for within double quotes; *i moves to its last
 * character. */
static uint8_t unescape(const uint8_t *line, size_t len, size_t *i)
{
    size_t at = *i;

    if (at + 3 < len && line[at + 1] == 'x' && hex_value(line[at + 2]) >= 0 &&
        hex_value(line[at + 3]) >= 0) {
        *i = at + 3;
        return (uint8_t)(hex_value(line[at + 2]) << 4 | hex_value(line[at + 3]));
    }
    *i = at + 1;
    switch (line[at + 1]) {
    case 'n':
        return '\n';
    case 'r':
        return '\r';
    case 't':
        return '\t';
    case 'b':
        return '\b';
    case 'a':
        return '\a';
    default:
        return line[at + 1];
    }
}

ssize_t words_take(uint8_t *line, size_t len, size_t *at)
{
    size_t start = *at, out = start, i = start;
    uint8_t quote = 0;

    for (; i < len; i++) {
        uint8_t c = line[i];

        if (quote == 0) {
            if (ends_word(c))
                break;
            if (c == '"' || c == '\'')
                quote = c;
            else
                line[out++] = c;
        } else if (c == quote) {
            quote = 0;
            if (++i < len && !words_is_space(line[i]))
                return -1;
            break;
        } else if (quote == '"' && c == '\\' && i + 1 < len) {
            line[out++] = unescape(line, len, &i);
        } else if (quote == '\'' && c == '\\' && i + 1 < len && line[i + 1] == '\'') {
            line[out++] = '\'';
            i++;
        } else {
            line[out++] = c;
        }
    }
    *at = i;
    return quote != 0 ? -1 : (ssize_t)(out - start);
}
