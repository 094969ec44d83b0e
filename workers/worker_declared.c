/* Stores the settings of the [database N] sections in the databases, and tells gossipd where they differ. Runs in worker 0.
 *
 * Commands win over files. The node remembers what it has last declared, in DATA_DIR/declared. It applies a changed line only if
 * the database still has the remembered value, or the default if there is none. So a restart undoes no command, and nodes whose
 * files differ do not take turns.
 *
 * A node without that memory is new or has just been upgraded. Its file may be older than the data, and eviction destroys data.
 * So it sets only empty databases, unless it has created the cluster in this run. The same holds once after an upgrade from a release
 * in which the file's lines meant less. */
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/shell.h"
#include "ipc/aside.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"
#include "workers/linearizable/database/database.h"
#include "workers/linearizable/database/database_info.h"
#include "workers/worker.h"

#include <inttypes.h>
#include <stdlib.h>

/* magic(8) checksum(8), a line with the founding ID of the databases and MEMORY_MARK, and lines of "database name value".
 * A release that applied --maxmemory only to database 0 ignores the mark, and writes none. */
#define MEMORY_FILE  "declared"
#define MEMORY_MARK  " all"
#define MEMORY_BYTES (LIMIT_DATABASES * DATA_CONFIG_KEYS * 64 + 32)
#define HEADER_BYTES (STATE_FILE_MAGIC_BYTES + 8)
#define REPORT_BYTES 700
#define POLL_US      1000000u

enum stage { STAGE_IDLE, STAGE_READING, STAGE_READ, STAGE_WRITING };

struct declared {
    enum stage stage;
    bool tried, failed; /* once; the last write */
    bool guarded;       /* the node has no reliable memory of this database */
    uint64_t due_us;
    struct data_config remembered;
    struct data_config handled; /* what will be remembered once the write has succeeded */
    struct database_info info;
};

static struct {
    struct worker *worker; /* NULL in the other workers */
    uint64_t founding;
    struct declared databases[LIMIT_DATABASES];
    struct loop_timer timer;
    struct aside saver;
    char data_dir[CONF_PATH]; /* a copy, because a reload rewrites the configuration */
    char saved[MEMORY_BYTES]; /* the file's lines, or what the saver writes */
    struct log_limit log;
} state;

static bool same(const struct data_config *a, const struct data_config *b, enum data_config_key key)
{
    char one[DATA_CONFIG_TEXT], other[DATA_CONFIG_TEXT];

    return strcmp(data_config_format(a, key, one), data_config_format(b, key, other)) == 0;
}

static void tick(void *arg);

static void tick_in(uint64_t pause_us)
{
    struct loop *loop = state.worker->loop;

    loop_arm(loop, &state.timer, loop_now_us(loop) + pause_us, tick, state.worker);
}

/* The memory. */

static void load_memory(void)
{
    uint8_t file[HEADER_BYTES + MEMORY_BYTES] = {0};
    char path[FILE_PATH], *rest = (char *)file + HEADER_BYTES, *mark;
    size_t len;

    file_path(path, "%s/" MEMORY_FILE, state.data_dir);
    if (file_load(path, file, sizeof file - 1, &len) != 0 || len < HEADER_BYTES ||
        !state_file_verify_framed(path, file, len, STATE_FILE_DECLARED_MAGIC))
        return;
    memcpy(state.saved, rest, sizeof state.saved);
    state.founding = strtoull(strsep(&rest, "\n"), &mark, 10);
    for (uint32_t i = 1; i < LIMIT_DATABASES; i++)
        state.databases[i].guarded = strcmp(mark, MEMORY_MARK) != 0;
    for (char *line; (line = strsep(&rest, "\n")) != NULL && *line != 0;) {
        unsigned long database = strtoul(strsep(&line, " "), NULL, 10);
        enum data_config_key key = data_config_find(slice_str(strsep(&line, " ") ?: ""));

        if (database < LIMIT_DATABASES && key < DATA_CONFIG_KEYS && line != NULL)
            data_config_parse(&state.databases[database].remembered, key, slice_str(line));
    }
}

static int write_memory(void *arg)
{
    uint8_t file[HEADER_BYTES + MEMORY_BYTES] = STATE_FILE_DECLARED_MAGIC;
    size_t len = strlen(state.saved);

    (void)arg;
    store_le64(file + STATE_FILE_MAGIC_BYTES, hash64(state.saved, len));
    memcpy(file + HEADER_BYTES, state.saved, len + 1);
    return file_replace(state.data_dir, MEMORY_FILE, slice_of(file, HEADER_BYTES + len));
}

static void on_saved(void *arg, int rc)
{
    (void)arg;
    tick_in(rc == 0 ? 0 : POLL_US);
    if (rc == 0)
        return;
    log_limited(&state.log, LOG_WARN, "cannot write %s/" MEMORY_FILE ": %s", state.data_dir,
                err_text(rc));
    state.saved[0] = 0;
}

/* The last release would not keep the file up to date after a rollback. */
static void save_memory(const struct worker *w)
{
    char text[MEMORY_BYTES], value[DATA_CONFIG_TEXT];
    int len = snprintf(text, sizeof text, "%" PRIu64 MEMORY_MARK "\n", state.founding);

    if (state.saver.busy || w->engine.protocol < PROTOCOL_DECLARED)
        return;
    for (uint32_t i = 0; i < LIMIT_DATABASES; i++) {
        const struct declared *d = &state.databases[i];

        if (d->guarded)
            return;
        for (enum data_config_key key = 0; key < DATA_CONFIG_KEYS; key++)
            if (!same(&d->remembered, &(struct data_config){0}, key))
                len +=
                    snprintf(text + len, sizeof text - (size_t)len, "%u %s %s\n", i,
                             data_config_name(key), data_config_format(&d->remembered, key, value));
    }
    if (strcmp(text, state.saved) == 0)
        return;
    memcpy(state.saved, text, (size_t)len + 1);
    if (aside_run(&state.saver, write_memory, on_saved, NULL) != 0)
        on_saved(NULL, -ERR_NOMEM);
}

/* One database: read its settings, write those that are due, and report the others. */

static void rest(struct declared *d, uint64_t pause_us)
{
    d->stage = STAGE_IDLE;
    d->due_us = loop_now_us(state.worker->loop) + pause_us;
}

static void on_answer(struct pending *p, uint32_t database, const struct coord_reply *answer,
                      struct resp_out *out)
{
    struct declared *d = &state.databases[database];
    struct slice reply = answer->object;

    (void)p;
    (void)out;
    if (d->stage == STAGE_WRITING)
        d->failed = answer->status != 0 || !slice_equal(reply, slice_str("+OK\r\n"));
    if (answer->status == 0 && d->stage == STAGE_READING && database_info_parse(reply, &d->info)) {
        d->stage = STAGE_READ;
    } else if (d->stage == STAGE_WRITING && !d->failed) {
        log_notice("database %u now has the declared settings", database);
        d->remembered = d->handled;
        d->guarded = false;
        rest(d, 0);
    } else {
        if (answer->status == 0 && reply.len > 3)
            log_limited(&state.log, LOG_WARN, "database %u refuses the declared settings: %.*s",
                        database, (int)reply.len - 3, (const char *)reply.data + 1);
        d->tried = true;
        rest(d, POLL_US);
    }
    tick_in(0);
}

static void report(struct worker *w, uint32_t database, const struct data_config *stored)
{
    const struct conf_database *section = &w->conf.database[database];
    char found[REPORT_BYTES / 2] = "", pairs[REPORT_BYTES / 3] = "", text[REPORT_BYTES] = "";
    char one[DATA_CONFIG_TEXT], other[DATA_CONFIG_TEXT];

    for (enum data_config_key key = 0; key < DATA_CONFIG_KEYS; key++) {
        if (!(section->keys >> key & 1) || same(&section->config, stored, key))
            continue;
        snprintf(found + strlen(found), sizeof found - strlen(found), "%s%s %s", *found ? ", " : "",
                 data_config_name(key), SHELL_QUOTED(data_config_format(stored, key, one)));
        snprintf(pairs + strlen(pairs), sizeof pairs - strlen(pairs), " %s %s",
                 data_config_name(key),
                 SHELL_QUOTED(data_config_format(&section->config, key, other)));
    }
    if (*found != 0)
        snprintf(text, sizeof text,
                 "database %u has %s, but this node's configuration differs: correct that, or run "
                 "clockwise database set %u%s",
                 database, found, database, pairs);
    link_set_tell_gossipd(w->links, &(struct control){.kind = CONTROL_DECLARED,
                                                      .u.DECLARED = {database, slice_str(text)}});
}

static void apply(struct worker *w, uint32_t database, struct declared *d)
{
    const struct conf_database *section = &w->conf.database[database];
    struct slice argv[2 + 2 * DATA_CONFIG_KEYS] = {slice_str("cw.database"), slice_str("set")};
    char values[DATA_CONFIG_KEYS][DATA_CONFIG_TEXT];
    uint32_t argc = 2;

    d->handled = d->remembered;
    for (enum data_config_key key = 0; key < DATA_CONFIG_KEYS; key++) {
        if (!(section->keys >> key & 1) || same(&section->config, &d->remembered, key))
            continue;
        struct slice value = slice_str(data_config_format(&section->config, key, values[key]));

        data_config_parse(&d->handled, key, value);
        if (same(&d->info.config, &d->remembered, key) && !(d->guarded && d->info.keys > 0)) {
            argv[argc++] = slice_str(data_config_name(key));
            argv[argc++] = value;
        }
    }
    /* A write that is refused again and again must show in health too. */
    if (argc == 2 || d->failed)
        report(w, database, &d->info.config);
    rest(d, POLL_US);
    if (argc == 2) {
        d->remembered = d->handled;
        d->guarded = false;
        d->tried = true;
    } else if (database_send_own(w->clients, database, true, GROUP_WRITE | GROUP_FREES, on_answer,
                                 argc, argv) == 0) {
        d->stage = STAGE_WRITING;
    }
}

/* Each shard has the settings. Only a count of the keys needs all shards. */
static void step(struct worker *w, uint32_t database, struct declared *d)
{
    const struct slice argv[] = {slice_str("cw.database"), slice_str("info")};

    if (d->stage == STAGE_READ) {
        apply(w, database, d);
    } else if (w->conf.database[database].keys == 0) {
        d->guarded = false;
        d->tried = true;
    } else if (d->stage == STAGE_IDLE && loop_now_us(w->loop) >= d->due_us &&
               database_send_own(w->clients, database, d->guarded, 0, on_answer, 2, argv) == 0) {
        d->stage = STAGE_READING;
    }
}

static bool has_sections(const struct conf *c)
{
    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        if (c->database[i].keys != 0)
            return true;
    return false;
}

static void tick(void *arg)
{
    struct worker *w = arg;
    const struct ring_view *v = &w->view;
    /* Each data centre has a first ring of its own. */
    bool has_created = w->node_is_new && v->epoch == 1 && v->remote_datacenters == 0, tried = true;

    if (w->draining || !engine_has_ring(&w->engine) || v->groups.founding == 0)
        return;
    if (has_sections(&w->conf))
        tick_in(POLL_US);
    for (uint32_t i = 0; i < LIMIT_DATABASES; i++) {
        struct declared *d = &state.databases[i];

        if (state.founding != v->groups.founding)
            *d = (struct declared){.guarded = !has_created};
        step(w, i, d);
        tried &= d->tried;
    }
    state.founding = v->groups.founding;
    save_memory(w);
    if (tried)
        atomic_store(&w->board->declared, 1);
}

int worker_declared_open(struct worker *w)
{
    if (w->index != 0)
        return 0;
    state.worker = w;
    memcpy(state.data_dir, w->conf.node.data_dir, sizeof state.data_dir);
    load_memory();
    tick_in(0);
    return aside_open(&state.saver, w->loop);
}

void worker_declared_wake(void)
{
    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        state.databases[i].due_us = 0;
    if (state.worker != NULL)
        tick_in(0);
}

void worker_declared_close(void)
{
    aside_close(&state.saver);
}

bool worker_declared_is_pending(const struct worker *w)
{
    return w->view.groups.founding != 0 && has_sections(&w->conf) &&
           !atomic_load(&w->board->declared);
}
