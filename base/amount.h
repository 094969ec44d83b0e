/* Numbers, sizes and durations as people type them: "512m", "1 GiB", "1.5s", "90 min", "1h30m". Units have any letter case.
 * Anything ambiguous is refused with the reason. Pure, and without floating point or a locale. */
#ifndef CLOCKWISE_BASE_AMOUNT_H
#define CLOCKWISE_BASE_AMOUNT_H

#include <stddef.h>
#include <stdint.h>

#define AMOUNT_TEXT 24

/* A whole number, a size in bytes, or a duration in milliseconds. */
enum amount_kind { AMOUNT_NUMBER, AMOUNT_SIZE, AMOUNT_DURATION };

/* Returns NULL, or the rest of a sentence about the text. That is empty if the text is no amount at all, or too large. */
const char *amount_parse(const char *text, enum amount_kind kind, int64_t *out);

/* With the largest unit that divides it. Returns `out`. */
const char *amount_format(int64_t value, enum amount_kind kind, char out[AMOUNT_TEXT]);

/* The position of the text in "a|b|c", in any letter case, or -ERR_NOTFOUND. */
int amount_find_word(const char *words, const char *text, size_t len);

#endif
