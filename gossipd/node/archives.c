/* Gossips and saves the list of backup archives. See archives.h. */
#include "gossipd/node/archives.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/rand.h"
#include "base/varint.h"
#include "gossipd/node/gossipd.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#define ARCHIVES_FILE "archives"
#define HEADER_BYTES  16
#define FILE_BYTES    (HEADER_BYTES + ARCHIVE_LIST_ENTRIES * LIMIT_DATAGRAM)
#define TIMES_BYTES   (LIMIT_DATABASES * sizeof(uint64_t))

static struct gossip message_of(const struct archive_list_entry *e, uint8_t times[TIMES_BYTES])
{
    for (size_t i = 0; i < e->databases; i++)
        store_le64(times + i * sizeof(uint64_t), e->times_ms[i]);
    return (struct gossip){.kind = GOSSIP_ARCHIVE,
                           .u.ARCHIVE = {slice_str(e->name), e->version, e->point_ms,
                                         e->interval_ms, e->state, e->missing_ms,
                                         slice_of(times, e->databases * sizeof(uint64_t))}};
}

static int merge(struct archives *a, const struct gossip_ARCHIVE *m)
{
    struct archive_list_entry entry = {.version = m->version,
                                       .point_ms = m->point_ms,
                                       .interval_ms = m->interval_ms,
                                       .missing_ms = m->missing_ms,
                                       .state = m->state};

    if (!archive_list_set_name(&entry, m->name) || m->version > INT64_MAX ||
        m->times.len > TIMES_BYTES)
        return -ERR_FORMAT;
    for (struct slice rest = m->times, time; slice_take(&rest, sizeof(uint64_t), &time);)
        entry.times_ms[entry.databases++] = load_le64(time.data);
    a->is_unsaved |= archive_list_merge(&a->list, &entry);
    return 0;
}

/* The file. */

static int load(struct archives *a, const char *path)
{
    uint8_t bytes[FILE_BYTES];
    struct gossip m;
    size_t len = 0;
    int rc = file_load(path, bytes, sizeof bytes, &len);

    if (rc != 0)
        return rc;
    if (len < HEADER_BYTES ||
        !state_file_verify_framed(path, bytes, len, STATE_FILE_ARCHIVES_MAGIC))
        return -ERR_CORRUPT;
    for (struct slice rest = slice_of(bytes + HEADER_BYTES, len - HEADER_BYTES); rest.len > 0;)
        if (msg_codec_next_gossip(&rest, &m) != 0 || m.kind != GOSSIP_ARCHIVE ||
            merge(a, &m.u.ARCHIVE) != 0)
            return -ERR_CORRUPT;
    return 0;
}

static int encode(const struct archive_list *list, struct buf *out)
{
    static const char header[HEADER_BYTES] = STATE_FILE_ARCHIVES_MAGIC;

    buf_clear(out);
    int rc = buf_append(out, header, sizeof header);

    for (uint32_t i = 0; rc == 0 && i < list->count; i++) {
        uint8_t times[TIMES_BYTES];
        const struct gossip m = message_of(&list->entries[i], times);

        rc = msg_codec_encode_gossip(&m, out);
    }
    if (rc == 0)
        store_le64(buf_head(out) + STATE_FILE_MAGIC_BYTES,
                   hash64(buf_head(out) + HEADER_BYTES, buf_len(out) - HEADER_BYTES));
    return rc;
}

/* On the background thread. */
static int save(void *arg)
{
    const struct gossipd *g = arg;

    return file_replace(g->conf.node.data_dir, ARCHIVES_FILE, buf_slice(&g->archives.saving));
}

static void on_saved(void *arg, int rc)
{
    struct gossipd *g = arg;

    if (rc != 0 && g->archives.save_error == 0)
        log_error("cannot save %s/" ARCHIVES_FILE ": %s", g->conf.node.data_dir, err_text(rc));
    g->archives.save_error = rc;
    g->archives.is_unsaved |= rc != 0;
}

static void save_if_due(struct gossipd *g)
{
    struct archives *a = &g->archives;

    if (a->is_unsaved && !a->disk.busy && encode(&a->list, &a->saving) == 0)
        a->is_unsaved = aside_run(&a->disk, save, on_saved, g) != 0;
}

void archives_open(struct gossipd *g)
{
    char path[FILE_PATH];

    if (aside_open(&g->archives.disk, g->loop) != 0)
        child_give_up(&g->child, 1, "start: out of file descriptors or memory");
    file_path(path, "%s/" ARCHIVES_FILE, g->conf.node.data_dir);
    int rc = load(&g->archives, path);

    g->archives.is_unsaved = rc != 0 && rc != -ERR_NOTFOUND;
    if (g->archives.is_unsaved)
        log_error(
            "cannot read %s: %s. The other members, or the next recovery point, will restore it",
            path, err_text(rc));
}

void archives_close(struct gossipd *g)
{
    struct archives *a = &g->archives;

    aside_close(&a->disk);
    if (a->is_unsaved && encode(&a->list, &a->saving) == 0)
        on_saved(g, save(g));
    buf_free(&a->saving);
}

/* Gossip. */

static void send_entry(struct gossipd *g, const struct member *to,
                       const struct archive_list_entry *entry)
{
    const struct member_host *host = &g->members.host;
    uint8_t times[TIMES_BYTES];
    const struct gossip m = message_of(entry, times);

    if (to->state < MEMBER_FAULTY)
        host->send(host->arg, to->address, to->gossip_port, &m, 1, 1);
}

void archives_tick(struct gossipd *g)
{
    const struct archive_list *list = &g->archives.list;

    save_if_due(g);
    if (list->count == 0 || g->members.count < 2)
        return;
    const struct member *to = &g->members.row[1 + rand_id() % (g->members.count - 1u)].m;

    for (uint32_t i = 0; i < list->count; i++)
        send_entry(g, to, &list->entries[i]);
}

void archives_update(struct gossipd *g, struct archive_list_entry entry)
{
    struct archives *a = &g->archives;

    entry.version = archive_list_next_version(&a->list, clock_wall_ms());
    a->is_unsaved |= archive_list_merge(&a->list, &entry);
    save_if_due(g);
    for (uint16_t i = 1; i < g->members.count; i++)
        send_entry(g, &g->members.row[i].m, &entry);
}

/* A node outside the ring may have the list of an earlier cluster. */
int archives_receive(struct gossipd *g, const struct node_id *sender,
                     const struct gossip_ARCHIVE *m)
{
    return ring_find_anywhere(&g->view, sender) != RING_NO_OWNER ? merge(&g->archives, m) : 0;
}
