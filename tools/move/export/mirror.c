/* Starts, runs and ends the rounds of export --follow. See mirror.h. */
#include "tools/move/export/mirror.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/table.h"
#include "tools/move/copy/evidence.h"
#include "tools/move/copy/leases.h"

#include <stdio.h>
#include <unistd.h>

/* Between two rounds. The pause doubles while nothing changes. */
#define SHORTEST_PAUSE_US 5000
#define LONGEST_PAUSE_US  100000

#define PING_US      1000000
#define FINAL_ROUNDS 6 /* for keys whose writers have not stopped */

/* Each database has its own connections, and so its own struct copy. */
struct mirrors {
    struct copy *total;
    struct mirror *all;
    size_t count;
    bool has_noted_leases;
};

#define FOR_MIRRORS(m, set)                                                                        \
    for (struct mirror *m = (set)->all; (m) < (set)->all + (set)->count && is_running(set); (m)++)

/* The failure of one database stops all. */
static bool is_running(struct mirrors *set)
{
    struct copy *total = set->total;

    for (size_t i = 0; i < set->count && total->stop[0] == 0; i++) {
        const struct copy *c = &set->all[i].copy;

        if (c->stop[0] != 0) {
            copy_fail(total, COPY_STOP, "%s", c->stop);
            total->disconnected = c->disconnected;
        }
    }
    return total->stop[0] == 0;
}

static void clear_tables(struct mirror *m)
{
    name_table_clear(&m->copied);
    name_table_clear(&m->dirty);
    name_table_clear(&m->rejected);
    name_table_clear(&m->streams);
    buf_free(&m->groups.names);
}

/* The start. */

static void close_mirror(struct mirror *m)
{
    clear_tables(m);
    server_close(&m->copy.source);
    server_close(&m->copy.target);
    buf_free(&m->copy.items);
    buf_free(&m->copy.words);
}

static void init_mirror(struct mirror *m, const struct copy *total, uint32_t from, uint32_t to)
{
    *m = (struct mirror){
        .copy = {.source = {.conf = total->source.conf,
                            .database = from,
                            .match = total->match,
                            .nodes = total->source.nodes},
                 .target = {.conf = total->target.conf, .database = to, .match = total->match},
                 .match = total->match,
                 .replace = true,
                 .all_databases = total->all_databases,
                 .listed_database = from,
                 .drains = true,
                 .retry_us = UINT64_MAX,
                 .run_id = total->run_id,
                 .throttle = total->throttle,
                 .progress.quiet = true}};
    m->copied.entry_bytes = m->dirty.entry_bytes = m->rejected.entry_bytes =
        sizeof(struct mirror_key);
    m->streams.entry_bytes = sizeof(struct name_entry);
}

/* Ask before the target is emptied. The server checks the user's rights before the revision, so it reads no change. */
static bool denies_changes(struct server *source)
{
    const struct reply *reply;

    return pipeline_call(&source->pipe, &reply, "CW.CHANGES", "none", NULL) == 0 &&
           reply_is_error(reply, "NOPERM");
}

/* With --all-databases, it passes over one that cannot be followed, which is a failure if that has keys. */
static void add_mirror(struct mirrors *set, uint32_t from, uint32_t to)
{
    struct mirror *m = &set->all[set->count];
    struct copy *total = set->total;
    struct server *source = &m->copy.source, *last = source;

    init_mirror(m, total, from, to);
    int rc = server_open(source);
    bool is_absent = rc == -ERR_INVAL && strstr(source->pipe.client.why, "out of range") != NULL;

    if (rc == 0 && source->available)
        rc = server_fail(source, -ERR_INVAL,
                         "--follow needs a linearizable database, and database 0 is available; "
                         "pause its writers and export it without --follow");
    if (rc == 0 && denies_changes(source))
        rc = server_fail(source, -ERR_INVAL, "to follow, the user needs the ACL rule +cw.changes");
    if (rc == 0) {
        last = &m->copy.target;
        rc = server_open(last);
    }
    if (rc == 0) {
        source->pipe.reconnects = source->lookup.reconnects = true;
        set->count++;
        return;
    }
    if (rc != -ERR_INVAL || !total->all_databases) {
        total->disconnected = rc != -ERR_INVAL;
        copy_fail(total, COPY_STOP, "%s: %s", last->pipe.address, last->pipe.client.why);
    } else if (!is_absent) {
        copy_note(total, "not following database %u: %s: %s", from, last->pipe.address,
                  last->pipe.client.why);
        total->databases_left += server_has_keys(source) != ANSWER_NO;
    }
    close_mirror(m);
}

static void require_empty_target(struct copy *c)
{
    struct copy_scan scan = {.pipe = &c->target.pipe};
    const struct reply *keys;

    while (copy_scan(c, &scan, &keys)) {
        if (keys->number > 0)
            copy_fail(
                c, COPY_STOP,
                "database %u of the target has keys; with --replace, --follow deletes them first",
                c->target.database);
    }
}

/* Managed servers often forbid FLUSHDB. */
static void empty_target(struct copy *c)
{
    struct copy_scan scan = {.pipe = &c->target.pipe};
    const struct reply *keys, *reply;
    struct slice command = slice_str("UNLINK");

    if (c->match == NULL &&
        copy_call(c, &c->target.pipe, WORDS("FLUSHDB", slice_str("ASYNC")), &reply) == COPY_OK)
        return;
    while (copy_scan(c, &scan, &keys)) {
        buf_clear(&c->words);
        for (uint32_t i = 0; i < keys->span; i++)
            copy_append(c, &c->words, i == 0 ? &command : &keys[i].text, sizeof command);
        if (keys->span > 1 && !copy_stopped(c) &&
            copy_call(c, &c->target.lookup, keys->span, (const struct slice *)buf_head(&c->words),
                      &reply) != COPY_OK)
            copy_fail(c, COPY_STOP, "cannot delete the target's keys: %s", c->why);
    }
}

static void begin_scan(struct mirror *m)
{
    clear_tables(m);
    empty_target(&m->copy);
    m->scan = (struct copy_scan){.pipe = &m->copy.source.pipe};
    m->is_scanning = true;
    m->copy.progress.keys = m->copy.progress.bytes = 0;
}

/* It writes nothing. */
static bool open_mirrors(struct mirrors *set)
{
    struct copy *total = set->total;

    /* Such a target might be the source itself, which the first copy would empty. */
    if (total->target.clockwise)
        copy_fail(total, COPY_STOP, "the target of --follow must be Redis or Valkey");
    else if (!total->all_databases)
        add_mirror(set, total->source.database, total->target.database);
    for (uint32_t i = 0; total->all_databases && i < LIMIT_DATABASES && is_running(set); i++)
        add_mirror(set, i, i);
    if (set->count == 0)
        copy_fail(total, COPY_STOP, "no database can be followed");
    FOR_MIRRORS (m, set) {
        if (mirror_stream_open(m) && !total->replace)
            require_empty_target(&m->copy);
    }
    return is_running(set);
}

/* Rounds. */

static bool is_copying(const struct mirror *m)
{
    return m->is_scanning || m->restart != NULL;
}

static void run_round(struct mirrors *set, struct mirror *m)
{
    if (m->restart != NULL) {
        copy_note(set->total, "database %u %s; emptying the target's database and copying it again",
                  m->copy.source.database, m->restart);
        m->restart = NULL;
        if (mirror_stream_open(m))
            begin_scan(m);
    }
    mirror_copy_scan(m);
    mirror_copy_dirty(m, false);
    uint64_t start_us = clock_mono_us();

    mirror_stream_catch_up(m);
    m->catch_up_us = clock_mono_us() - start_us;
    if (!is_copying(m))
        mirror_groups_update(m);
    if (m->copy.leased > 0 && !set->has_noted_leases) {
        copy_note(
            set->total,
            "leaving out the keys that have a lease, because the target would keep them for ever");
        set->has_noted_leases = true;
    }
}

static void add_up(struct mirrors *set)
{
    struct copy *total = set->total;

    total->followed = total->progress.keys = total->progress.bytes = 0;
    for (size_t i = 0; i < set->count; i++) {
        total->followed += set->all[i].copy.followed;
        total->progress.keys += set->all[i].copy.progress.keys;
        total->progress.bytes += set->all[i].copy.progress.bytes;
    }
}

static void show_progress(struct copy *total, bool copies, uint64_t dirty, uint64_t round_us)
{
    char text[200], numbers[2][TABLE_NUMBER];

    snprintf(text, sizeof text, "following, %s writes, lag %.2f s, %s keys to copy again",
             number_count(numbers[0], total->followed), (double)round_us / 1e6,
             number_count(numbers[1], dirty));
    total->progress.text = copies ? NULL : text;
    progress_show(&total->progress);
    total->progress.text = NULL;
}

/* Until a signal comes. One that comes during a full copy takes effect after it. */
static void follow(struct mirrors *set)
{
    struct copy *total = set->total;
    uint64_t pause_us = 0, ping_us = 0;
    bool copies = true, is_announced = false, has_warned = false;
    const struct reply *reply;

    while (is_running(set) && (copies || !copy_interrupted)) {
        uint64_t start_us = clock_mono_us(), followed = total->followed, dirty = 0;
        bool compares = false;

        copies = false;
        FOR_MIRRORS (m, set) {
            run_round(set, m);
            copies |= is_copying(m) || (m->has_backlog && !is_announced && !copy_interrupted);
            dirty += m->dirty.map.count;
            compares |= buf_len(&m->groups.names) > 0;
        }
        /* A restart of the target must show even if nothing is written. */
        if (start_us >= ping_us && is_running(set)) {
            copy_call(total, &total->target.pipe, WORDS("PING", slice_str("")), &reply);
            ping_us = start_us + PING_US;
        }
        add_up(set);
        show_progress(total, copies, dirty, clock_mono_us() - start_us);
        if (copies && copy_interrupted && !has_warned)
            copy_note(total, "finishing the copy first; a second signal abandons it");
        has_warned = copies && copy_interrupted;
        if (!copies && !is_announced && !total->progress.quiet && is_running(set)) {
            progress_clear(&total->progress);
            fputs("export: caught up; to switch, stop the writers and press Ctrl-C\n", stderr);
        }
        is_announced = !copies;
        pause_us = total->followed != followed || dirty > 0 || compares
                       ? SHORTEST_PAUSE_US
                       : clamp_u64(2 * pause_us, SHORTEST_PAUSE_US, LONGEST_PAUSE_US);
        if (!copies)
            usleep((useconds_t)pause_us);
    }
}

/* The end. */

/* Returns whether clients have written meanwhile. */
static bool drain(struct mirrors *set, struct mirror *m)
{
    struct name_entry *at, *next;

    do
        run_round(set, m);
    while (is_copying(m) && is_running(set));
    uint64_t followed = m->copy.followed;

    for (at = name_table_next(&m->rejected, NULL); at != NULL; at = next) {
        next = name_table_next(&m->rejected, at);
        mirror_copy_mark_dirty(m, at->name);
    }
    mirror_copy_groups(m);
    for (int i = 0; i == 0 || (i < FINAL_ROUNDS && m->dirty.map.count > 0 && m->restart == NULL);
         i++) {
        mirror_copy_dirty(m, true);
        mirror_stream_catch_up(m);
    }
    return m->copy.followed != followed;
}

static uint64_t count_source_keys(struct copy *c)
{
    return c->leased > 0 ? leases_count_unleased(c, &c->source) : server_count_keys(&c->source);
}

static void finish(struct mirrors *set, struct mirror *m)
{
    struct copy *c = &m->copy, *total = set->total;
    bool has_writers;

    do
        has_writers = drain(set, m);
    while (m->restart != NULL && is_running(set));
    if (!is_running(set))
        return;
    for (const struct name_entry *at = NULL; (at = name_table_next(&m->dirty, at)) != NULL;)
        copy_list_key(c, "not moved", at->name,
                      "it kept changing while it was read; stop the writers before the tool");
    total->rejected += m->dirty.map.count + m->rejected.map.count;
    if (has_writers) {
        copy_note(total, "clients still write database %u; the target will lack their later writes",
                  c->source.database);
        return;
    }
    /* Another client may have flushed or written the target. Keys that are just expiring also change the counts. */
    if (total->rejected == 0 && c->match == NULL &&
        count_source_keys(c) != server_count_keys(&c->target)) {
        copy_note(total,
                  "the two sides of database %u count different numbers of keys, so the tool "
                  "compares them",
                  c->source.database);
        total->needs_comparison = true;
    }
}

static void run_mirrors(struct mirrors *set)
{
    struct copy *total = set->total;
    struct evidence before = evidence_before(total);

    functions_from_server(total, total->replace ? FUNCTIONS_REPLACE : FUNCTIONS_ADD);
    bool may_replace_libraries = total->replace || total->rejected == 0;

    FOR_MIRRORS (m, set)
        begin_scan(m);
    follow(set);
    total->libraries = total->rejected = 0;
    FOR_MIRRORS (m, set)
        finish(set, m);
    add_up(set);
    if (!is_running(set))
        return;
    functions_from_server(total, may_replace_libraries ? FUNCTIONS_REPLACE : FUNCTIONS_ADD);
    evidence_after(total, &before);
}

bool mirror_run(struct copy *c)
{
    struct mirrors set = {.total = c, .all = calloc(LIMIT_DATABASES, sizeof *set.all)};

    if (set.all == NULL) {
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
        return false;
    }
    c->drains = c->source.pipe.reconnects = c->source.lookup.reconnects = true;
    bool is_open = open_mirrors(&set);

    if (is_open)
        run_mirrors(&set);
    for (size_t i = 0; i < set.count; i++)
        close_mirror(&set.all[i]);
    free(set.all);
    copy_interrupted = c->drains = false;
    return is_open;
}
