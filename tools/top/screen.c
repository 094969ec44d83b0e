/* Draws frames on a terminal with ANSI sequences, and reads its keys. */
#include "tools/top/screen.h"

#include "tools/top/view.h"

#include <sys/ioctl.h>
#include <unistd.h>

#define ENTER     "\033[?1049h\033[?25l" /* alternate screen, no cursor */
#define LEAVE     "\033[?25h\033[?1049l"
#define HOME      "\033[H"
#define ERASE     "\033[K"
#define PLAIN     "\033[m"
#define BOLD      "\033[1m"
#define ALARM     "\033[1;31m"
#define REVERSE   "\033[7m"
#define FAR_BELOW 10000

void screen_enter(struct screen *s)
{
    s->keyboard = tcgetattr(STDIN_FILENO, &s->saved) == 0;
    if (s->keyboard) {
        struct termios keys = s->saved;

        keys.c_lflag &= ~(tcflag_t)(ICANON | ECHO);
        keys.c_cc[VMIN] = 1;
        keys.c_cc[VTIME] = 0;
        tcsetattr(STDIN_FILENO, TCSANOW, &keys);
    }
    fputs(ENTER, stdout);
    fflush(stdout);
}

void screen_leave(struct screen *s)
{
    fputs(LEAVE, stdout);
    fflush(stdout);
    if (s->keyboard)
        tcsetattr(STDIN_FILENO, TCSANOW, &s->saved);
}

static const char *style_of(const char *line, int len)
{
    if (strncmp(line, VIEW_PROBLEM, strlen(VIEW_PROBLEM)) == 0 ||
        memmem(line, (size_t)len, " STALLED ", 9) != NULL ||
        memmem(line, (size_t)len, " DEAD ", 6) != NULL)
        return ALARM;
    return strncmp(line, "  worker ", 9) == 0 ? BOLD : "";
}

void screen_draw(struct screen *s, const char *frame)
{
    struct winsize size = {0};
    char footer[80];
    int lines = 0;

    if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0 || size.ws_row == 0 || size.ws_col == 0)
        size = (struct winsize){.ws_row = 24, .ws_col = 80};
    for (const char *at = frame; *at != 0; at++)
        lines += *at == '\n';
    s->page = size.ws_row - 1;
    s->first = s->first > lines - s->page ? lines - s->page : s->first;
    s->first = s->first < 0 ? 0 : s->first;
    fputs(HOME, stdout);
    for (int i = 0; i < s->first + s->page; i++) {
        int len = (int)strcspn(frame, "\n");

        if (i >= s->first)
            printf(ERASE "%s%.*s" PLAIN "\r\n", style_of(frame, len),
                   len < size.ws_col ? len : size.ws_col, frame);
        frame += len + (frame[len] != 0);
    }
    if (lines > s->page)
        snprintf(footer, sizeof footer,
                 " q quits; arrows, j, k and space scroll (lines %d-%d of %d) ", s->first + 1,
                 s->first + s->page, lines);
    else
        snprintf(footer, sizeof footer, " q quits ");
    printf(ERASE REVERSE "%.*s" PLAIN, size.ws_col - 1, footer);
    fflush(stdout);
}

bool screen_read_keys(struct screen *s)
{
    const struct {
        const char *key;
        int lines;
    } moves[] = {{"j", 1},        {"\033[B", 1},         {"\033OB", 1},    {"k", -1},
                 {"\033[A", -1},  {"\033OA", -1},        {" ", s->page},   {"\033[6~", s->page},
                 {"b", -s->page}, {"\033[5~", -s->page}, {"G", FAR_BELOW}, {"g", -FAR_BELOW}};
    char keys[64] = "";
    ssize_t count = read(STDIN_FILENO, keys, sizeof keys - 1);

    for (ssize_t at = 0; at < count; at++) {
        for (size_t i = 0; i < sizeof moves / sizeof moves[0]; i++) {
            if (strncmp(keys + at, moves[i].key, strlen(moves[i].key)) == 0)
                s->first += moves[i].lines;
        }
    }
    return count > 0 && strchr(keys, 'q') == NULL;
}
