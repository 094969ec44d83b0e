/* Keeps the credentials of an archive out of all that the tools print. No I/O.
 *
 * The options of an rclone remote may be credentials, as in "rclone::s3,secret_access_key=KEY:bucket". So may a part of a URL. */
#ifndef CLOCKWISE_TOOLS_LIB_SECRET_H
#define CLOCKWISE_TOOLS_LIB_SECRET_H

#include "base/buf.h"

constexpr size_t SECRET_NAME_BYTES = 128; /* with the final 0 */

/* Could this argument hold credentials? A mistyped remote counts too. */
bool secret_is_in(const char *archive);

/* Write printable ASCII that identifies `text`. A hash replaces what does not fit, and with `hides` all that could be credentials. */
void secret_make_name(const char *text, bool hides, char name[SECRET_NAME_BYTES]);

/* The archive as a message may show it. The result is valid until the thread's next call. */
const char *secret_hide(const char *archive);

/* Append a message of rclone to `out`, without the options of any remote, the credentials of any URL, and the values of the options
 * of `remote`, which may be NULL. 0 or -ERR_NOMEM. */
[[nodiscard]] int secret_scrub(struct slice message, const char *remote, struct buf *out);

#endif
