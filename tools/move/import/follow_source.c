/* The primaries that are followed: their addresses, their slots and their offsets. */
#include "tools/move/import/follow.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "core/ring/position.h"
#include "tools/move/copy/slots.h"
#include "tools/move/format/psync.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#define TIMEOUT_MS        5000
#define PROBE_EVERY_US    250000
#define SENTINEL_EVERY_US 1000000

static struct resp_client_conf conf_of(const struct follow *f, const struct follow_source *s)
{
    struct resp_client_conf conf = f->copy->source.conf;

    conf.host = s->address.host;
    conf.port = s->address.port;
    conf.timeout_ms = TIMEOUT_MS;
    return conf;
}

bool follow_source_owns(const struct follow *f, const struct follow_source *s, struct slice key)
{
    return !f->is_cluster || f->owners[position_slot_of_key(key)] == s->index;
}

static bool open_control(const struct follow *f, struct follow_source *s)
{
    struct resp_client_conf conf = conf_of(f, s);

    return s->control.error == 0 || pipeline_reopen(&s->control, &conf) == 0;
}

static bool list_keys(struct follow *f, struct follow_source *s, size_t count,
                      const struct slice *words, const struct reply **keys)
{
    if (!open_control(f, s))
        return false;
    pipeline_begin(&s->control, count + 2);
    pipeline_text(&s->control, "COMMAND");
    pipeline_text(&s->control, "GETKEYS");
    for (size_t i = 0; i < count; i++)
        pipeline_word(&s->control, words[i]);
    return pipeline_read(&s->control, keys) == 0;
}

bool follow_source_may_match(struct follow *f, struct follow_source *s, size_t count,
                             const struct slice *words)
{
    uint64_t failing_since_us = 0;
    const struct reply *keys;

    while (!list_keys(f, s, count, words, &keys)) {
        copy_fail(f->copy, COPY_RETRY, "lost the source, %s: %s", s->control.address,
                  s->control.client.why);
        if (!copy_back_off(f->copy, &failing_since_us))
            return true;
        follow_source_check_primaries(f);
    }
    for (uint32_t i = 1; i < keys->span; i++) {
        if (copy_matches(f->copy, keys[i].text))
            return true;
    }
    if (server_refuses(keys))
        copy_note(
            f->copy,
            "to skip an unknown command on other keys, the source's user needs +command|getkeys");
    return keys->type != REPLY_ARRAY;
}

/* Slots. */

/* Numbers the primaries in the order of their first slots, which a failover does not change. */
static int read_slots(struct server *node, struct buf *primaries, uint16_t *owners)
{
    uint16_t numbers[LIMIT_SLOTS] = {0}, count = 0; /* from 1 */
    struct buf listed = {.limit = LIMIT_SLOTS * sizeof(struct layout_address)};
    int rc = layout_read_slots(node, &listed, owners);

    for (size_t slot = 0; rc == 0 && slot < LIMIT_SLOTS; slot++) {
        const struct layout_address *address =
            (struct layout_address *)buf_head(&listed) + owners[slot];

        if (numbers[owners[slot]] == 0) {
            numbers[owners[slot]] = ++count;
            rc = buf_append(primaries, address, sizeof *address);
        }
        owners[slot] = numbers[owners[slot]] - 1;
    }
    buf_free(&listed);
    return rc;
}

static void follow_failovers(struct follow *f, const struct layout_address *primaries)
{
    for (struct follow_source *s = f->sources; s < f->sources + f->source_count; s++) {
        if (memcmp(&s->address, &primaries[s->index], sizeof s->address) == 0)
            continue;
        s->address = primaries[s->index];
        copy_note(f->copy, "%s:%s has replaced the primary %s", s->address.host, s->address.port,
                  s->control.address);
        struct resp_client_conf conf = conf_of(f, s);

        pipeline_close(&s->control);
        pipeline_init(&s->control, &conf);
        receiver_redirect(s->receiver, &s->address);
        s->probe = (struct follow_probe){0};
        s->upstream = (struct upstream){0};
        s->lost_us = 0;
        s->drained = false;
    }
}

static bool ask_sentinels(struct follow *f, bool asks_all)
{
    bool answered = sentinel_refresh(f->options->sentinel, asks_all);

    f->sentinel_us = clock_mono_us();
    follow_failovers(f, &f->options->sentinel->primary);
    return answered;
}

bool follow_source_check_primaries(struct follow *f)
{
    bool checked = !f->is_cluster;

    if (f->options->sentinel != NULL)
        return ask_sentinels(f, f->sources[0].status.state != RECEIVER_CONNECTING);
    for (size_t i = 0; i < f->source_count && !checked; i++) {
        struct server node = {.conf = conf_of(f, &f->sources[i]), .match = f->copy->match};
        uint16_t owners[LIMIT_SLOTS];
        struct buf primaries = {0};

        if (f->sources[i].status.state == RECEIVER_CONNECTING)
            continue;
        checked = server_open(&node) == 0 && read_slots(&node, &primaries, owners) == 0;
        server_close(&node);
        if (checked && memcmp(owners, f->owners, sizeof owners) != 0)
            copy_fail(f->copy, COPY_STOP,
                      "slots of the Redis Cluster changed their owner during the copy");
        else if (checked)
            follow_failovers(f, (struct layout_address *)buf_head(&primaries));
        buf_free(&primaries);
    }
    return checked;
}

void follow_source_require_stable(struct follow *f)
{
    struct buf primaries = {0};

    for (size_t i = 0; i < f->source_count; i++)
        copy_append(f->copy, &primaries, &f->sources[i].address, sizeof(struct layout_address));
    if (f->is_cluster && f->copy->stop[0] == 0)
        slots_require_stable(f->copy, &primaries, f->owners);
    buf_free(&primaries);
}

/* Offsets. */

static void note_link(struct follow *f, struct follow_source *s, struct slice info)
{
    bool is_orphan = slice_is_word(psync_info_field(info, "\nmaster_link_status:"), "down");

    if (is_orphan && !s->is_orphan)
        copy_note(f->copy,
                  "%s is a replica that has lost its primary; its data may be old or incomplete",
                  s->control.address);
    s->is_orphan = is_orphan;
}

/* A replica passes on only the stream of its primary. */
static void note_writable(struct follow *f, const struct follow_source *s, struct slice info)
{
    if (f->copy->needs_comparison ||
        !slice_is_word(psync_info_field(info, "\nslave_read_only:"), "0"))
        return;
    f->copy->needs_comparison = true;
    copy_note(f->copy,
              "%s is a writable replica, and does not send the writes of its own clients; the tool "
              "will compare all keys at the end, which needs +@read; to avoid that, follow the "
              "primary, or set replica-read-only yes first",
              s->control.address);
}

/* INFO has this field only if min-replicas-to-write is in force. */
static void warn_of_min_replicas(struct follow *f, struct follow_source *s, struct slice info)
{
    if (s->counts_replicas || psync_info_field(info, "\nmin_slaves_good_slaves:").len == 0)
        return;
    s->counts_replicas = true;
    copy_note(f->copy,
              "%s has min-replicas-to-write set, and counts the tool as a replica; raise it by 1 "
              "while the tool follows, or follow a replica",
              s->control.address);
}

/* Redis refuses FAILOVER without a replica. With only the tool it accepts it, and then holds all writes for good. */
static void abort_futile_failover(struct follow *f, struct follow_source *s)
{
    const struct reply *reply;
    bool aborted = pipeline_call(&s->control, &reply, "FAILOVER", "ABORT", NULL) == 0 &&
                   reply->type != REPLY_ERROR;

    if (aborted || !s->holds_writes)
        copy_note(f->copy, "%s has begun a FAILOVER, but its only replica is the tool; %s",
                  s->control.address,
                  aborted ? "the tool has aborted it"
                          : "it holds all writes until you run FAILOVER ABORT there");
    s->holds_writes = !aborted;
}

static bool awaits_only_tool(const struct follow *f, const struct follow_source *s,
                             struct slice info)
{
    return !f->options->acknowledges && s->status.state != RECEIVER_CONNECTING &&
           slice_is_word(psync_info_field(info, "\nmaster_failover_state:"), "waiting-for-sync") &&
           slice_is_word(psync_info_field(info, "\nconnected_slaves:"), "1");
}

static bool take_probe(struct follow *f, struct follow_source *s)
{
    struct follow_probe probe = {.taken_us = clock_mono_us(), .is_last = copy_interrupted};
    struct resp_client_conf conf = conf_of(f, s);
    const struct reply *reply;
    int64_t offset;

    if (!open_control(f, s) || pipeline_call(&s->control, &reply, "INFO", "replication", NULL) != 0)
        return false;
    warn_of_min_replicas(f, s, reply->text);
    struct slice id = psync_info_field(reply->text, "\nmaster_replid:");
    bool valid =
        id.len == POSITION_ID_BYTES &&
        number_parse_int64(psync_info_field(reply->text, "\nmaster_repl_offset:"), &offset);

    if (!valid && (reply->type != REPLY_ERROR || server_refuses(reply)))
        copy_fail(f->copy, COPY_STOP,
                  "%s (source) does not show its replication offset, which needs "
                  "+info; " COPY_WITHOUT_FOLLOW,
                  s->control.address);
    if (!valid ||
        (f->is_cluster && !slice_is_word(psync_info_field(reply->text, "\nrole:"), "master")))
        return false;
    memcpy(s->id, id.data, id.len);
    memcpy(s->previous_id, psync_parse_history(reply->text).previous_id, sizeof s->previous_id);
    note_link(f, s, reply->text);
    note_writable(f, s, reply->text);
    if (probe.is_last && !upstream_is_current(&s->upstream, &conf, reply->text)) {
        if (s->lost_us == 0)
            copy_note(f->copy, "%s; waiting for it before the end", s->upstream.why);
        return false;
    }
    s->upstream.why[0] = 0;
    memcpy(probe.id, id.data, id.len);
    probe.offset = (uint64_t)offset;
    s->probe = probe;
    if (awaits_only_tool(f, s, reply->text))
        abort_futile_failover(f, s);
    return true;
}

/* A probe of another history is never reached. After a promotion or a new snapshot, the next one is. */
static bool has_probe(const struct follow_source *s)
{
    return s->probe.id[0] != 0 && strcmp(s->probe.id, s->applied.id) == 0 &&
           s->probe.is_last == (copy_interrupted != 0);
}

void follow_source_refuse_snapshot(struct follow *f, const struct follow_source *s)
{
    copy_fail(f->copy, COPY_STOP,
              "%s has restarted or failed over, and may have lost writes; the target keeps its "
              "keys, which may be newer: compare both sides with --verify before you empty either; "
              "--resync would replace them",
              s->control.address);
}

static void start_receiver(struct follow *f, struct follow_source *s, bool knows_branch)
{
    struct receiver_options options = {.conf = conf_of(f, s),
                                       .directory = f->options->spool_directory,
                                       .wake_fd = f->wake_fd,
                                       .from = s->applied,
                                       .acknowledges = f->options->acknowledges,
                                       .resyncs = f->options->resyncs,
                                       .knows_branch = knows_branch};

    receiver_stop(s->receiver);
    if (s->status.spool.fd >= 0)
        close(s->status.spool.fd);
    f->resumes |= s->generation != 0;
    s->status = (struct receiver_status){.spool.fd = -1};
    s->generation = 0;
    buf_clear(&s->input);
    for (size_t i = 0; i < f->target_count; i++)
        options.furthest_offset =
            max_u64(options.furthest_offset, f->targets[i].stored[s->index].offset);
    if ((s->receiver = receiver_start(&options)) == NULL)
        copy_fail(f->copy, COPY_STOP, "cannot start a thread for %s", s->control.address);
}

/* An old primary goes on sending pings and the messages of Sentinels. If the promoted replica lacks no more than that, the
 * target also matches the point where the two have parted. Returns whether it does. */
static bool go_back_to_branch(struct follow *f, struct follow_source *s, uint64_t branch)
{
    uint64_t written = s->applied.written;

    for (size_t i = 0; i < f->target_count; i++)
        written = max_u64(written, f->targets[i].stored[s->index].written);
    if (written > branch)
        return false;
    for (size_t i = 0; i < f->target_count; i++) {
        struct source_position *stored = &f->targets[i].stored[s->index];

        stored->offset = min_u64(stored->offset, branch);
    }
    s->applied.offset = min_u64(s->applied.offset, branch);
    return true;
}

/* The same for an old primary that has since become a replica of the promoted one. */
static bool join_new_history(struct follow *f, struct follow_source *s)
{
    struct resp_client_conf conf = conf_of(f, s);
    struct psync_history history;
    const struct reply *reply;

    /* A server that is demoted closes its connections. */
    if (pipeline_reopen(&s->control, &conf) != 0 ||
        pipeline_call(&s->control, &reply, "INFO", "replication", NULL) != 0 ||
        !upstream_read_history(&conf, reply->text, &history) || history.branch_offset <= 0 ||
        strcmp(history.previous_id, s->applied.id) != 0 ||
        !go_back_to_branch(f, s, (uint64_t)history.branch_offset - 1))
        return false;
    struct slice id = psync_info_field(reply->text, "\nmaster_replid:");

    memcpy(s->applied.id, id.data, min_u64(id.len, POSITION_ID_BYTES));
    return true;
}

/* The receiver has stopped, and its spool is applied. The server may be an old primary that has been replaced. */
static void resolve_divergence(struct follow *f, struct follow_source *s)
{
    const struct layout_address before = s->address;

    follow_source_check_primaries(f);
    if (f->copy->stop[0] != 0)
        return;
    bool has_moved = memcmp(&before, &s->address, sizeof before) != 0;

    if (!has_moved && s->status.state == RECEIVER_BRANCHED) {
        go_back_to_branch(f, s, s->status.branch);
        start_receiver(f, s, true);
    } else if (has_moved || join_new_history(f, s)) {
        start_receiver(f, s, false);
    } else {
        follow_source_refuse_snapshot(f, s);
    }
}

static void give_up(struct follow *f, const struct follow_source *s)
{
    f->lost_source = true;
    if (s->upstream.why[0] != 0) {
        copy_fail(f->copy, COPY_STOP,
                  "%s; the target has all that has arrived, but that may not be all",
                  s->upstream.why);
        return;
    }
    f->copy->disconnected = true;
    copy_fail(f->copy, COPY_STOP,
              "lost the source, %s; the target has all that has arrived, but that may not be all",
              s->control.address);
}

void follow_source_note_commit(struct follow *f, struct follow_source *s)
{
    bool is_lost = s->status.state == RECEIVER_CONNECTING;
    bool is_spool_applied = s->applied.offset + buf_len(&s->input) >= s->status.spool.end;

    if (s->generation != 0)
        receiver_acknowledge(s->receiver, &s->status.spool, s->applied.offset);
    if (s->drained)
        return;
    if (s->status.state == RECEIVER_DIVERGED || s->status.state == RECEIVER_BRANCHED) {
        /* The spool may have the last copy of the latest writes. */
        if (is_spool_applied)
            resolve_divergence(f, s);
        return;
    }
    /* A primary that Sentinel has replaced may go on streaming. */
    if (f->options->sentinel != NULL && clock_mono_us() - f->sentinel_us > SENTINEL_EVERY_US)
        ask_sentinels(f, false);
    if (clock_mono_us() >= s->next_probe_us || (copy_interrupted && !s->probe.is_last)) {
        is_lost = is_lost || (!has_probe(s) && !take_probe(f, s));
        if (is_lost)
            follow_source_check_primaries(f);
        if (!is_lost || !copy_interrupted || s->lost_us == 0)
            s->lost_us = is_lost && copy_interrupted ? clock_mono_us() : 0;
        s->next_probe_us = clock_mono_us() + PROBE_EVERY_US;
    }
    uint64_t now_us = clock_mono_us();

    if (has_probe(s) && s->generation != 0 && s->applied.offset >= s->probe.offset) {
        s->lag_us = now_us - s->probe.taken_us;
        s->has_reached_probe = true;
        s->drained = s->probe.is_last;
        s->probe.id[0] = 0;
    } else if (s->lost_us != 0 && now_us - s->lost_us > COPY_RETRY_US && is_spool_applied) {
        give_up(f, s);
    } else if (has_probe(s)) {
        s->lag_us = max_u64(s->lag_us, now_us - s->probe.taken_us);
    }
}

void follow_source_poll(struct follow *f, struct follow_source *s)
{
    enum receiver_state before = s->status.state;
    bool had_failed = s->status.why[0] != 0;
    const char *address = s->control.address;

    receiver_poll(s->receiver, &s->status);
    if (s->status.state == RECEIVER_FAILED)
        copy_fail(f->copy, COPY_STOP, "cannot follow %s: %s; " COPY_WITHOUT_FOLLOW, address,
                  s->status.why);
    else if (s->status.state == RECEIVER_CONNECTING && s->status.why[0] != 0 &&
             (before != RECEIVER_CONNECTING || !had_failed))
        copy_note(f->copy, "lost the source, %s: %s; connecting again", address, s->status.why);
    else if (s->status.state == RECEIVER_STREAMING && before == RECEIVER_CONNECTING &&
             (s->status.spool.generation == s->generation || !s->status.spool.has_snapshot))
        copy_note(f->copy, "%s continues from offset %" PRIu64, address, s->applied.offset);
}

/* The start and the end. */

static uint64_t hash_options(const struct follow *f, uint64_t seed)
{
    const char *match = f->copy->match != NULL ? f->copy->match : "*";

    return hash64_seed(f->owners, sizeof f->owners, hash64_seed(match, strlen(match), seed));
}

bool follow_source_find_all(struct follow *f)
{
    struct copy *c = f->copy;
    struct layout_address only =
        layout_address_of(slice_str(c->source.conf.host), slice_str(c->source.conf.port));
    struct buf primaries = {0};

    f->is_cluster = c->source.cluster == ANSWER_YES;
    if (!f->is_cluster)
        copy_append(c, &primaries, &only, sizeof only);
    else if (read_slots(&c->source, &primaries, f->owners) != 0)
        copy_fail(c, COPY_STOP, "%s (source): %s", c->source.pipe.address,
                  c->source.pipe.client.why);
    size_t count = buf_len(&primaries) / sizeof only;

    if (count > 0 && (f->sources = calloc(count, sizeof *f->sources)) == NULL)
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
    for (; f->sources != NULL && f->source_count < count && c->stop[0] == 0; f->source_count++) {
        struct follow_source *s = &f->sources[f->source_count];

        *s = (struct follow_source){
            .index = (uint16_t)f->source_count,
            .status.spool.fd = -1,
            .address = ((struct layout_address *)buf_head(&primaries))[f->source_count]};
        struct resp_client_conf conf = conf_of(f, s);

        pipeline_init(&s->control, &conf);
        take_probe(f, s);
    }
    buf_free(&primaries);
    f->identity = hash_options(f, hash64(c->source.pipe.address, strlen(c->source.pipe.address)));
    f->selection = hash_options(f, 0);
    follow_source_require_stable(f);
    return c->stop[0] == 0;
}

void follow_source_start(struct follow *f, struct follow_source *s)
{
    start_receiver(f, s, false);
}

void follow_source_close(struct follow_source *s)
{
    receiver_stop(s->receiver);
    if (s->status.spool.fd >= 0)
        close(s->status.spool.fd);
    pipeline_close(&s->control);
    buf_free(&s->input);
}
