/* The terminal of `clockwise top`. */
#ifndef CLOCKWISE_TOOLS_TOP_SCREEN_H
#define CLOCKWISE_TOOLS_TOP_SCREEN_H

#include <termios.h>

struct screen {
    struct termios saved;
    bool keyboard; /* standard input is a terminal, and `saved` has its settings */
    int first;     /* the first line shown */
    int page;      /* lines that fit */
};

/* Switches to the alternate screen and to unbuffered keys, and back. */
void screen_enter(struct screen *s);
void screen_leave(struct screen *s);

/* Shows the lines of `frame` that fit, from s->first on. */
void screen_draw(struct screen *s, const char *frame);

/* Reads the keys that are waiting, and scrolls. Returns false if the user quits. */
bool screen_read_keys(struct screen *s);

#endif
