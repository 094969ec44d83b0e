/* The values of --documents: orders as JSON, with random IDs, numbers and words. A document follows from its key's number, so
 * a reader can verify it. Its lines come from a large pool, because formatting them would take the server's CPU. */
#include "load.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { WORDS = 2000, WORD_BYTES = 10, WAREHOUSES = 6, LINES = 1 << 15, LINE_BYTES = 159 };

#define NOTE "],\"note\":\""
#define END  "\"}"

static char words[WORDS][WORD_BYTES];

static struct line {
    uint8_t len;
    char text[LINE_BYTES];
} lines[LINES];

static void make_line(struct rand *rand, struct line *line)
{
    uint64_t title = rand_next(rand), numbers = rand_next(rand);
    int len = snprintf(
        line->text, sizeof line->text,
        "{\"sku\":\"%08X\",\"title\":\"%.9s %.9s %.9s\",\"quantity\":%u,\"unit_price\":%u.%02u,"
        "\"currency\":\"EUR\",\"warehouse\":\"%.9s\",\"gift_wrap\":false},",
        (unsigned)rand_next(rand), words[title % WORDS], words[(title >> 20) % WORDS],
        words[(title >> 40) % WORDS], (unsigned)(numbers % 5 + 1),
        (unsigned)((numbers >> 16) % 200), (unsigned)((numbers >> 32) % 100),
        words[(numbers >> 48) % WAREHOUSES]);

    ASSERT(len > 0 && len < LINE_BYTES);
    line->len = (uint8_t)len;
}

void document_prepare(void)
{
    struct rand rand;

    rand_seed(&rand, 1);
    for (size_t i = 0; i < WORDS; i++)
        for (size_t at = 3 + rand_below(&rand, WORD_BYTES - 3); at-- > 0;)
            words[i][at] = "etaoinshrdlucmfw"[rand_below(&rand, 16)];
    for (size_t i = 0; i < LINES; i++)
        make_line(&rand, &lines[i]);
}

static void fill_note(struct rand *rand, char *at, const char *end)
{
    while (at < end) {
        const char *word = words[rand_below(rand, WORDS)];

        at = mempcpy(at, word, strnlen(word, (size_t)(end - at)));
        if (at < end)
            *at++ = ' ';
    }
}

size_t document_fill(uint64_t number, uint8_t value[LOAD_DOCUMENT_MAX])
{
    struct rand rand;

    rand_seed(&rand, number);
    size_t len = LOAD_DOCUMENT_MIN + rand_below(&rand, LOAD_DOCUMENT_MAX - LOAD_DOCUMENT_MIN + 1);
    uint64_t high = rand_next(&rand), low = rand_next(&rand), numbers = rand_next(&rand);
    char *at = (char *)value, *end = at + len - strlen(END);

    at += snprintf(at, len,
                   "{\"id\":\"%016" PRIx64 "%016" PRIx64 "\",\"customer\":%" PRIu64
                   ",\"created_at\":%" PRIu64 ",\"status\":\"paid\",\"lines\":[",
                   high, low, numbers >> 40, 1700000000 + (numbers & 0xffffff));
    while ((size_t)(end - at) >= LINE_BYTES + strlen(NOTE)) {
        const struct line *line = &lines[rand_below(&rand, LINES)];

        at = mempcpy(at, line->text, line->len);
    }
    fill_note(&rand, mempcpy(at - 1, NOTE, strlen(NOTE)), end); /* in place of the last comma */
    return (size_t)((uint8_t *)mempcpy(end, END, strlen(END)) - value);
}

bool document_good(uint64_t number, const uint8_t *value, size_t len)
{
    uint8_t expected[LOAD_DOCUMENT_MAX];

    return document_fill(number, expected) == len && memcmp(value, expected, len) == 0;
}
