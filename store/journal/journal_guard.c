/* The record of a failed journal write or sync. Runs in a worker. See journal_guard.h. */
#include "store/journal/journal_guard.h"

#include "base/err.h"
#include "base/log.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

enum { TOKEN_BYTES = 64 };

void journal_guard_init(struct journal_guard *g, const char *journal_dir, const char *runtime_dir,
                        uint32_t worker)
{
    file_path(g->journal_dir, "%s", journal_dir);
    g->token[0] = 0;
    if (runtime_dir != NULL)
        file_path(g->token, "%s/journal-%" PRIu32 ".ok", runtime_dir, worker);
}

static void marker_path(const struct journal_guard *g, char *out)
{
    file_path(out, "%s/failed", g->journal_dir);
}

/* The token names the journal directory, because several data directories may use one runtime directory in turn. */
static struct slice token_text(const struct journal_guard *g, char out[TOKEN_BYTES])
{
    uint64_t inode = 0, birth_ns = 0;

    file_identity(AT_FDCWD, g->journal_dir, &inode, &birth_ns);
    snprintf(out, TOKEN_BYTES, "clockwise-journal %" PRIu64 " %" PRIu64 "\n", inode, birth_ns);
    return slice_str(out);
}

enum journal_guard_state journal_guard_read(const struct journal_guard *g)
{
    char marker[FILE_PATH], expected[TOKEN_BYTES], found[TOKEN_BYTES];
    size_t got = 0;

    marker_path(g, marker);
    if (file_exists(marker))
        return JOURNAL_GUARD_FAILED;
    if (g->token[0] == 0 || file_load(g->token, found, sizeof found, &got) != 0)
        return JOURNAL_GUARD_UNKNOWN;
    if (got == 0)
        return JOURNAL_GUARD_FAILED;
    return slice_equal(slice_of(found, got), token_text(g, expected)) ? JOURNAL_GUARD_SOUND
                                                                      : JOURNAL_GUARD_UNKNOWN;
}

static bool create_empty(const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    if (fd >= 0)
        close(fd);
    return fd >= 0;
}

void journal_guard_trip(const struct journal_guard *g)
{
    char marker[FILE_PATH];
    /* The token comes first: a call to the failing disk may hang. */
    bool revoked = g->token[0] != 0 && (create_empty(g->token) || unlink(g->token) == 0);

    marker_path(g, marker);
    if (!create_empty(marker) && !revoked)
        log_error("cannot record the journal failure: create the empty file %s, or reboot, "
                  "before this node starts again",
                  marker);
}

void journal_guard_clear(const struct journal_guard *g)
{
    char marker[FILE_PATH];

    marker_path(g, marker);
    if (file_exists(marker))
        unlink(marker);
    if (g->token[0] != 0)
        unlink(g->token);
}

void journal_guard_arm(const struct journal_guard *g)
{
    char fresh[FILE_PATH], text[TOKEN_BYTES];

    if (journal_guard_read(g) == JOURNAL_GUARD_SOUND)
        return;
    journal_guard_clear(g);
    if (g->token[0] == 0)
        return;
    /* A token that is only created, not yet written, would read as a failure. */
    file_path(fresh, "%s.tmp", g->token);
    int fd = open(fresh, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    struct slice content = token_text(g, text);
    bool written = fd >= 0 && file_write_at(fd, content.data, content.len, 0) == 0;

    if (fd >= 0)
        close(fd);
    if (!written || rename(fresh, g->token) != 0)
        log_warn("cannot write %s: if this worker is killed, its vnodes will take new ids",
                 g->token);
}
