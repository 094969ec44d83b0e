/* The checksums of small state files. A node cannot start without some of them, so loading corrects one flipped bit.
 *
 * A text file ends with the line "checksum HASH": hash64 of the bytes before it, as 16 hexadecimal digits. Older releases
 * read only the earlier lines, and their own files lack this one. */
#ifndef CLOCKWISE_STORE_FS_STATE_FILE_H
#define CLOCKWISE_STORE_FS_STATE_FILE_H

#include "base/slice.h"

#define STATE_FILE_TEXT 320 /* bytes of a text with its checksum and the final 0 */

/* Is `checksum` the little-endian hash64 of the body? It logs a correction, which changes only the memory. */
bool state_file_verify(const char *path, uint8_t *body, size_t len, uint8_t checksum[8]);

/* The same for a whole file of this form: magic(8) checksum(8) body. */
bool state_file_verify_framed(const char *path, uint8_t *bytes, size_t len, const void *magic);

/* Append the checksum to whole lines, and return the file's content. */
struct slice state_file_seal_text(char text[STATE_FILE_TEXT]);

/* Read the lines before the checksum. It blocks. -ERR_NOTFOUND, -ERR_CORRUPT, or an error of the system. */
int state_file_load_text(const char *path, char text[STATE_FILE_TEXT]);

#endif
