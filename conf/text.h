/* The text of a configuration file as editors save it and people type it. Used inside conf/ only. */
#ifndef CLOCKWISE_CONF_TEXT_H
#define CLOCKWISE_CONF_TEXT_H

#include "base/buf.h"
#include "conf/conf.h"

/* Free text is taken literally, because it may contain any character. */
enum conf_text { CONF_TEXT_SECRET, CONF_TEXT_PATH, CONF_TEXT_PREFIX };

/* Read a file of at most `limit` bytes into out, without a UTF-8 byte order mark, and append a 0.
 * Returns NULL, or why it cannot be used. The caller frees out in both cases. Blocks. */
const char *conf_text_read(int fd, size_t limit, struct buf *out);

/* The character that ends a line. CR does so only in a file without LF (but for one at its end). Elsewhere it is part of the
 * line, so a comment or a password that contains one keeps its meaning. */
char conf_text_line_end(const char *text);

/* Cut ASCII white space from both ends, in place. */
char *conf_text_trim(char *text);

/* Skip white space, including no-break and zero-width spaces. */
char *conf_text_skip_blanks(char *text);

/* Turn no-break and zero-width spaces into plain ones and trim, in place. */
char *conf_text_plain(char *text);

/* Where a trailing comment starts (a '#' or ';' at the start or after a blank), or NULL. */
const char *conf_text_comment(const char *text);

/* Reduce a value that is not free text to the bare value, in place: no comment, no quotes. */
char *conf_text_bare(char *text, bool list);

/* What free text looks like although it is taken literally, or NULL. Never repeats the text. */
const char *conf_text_suspicion(const char *text, enum conf_text kind);

/* Set key (requirepass or secret) from the file that file_key names. *warning is NULL or a remark about
 * that file. 0, or -ERR_INVAL with a reason. Neither contains the secret. Blocks. */
int conf_secret_load(struct conf *c, unsigned key, unsigned file_key, const char **warning,
                     char reason[CONF_ERROR]);

/* Is this '#' and the 64 hexadecimal digits of a SHA-256, in any letter case? */
bool conf_text_is_hash(const char *text);

#endif
