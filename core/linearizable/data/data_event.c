/* Parses and formats notify-keyspace-events. Pure. */
#include "core/linearizable/data/data_event.h"

#include <string.h>

/* The letter A stands for the first ten. */
static const char letters[] = "g$lshzxetdnKEm";
#define ALL_CLASSES ((1u << 10) - 1)

static_assert(sizeof letters <= DATA_EVENT_TEXT, "all letters fit");

uint32_t data_event_bit(char letter)
{
    const char *at = memchr(letters, letter, sizeof letters - 1);

    return at != NULL ? 1u << (at - letters) : 0;
}

uint8_t data_event_channels(uint32_t events, uint8_t event_class)
{
    if (!(events & data_event_bit((char)event_class)))
        return 0;
    return (events & data_event_bit('K') ? DATA_EVENT_KEYSPACE : 0) |
           (events & data_event_bit('E') ? DATA_EVENT_KEYEVENT : 0);
}

bool data_event_parse(const char *text, uint32_t *events)
{
    for (*events = 0; *text != '\0'; text++) {
        uint32_t bits = *text == 'A' ? ALL_CLASSES : data_event_bit(*text);

        if (bits == 0)
            return false;
        *events |= bits;
    }
    return true;
}

const char *data_event_format(uint32_t events, char text[DATA_EVENT_TEXT])
{
    char *end = text;

    if ((events & ALL_CLASSES) == ALL_CLASSES) {
        *end++ = 'A';
        events &= ~ALL_CLASSES;
    }
    for (unsigned i = 0; letters[i] != '\0'; i++)
        if (events >> i & 1)
            *end++ = letters[i];
    *end = '\0';
    return text;
}
