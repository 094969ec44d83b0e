/* When and for how long a call of the store is repeated. See storage_retry.h. */
#include "tools/backup/format/storage_retry.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/rand.h"
#include "tools/lib_secret.h"

#include <poll.h>
#include <stdio.h>
#include <unistd.h>

#define FIRST_PAUSE_MS 100
#define LAST_PAUSE_MS  5000
#define WARN_EVERY_US  60000000
#define LIMIT_LEAST_US 120000000
#define LIMIT_MOST_US  900000000
#define REFUSALS_MOST  4 /* by a store that has accepted the credentials before */

static _Atomic uint64_t shutdown_limit_us = UINT64_MAX;

void storage_retry_shorten(uint64_t limit_us)
{
    shutdown_limit_us = limit_us;
}

/* The longer a run has worked, the more a failure would discard. A store that has never answered may be a typo. */
struct storage_retry storage_retry_begin(struct storage *s)
{
    struct storage_retry r = {.storage = s, .limit_us = s->retry_for_us};

    if (r.limit_us == 0 && s->guards_uploads)
        r.limit_us = LIMIT_MOST_US;
    else if (r.limit_us == 0 && s->answered_us == 0)
        r.limit_us = STORAGE_BRIEF_US;
    else if (r.limit_us == 0)
        r.limit_us = clamp_u64(clock_mono_us() - s->answered_us, LIMIT_LEAST_US, LIMIT_MOST_US);
    return r;
}

bool storage_retry_run(struct storage_retry *r, const char *const *words, struct slice input,
                       struct buf *output)
{
    r->result = rclone_run(words, input, r->stalls, output, r->why);
    r->stalls += r->result == RCLONE_STALLED;
    r->refusals += r->result == RCLONE_REFUSED;
    if (r->result == RCLONE_OK && r->storage->answered_us == 0)
        r->storage->answered_us = clock_mono_us();
    return r->result == RCLONE_OK;
}

bool storage_retry_pause(struct storage_retry *r)
{
    uint64_t now_us = clock_mono_us();
    uint64_t pause_ms =
        min_u64((uint64_t)FIRST_PAUSE_MS << min_u64(r->failures, 16), LAST_PAUSE_MS);

    if (r->failures++ == 0)
        r->failed_us = now_us;
    if (now_us - r->failed_us + pause_ms * 1000 > min_u64(r->limit_us, shutdown_limit_us) ||
        (!r->storage->guards_uploads &&
         r->refusals >= (r->storage->answered_us != 0 ? REFUSALS_MOST : 1)))
        return false;
    /* One lost request is no news. */
    if ((r->result == RCLONE_STALLED ||
         ((r->result == RCLONE_FAILED || r->storage->guards_uploads) && r->failures > 1)) &&
        (r->warned_us == 0 || now_us - r->warned_us >= WARN_EVERY_US)) {
        r->warned_us = now_us;
        fprintf(stderr,
                "%sclockwise: warning: %s: the store fails, and the tool keeps trying: %s\n",
                isatty(STDERR_FILENO) ? "\r\033[K" : "", secret_hide(r->storage->path), r->why);
    }
    poll(NULL, 0, (int)(pause_ms - rand_id() % (pause_ms / 2)));
    return true;
}
