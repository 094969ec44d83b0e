/* Quotes a name or a path in a command that a message prints for the user to paste into a shell. Pure. */
#ifndef CLOCKWISE_BASE_SHELL_H
#define CLOCKWISE_BASE_SHELL_H

#include <stddef.h>

#define SHELL_WORD 8192

/* Returns `word` itself if a POSIX shell reads it literally, and otherwise its quoted form in `out`. A word that does not fit
 * becomes "...", because a part of a path could name another file. */
const char *shell_quote(const char *word, char *out, size_t size);

/* The same, valid until the end of the block. */
#define SHELL_QUOTED(word) shell_quote(word, (char[SHELL_WORD]){0}, SHELL_WORD)

#endif
