/* The main loop of `clockwise import --follow`, its progress and its end. An append-only file takes the same way. */
#include "tools/move/import/follow.h"

#include "base/clock.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/table.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <unistd.h>

#define COMMIT_EVERY_US 100000 /* while the spools never run empty */
#define IDLE_MS         100
#define CAUGHT_UP_US    1000000
#define ERAS_EVERY_US   10000000
#define TEXT_BYTES      160

/* Returns whether the target has caught up. */
static bool describe(const struct follow *f, char text[TEXT_BYTES])
{
    uint64_t lag_us = 0, lag_bytes = 0;
    char numbers[2][TABLE_NUMBER];
    bool measured = true;

    for (const struct follow_source *s = f->sources; s < f->sources + f->source_count; s++) {
        if (s->status.state == RECEIVER_SNAPSHOT) {
            snprintf(text, TEXT_BYTES, "receiving a snapshot, %s",
                     number_bytes(numbers[0], s->status.snapshot_bytes));
            return false;
        }
        if (s->status.state != RECEIVER_STREAMING || s->is_orphan) {
            snprintf(text, TEXT_BYTES, "waiting for %.100s", s->control.address);
            return false;
        }
        lag_us = max_u64(lag_us, s->lag_us);
        lag_bytes += s->status.spool.end - s->applied.offset;
        measured = measured && s->has_reached_probe;
    }
    snprintf(text, TEXT_BYTES, "%s, %s writes, lag %.2f s (%s)",
             copy_interrupted ? "finishing" : "following",
             number_count(numbers[0], f->copy->followed), (double)lag_us / 1e6,
             number_bytes(numbers[1], lag_bytes));
    return measured && lag_us < CAUGHT_UP_US;
}

/* Returns true if a spool has more. */
static bool apply_for_a_while(struct follow *f)
{
    uint64_t since_us = clock_mono_us();
    bool more;

    do {
        more = false;
        for (size_t i = 0; i < f->source_count; i++) {
            follow_source_poll(f, &f->sources[i]);
            more |= follow_apply(f, &f->sources[i]);
        }
    } while (more && clock_mono_us() - since_us < COMMIT_EVERY_US);
    return more;
}

static bool is_drained(const struct follow *f)
{
    for (size_t i = 0; i < f->source_count; i++) {
        if (!f->sources[i].drained)
            return false;
    }
    return true;
}

static void follow_until_drained(struct follow *f)
{
    struct copy *c = f->copy;
    char text[TEXT_BYTES] = "connecting";
    uint64_t checked_us = clock_mono_us();
    bool announced = c->progress.quiet;

    c->progress.text = text;
    while (!copy_stopped(c) && !is_drained(f)) {
        eventfd_read(f->wake_fd, &(eventfd_t){0});
        bool more = apply_for_a_while(f);

        follow_target_commit_all(f);
        for (size_t i = 0; i < f->source_count && c->stop[0] == 0; i++)
            follow_source_note_commit(f, &f->sources[i]);
        /* The last offset may have come from a primary that had just been replaced. */
        if (is_drained(f) && !follow_source_check_primaries(f)) {
            f->lost_source = c->stop[0] == 0;
            copy_fail(c, COPY_STOP, "%s",
                      f->is_cluster ? "cannot tell whether slots of the Redis Cluster have moved"
                                    : "no Sentinel confirms that the source is still the primary");
        }
        if (is_drained(f))
            follow_source_require_stable(f);
        if (is_drained(f) || clock_mono_us() - checked_us > ERAS_EVERY_US) {
            follow_target_require_intact(f);
            checked_us = clock_mono_us();
        }
        fflush(stdout);
        c->progress.text = text;
        if (describe(f, text) && !announced && !copy_interrupted && c->stop[0] == 0) {
            progress_clear(&c->progress);
            fprintf(stderr,
                    "import: %s\nimport: caught up; to switch, stop the writers and press Ctrl-C\n",
                    text);
            announced = true;
        }
        if (!more && !is_drained(f))
            poll(&(struct pollfd){.fd = f->wake_fd, .events = POLLIN}, 1, IDLE_MS);
    }
    c->progress.text = NULL;
}

static bool begin(struct follow *f)
{
    struct copy *c = f->copy;

    /* This connection only carries functions. The keys go to linearizable databases. */
    c->target.available = false;
    c->target.lookup.reconnects = true;
    if (!follow_target_claim_all(f))
        return false;
    f->had_libraries = c->match == NULL && functions_may_exist(c);
    return true;
}

static void free_buffers(struct follow *f)
{
    buf_free(&f->unfollowed);
    buf_free(&f->lacked);
    buf_free(&f->words);
    buf_free(&f->positions);
    buf_free(&f->position);
}

/* The commands have created and deleted keys, so the counts of the snapshot are void. The databases were empty before. */
static void count_replayed_keys(struct follow *f)
{
    struct copy *c = f->copy;
    const struct reply *keys;
    uint64_t count = 0;

    for (struct follow_target *t = f->targets; t < f->targets + f->target_count; t++) {
        struct copy_scan scan = {.pipe = &t->writer.server.lookup};

        while (copy_scan(c, &scan, &keys)) {
            count += (uint64_t)keys->number;
            follow_target_renew_all(f);
        }
    }
    if (c->stop[0] != 0)
        return;
    c->progress.keys = count;
    memset(c->moved, 0, sizeof c->moved);
}

/* The source has no replication ID, so a run that continues a killed one starts again from the snapshot. */
void follow_replay(struct copy *c, const struct follow_options *options, const char *path,
                   struct rdb_file *base, const struct aof *aof)
{
    const char *match = c->match != NULL ? c->match : "*";
    struct follow_source s = {.control.address = "the append-only file",
                              .status.spool = {.fd = aof->fd, .generation = 1, .end = aof->size},
                              .generation = 1};
    struct follow f = {.copy = c,
                       .options = options,
                       .name = "the replay of an append-only file",
                       .identity = hash64_seed(path, strlen(path), hash64(match, strlen(match))),
                       .sources = &s,
                       .source_count = 1};

    c->alternative = AOF_ALTERNATIVE;
    if (begin(&f)) {
        follow_apply_snapshot(&f, &s, base);
        c->progress.text = "replaying the commands";
        while (!copy_stopped(c) && follow_apply(&f, &s))
            continue;
        follow_target_commit_all(&f);
        c->progress.bytes += s.applied.offset;
        count_replayed_keys(&f);
        follow_target_require_intact(&f);
        ASSERT(c->stop[0] != 0 || s.applied.offset == aof->size);
        c->progress.text = NULL;
    }
    base->proceed = NULL;
    follow_target_close_all(&f, false);
    buf_free(&s.input);
    free_buffers(&f);
}

bool follow_run(struct copy *c, const struct follow_options *options)
{
    struct follow f = {.copy = c,
                       .options = options,
                       .name = "--follow",
                       .wake_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)};

    if (f.wake_fd < 0) {
        copy_fail(c, COPY_STOP, "cannot create an eventfd: %s", strerror(errno));
        return false;
    }
    if (copy_clock_shift(c) != 0)
        copy_note(c,
                  "the target's clock differs from the source's by %" PRId64
                  " ms, and so will the TTLs",
                  copy_clock_shift(c));
    c->alternative = COPY_WITHOUT_FOLLOW;
    c->drains = true;
    if (follow_source_find_all(&f) && begin(&f)) {
        c->retry_us = (uint64_t)WRITER_LEASE_MS * 1000;
        for (size_t i = 0; i < f.source_count; i++)
            follow_source_start(&f, &f.sources[i]);
        follow_until_drained(&f);
    }
    /* A service manager sends SIGTERM before it starts the tool again, for example on another host. */
    bool can_continue = f.lost_source || (copy_interrupted == SIGTERM && c->stop[0] == 0);

    follow_target_close_all(&f, can_continue);
    for (size_t i = 0; i < f.source_count; i++)
        follow_source_close(&f.sources[i]);
    copy_interrupted = c->drains = false;
    c->retry_us = COPY_RETRY_US;
    close(f.wake_fd);
    free(f.sources);
    free_buffers(&f);
    return can_continue;
}
