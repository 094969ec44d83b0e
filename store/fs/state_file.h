/* The checksums of small state files. A node cannot start without some of them, so loading corrects one flipped bit.
 *
 * A text file ends with the line "checksum HASH": hash64 of the bytes before it, as 16 hexadecimal digits. Older releases
 * read only the earlier lines, and their own files lack this one. */
#ifndef CLOCKWISE_STORE_FS_STATE_FILE_H
#define CLOCKWISE_STORE_FS_STATE_FILE_H

#include "base/slice.h"

#define STATE_FILE_TEXT 320 /* bytes of a text with its checksum and the final 0 */

#define STATE_FILE_MAGIC_BYTES    8
#define STATE_FILE_RING_MAGIC     "CWRING1\n"
#define STATE_FILE_FOUNDING_MAGIC "CWFOUND1"
#define STATE_FILE_SHARDS_MAGIC   "CWSHARD1"
#define STATE_FILE_ARCHIVES_MAGIC "CWARCHS1"
#define STATE_FILE_GATES_MAGIC    "CWGATES1"
#define STATE_FILE_DECLARED_MAGIC "CWDECLA1"
#define STATE_FILE_STARTS_MAGIC   "CWSTART1"

/* Scripts read node-id, and its change time is evidence (identity.h), so its checksum is in a copy. */
#define STATE_FILE_NODE_ID_COPY "node-id.copy"

/* Is `checksum` the little-endian hash64 of the body? It logs a correction, which changes only the memory. */
bool state_file_verify(const char *path, uint8_t *body, size_t len, uint8_t checksum[8]);

/* The same for a whole file of this form: magic(8) checksum(8) body. */
bool state_file_verify_framed(const char *path, uint8_t *bytes, size_t len, const void *magic);

/* Append the checksum to whole lines, and return the file's content. */
struct slice state_file_seal_text(char text[STATE_FILE_TEXT]);

/* Read the lines before the checksum. It blocks. -ERR_NOTFOUND, -ERR_CORRUPT, or an error of the system. */
int state_file_load_text(const char *path, char text[STATE_FILE_TEXT]);

/* Is a whole text file sound, if need be after correcting a bit? Without a checksum, any whole lines are. It logs nothing. */
bool state_file_correct_text(uint8_t *bytes, size_t len);

/* Is the content of node-id a damaged form of its copy? An ID that has little in common with it was replaced on purpose. */
bool state_file_is_damaged_id(struct slice file, const char *copy);

#endif
