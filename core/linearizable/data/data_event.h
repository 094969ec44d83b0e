/* The setting notify-keyspace-events as a set of bits, one for each of Redis's letters. Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_EVENT_H
#define CLOCKWISE_CORE_DATA_DATA_EVENT_H

#include <stdint.h>

#define DATA_EVENT_TEXT 16 /* bytes of the longest normalized setting, with the final 0 */

/* The bit of a class, or of K or E. 0 for any other letter. */
uint32_t data_event_bit(char letter);

enum { DATA_EVENT_KEYSPACE = 1, DATA_EVENT_KEYEVENT = 2 };

/* The channels above on which a setting publishes the events of a class. */
uint8_t data_event_channels(uint32_t events, uint8_t event_class);

/* False if the text has an unknown letter. */
bool data_event_parse(const char *text, uint32_t *events);

/* The normalized text, as CONFIG GET shows it. */
const char *data_event_format(uint32_t events, char text[DATA_EVENT_TEXT]);

#endif
