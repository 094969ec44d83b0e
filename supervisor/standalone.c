/* Decides how a node starts that ran alone or has left its ring. See standalone.h. */
#include "supervisor/standalone.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/rand.h"
#include "base/shell.h"
#include "core/ring/ring.h"
#include "ipc/msg_codec.h"
#include "ipc/sockaddr.h"
#include "store/fs/catalog_file.h"
#include "store/fs/file.h"
#include "store/fs/founding_file.h"
#include "store/fs/identity.h"
#include "store/fs/protocol_file.h"
#include "store/fs/ring_file.h"
#include "store/group/group_store.h"
#include "store/unused.h"
#include "supervisor/moved.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum past {
    PAST_KEEP,       /* a member of a larger ring, a new node, or unknown */
    PAST_STANDALONE, /* the only member that its ring has ever had */
    PAST_RENAMED     /* in no ring, and saved under another name */
};

static enum past judge_messages(const struct conf *c, struct slice in)
{
    struct node_id self;
    struct gossip m;

    if (msg_codec_next_gossip(&in, &m) != 0 || m.kind != GOSSIP_NEWS ||
        m.u.NEWS.id.len != NODE_ID_BYTES)
        return PAST_KEEP;
    memcpy(self.b, m.u.NEWS.id.data, NODE_ID_BYTES);
    bool renamed = !slice_equal(m.u.NEWS.name, slice_str(c->node.name));
    enum past past = renamed ? PAST_RENAMED : PAST_KEEP;

    while (in.len > 0) {
        if (msg_codec_next_gossip(&in, &m) != 0)
            return PAST_KEEP;
        if (m.kind == GOSSIP_DATACENTERS && past == PAST_STANDALONE)
            return PAST_KEEP; /* a data centre of one node */
        if (m.kind != GOSSIP_RING)
            continue;
        struct slice ids = m.u.RING.members;

        for (size_t at = 0; at + NODE_ID_BYTES <= ids.len; at += NODE_ID_BYTES)
            if (memcmp(ids.data + at, self.b, NODE_ID_BYTES) == 0)
                past = ids.len == NODE_ID_BYTES && !m.u.RING.added ? PAST_STANDALONE : PAST_KEEP;
    }
    return past;
}

static enum past read_past(const struct conf *c)
{
    struct buf content = {0};
    struct slice messages = {0};
    enum past past = PAST_KEEP;

    if (ring_file_load(c->node.data_dir, &content, &messages) == 0)
        past = judge_messages(c, messages);
    buf_free(&content);
    return past;
}

/* Has the saved ring never had another member, and must it be made again for this configuration? */
static bool lone_ring_is_outdated(const struct conf *c)
{
    struct buf content = {0};
    struct slice in = {0};
    struct gossip m;
    char id[FILE_PATH];
    uint32_t nodes = 0;
    bool alone = ring_file_load(c->node.data_dir, &content, &in) == 0 &&
                 judge_messages(c, in) == PAST_STANDALONE;

    /* A reset that was interrupted is completed even if the old configuration is back. */
    file_path(id, "%s/node-id", c->node.data_dir);
    bool outdated = file_find(id) == -ERR_NOTFOUND;

    while (alone && in.len > 0 && msg_codec_next_gossip(&in, &m) == 0) {
        const struct gossip_RING *ring = &m.u.RING;

        nodes += m.kind == GOSSIP_NEWS;
        if (m.kind != GOSSIP_RING)
            continue;
        alone = ring->changed == 0;
        outdated |=
            (ring->db0_linearizable != 0) != (c->cluster.db0_mode == CONF_DB0_LINEARIZABLE) ||
            (ring->founding != 0 && ring->databases != c->cluster.databases);
    }
    buf_free(&content);
    return alone && nodes == 1 && outdated;
}

/* A single seed that cannot be resolved may be this node. */
static bool seeds_name_another_node(const struct conf *c)
{
    const struct conf_endpoint *seed = &c->cluster.seeds.at[0];
    char theirs[CONF_BINDS][LIMIT_ADDR], ours[CONF_BINDS][LIMIT_ADDR];
    const char *why;

    if (c->cluster.seeds.count != 1)
        return c->cluster.seeds.count > 1;
    if (seed->port != c->node.gossip_port)
        return true;
    int their_count = sockaddr_resolve(seed->address, theirs, CONF_BINDS, &why);
    int our_count = sockaddr_resolve(conf_announced(c), ours, CONF_BINDS, &why);

    for (int i = 0; i < their_count; i++)
        for (int k = 0; k < our_count; k++)
            if (strcmp(theirs[i], ours[k]) == 0)
                return false;
    return their_count > 0 && our_count > 0;
}

static bool is_in_saved_ring(struct slice in)
{
    struct gossip self, m;

    if (msg_codec_next_gossip(&in, &self) != 0 || self.kind != GOSSIP_NEWS)
        return false;
    while (in.len > 0 && msg_codec_next_gossip(&in, &m) == 0)
        for (struct slice id;
             m.kind == GOSSIP_RING && slice_take(&m.u.RING.members, NODE_ID_BYTES, &id);)
            if (slice_equal(id, self.u.NEWS.id))
                return true;
    return false;
}

enum standalone_peers standalone_peers(const struct conf *c)
{
    struct buf content = {0};
    struct slice in = {0};
    int rc = ring_file_load(c->node.data_dir, &content, &in);
    bool is_member = rc == 0 ? is_in_saved_ring(in) && judge_messages(c, in) != PAST_STANDALONE
                             : rc != -ERR_NOTFOUND;

    buf_free(&content);
    return is_member                    ? STANDALONE_MEMBER
           : seeds_name_another_node(c) ? STANDALONE_JOINING
                                        : STANDALONE_ALONE;
}

static int move_entry(const char *from_dir, const char *to_dir, const char *name)
{
    char from[FILE_PATH], to[FILE_PATH];

    file_path(from, "%s/%s", from_dir, name);
    file_path(to, "%s/%s", to_dir, name);
    return rename(from, to) == 0 || errno == ENOENT ? 0 : err_from_errno(errno);
}

/* The ID goes first and the ring last: after a crash, the next start finds only the ring and finishes the job. */
static int set_aside(const char *data_dir, const char *folder, bool keeps_catalog, char *target)
{
    static const char *const names[] = {"vnodes",     "journal", "founded",
                                        "in-touch",   "workers", "founding",
                                        "groups",     "shards",  RING_FILE_SPLIT_BRAIN,
                                        PROTOCOL_FILE};

    file_path(target, "%s/%s", data_dir, folder);
    int rc = file_make_dir(target);

    file_path(target, "%s/%s/%" PRIu64, data_dir, folder, clock_wall_ms());
    if (rc == 0)
        rc = file_make_dir(target);
    if (rc == 0)
        rc = move_entry(data_dir, target, "node-id");
    if (rc == 0)
        rc = file_sync_dir(data_dir);
    if (rc == 0 && !keeps_catalog)
        rc = move_entry(data_dir, target, "catalog");
    for (size_t i = 0; rc == 0 && i < sizeof names / sizeof names[0]; i++)
        rc = move_entry(data_dir, target, names[i]);
    if (rc == 0)
        rc = file_sync_dir(data_dir);
    if (rc == 0)
        rc = move_entry(data_dir, target, RING_FILE);
    return rc == 0 ? file_sync_dir(data_dir) : rc;
}

static int drop_id(const char *data_dir)
{
    static const char *const names[] = {"node-id", RING_FILE};
    char path[FILE_PATH];

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        file_path(path, "%s/%s", data_dir, names[i]);
        if (remove(path) != 0 && errno != ENOENT)
            return err_from_errno(errno);
    }
    return file_sync_dir(data_dir);
}

int standalone_reset(const struct conf *c, char *error, size_t error_size)
{
    const char *dir = c->node.data_dir;
    enum past past = c->cluster.seeds.count == 0 ? PAST_KEEP : read_past(c);
    bool joins = past != PAST_KEEP && seeds_name_another_node(c);
    char target[FILE_PATH];

    if (!(joins || lone_ring_is_outdated(c)) || group_store_has_keys(dir) || !unused_data_dir(dir))
        return 0;
    /* New groups would give out the same fencing tokens again. */
    if (!joins && !unused_groups(dir))
        return 0;
    int rc =
        past == PAST_RENAMED ? drop_id(dir) : set_aside(dir, RING_FILE_STANDALONE, !joins, target);

    if (rc != 0)
        snprintf(error, error_size, "cannot reset the empty data directory %s: %s", dir,
                 err_text(rc));
    else if (!joins)
        log_notice("this node runs alone and has never held a key: it creates its databases again, "
                   "with the configured db0_mode and default settings. Its old files are in %s, "
                   "which you can delete",
                   target);
    else if (past == PAST_STANDALONE)
        log_notice("this node ran alone, holds no data and now has seeds: it starts as a new node. "
                   "Its old files are in %s, which you can delete once it has joined",
                   target);
    else
        log_notice(
            "%s was used under another node name and holds no data: this node takes a new ID", dir);
    return rc;
}

/* Rewrite a standalone ring for a new ID, without a version in common. -ERR_NOTFOUND if the node has met another. */
static int encode_new_ring(struct slice in, struct slice id, struct buf *out)
{
    unsigned nodes = 0;
    struct gossip m;
    int rc = ring_file_begin(out);

    while (rc == 0 && in.len > 0 && (rc = msg_codec_next_gossip(&in, &m)) == 0) {
        if (m.kind == GOSSIP_NEWS) {
            m.u.NEWS.id = id;
            rc = ++nodes > 1 ? -ERR_NOTFOUND : msg_codec_encode_gossip(&m, out);
        } else if (m.kind == GOSSIP_RING) {
            m.u.RING.members = m.u.RING.proposer = m.u.RING.changed_by = id;
            m.u.RING.history.len = m.u.RING.changes.len = 0;
            rc = m.u.RING.founding == 0 ? -ERR_NOTFOUND : msg_codec_encode_gossip(&m, out);
        }
    }
    if (rc == 0)
        ring_file_seal(out);
    return rc;
}

/* The founding record goes first: from then on, gossipd refuses every ring that stems from the original. The identity
 * goes last, so the start after a crash repeats all steps. */
static int save_new_node(const char *dir, const struct node_id *id, struct slice ring)
{
    struct founding_saved saved;
    char hex[2 * NODE_ID_BYTES + 1];

    if (founding_file_load(dir, &saved) != 0 || saved.alone.epoch == 0)
        return -ERR_NOTFOUND;
    saved.alone.proposer = *id;
    node_id_format(id, hex);
    hex[sizeof hex - 1] = '\n';
    int rc = file_sync_all(dir); /* the copy may exist only in the page cache */

    if (rc != 0 || (rc = founding_file_save(dir, &saved)) != 0 ||
        (rc = file_replace(dir, RING_FILE, ring)) != 0 ||
        (rc = file_replace(dir, "node-id", slice_of(hex, sizeof hex))) != 0 ||
        (rc = identity_save(dir, IDENTITY_NEW_NODE)) != 0)
        return rc;
    log_notice("%s is a copy of a single node: it keeps the data, and takes a new node ID", dir);
    return 0;
}

int standalone_adopt_copy(const struct conf *c, char *error, size_t error_size)
{
    const char *dir = c->node.data_dir;
    struct buf old = {0}, ring = {0};
    struct slice in = {0};
    struct node_id id;

    if (!moved_is_new_copy(dir) || read_past(c) != PAST_STANDALONE || seeds_name_another_node(c))
        return 0;
    rand_bytes(id.b, sizeof id.b);
    int rc = ring_file_load(dir, &old, &in);

    if (rc == 0 && (rc = encode_new_ring(in, slice_of(id.b, sizeof id.b), &ring)) == 0)
        rc = save_new_node(dir, &id, buf_slice(&ring));
    buf_free(&old);
    buf_free(&ring);
    snprintf(error, error_size, "cannot give the copy in %s a new node ID: %s", dir, err_text(rc));
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

void standalone_restore_ports(struct conf *c)
{
    struct buf content = {0};
    struct slice in = {0};
    struct gossip self, next;

    if (ring_file_load(c->node.data_dir, &content, &in) == 0 &&
        msg_codec_next_gossip(&in, &self) == 0 && self.kind == GOSSIP_NEWS &&
        msg_codec_next_gossip(&in, &next) == 0 && next.kind == GOSSIP_NEWS) {
        c->node.worker_port = c->node.worker_port ?: self.u.NEWS.worker_port;
        c->node.peer_port = c->node.peer_port ?: self.u.NEWS.peer_port;
        c->node.gossip_port = c->node.gossip_port ?: self.u.NEWS.gossip_port;
        c->node.repair_port = c->node.repair_port ?: self.u.NEWS.repair_port;
    }
    buf_free(&content);
}

int standalone_reset_left(const char *data_dir, char *error, size_t error_size)
{
    char path[FILE_PATH];

    file_path(path, "%s/" RING_FILE_LEFT, data_dir);
    if (!file_exists(path))
        return 0;
    int rc = set_aside(data_dir, RING_FILE_FORMER, false, path);

    /* The marker goes last, and durably: a crash repeats the reset, but never resets the new node. */
    if (rc == 0)
        rc = move_entry(data_dir, path, RING_FILE_LEFT);
    if (rc == 0)
        rc = file_sync_dir(data_dir);
    if (rc != 0)
        snprintf(error, error_size, "cannot reset the data directory %s: %s", data_dir,
                 err_text(rc));
    else
        log_notice("this node has left the ring: it starts as a new node. Its old files are in %s, "
                   "which you can delete",
                   path);
    return rc;
}

int standalone_check_protocol(const struct conf *c, char *error, size_t error_size)
{
    struct protocol_record record;

    protocol_file_load(c->node.data_dir, &record);
    return protocol_file_allows(c->node.data_dir, record.state.reached, c->cluster.protocol_max,
                                error, error_size) ||
                   (read_past(c) == PAST_STANDALONE && seeds_name_another_node(c))
               ? 0
               : -ERR_VERSION;
}

int standalone_check_catalog(const struct conf *c, char *error, size_t error_size)
{
    const char *dir = c->node.data_dir;

    if (read_past(c) != PAST_STANDALONE ||
        catalog_file_load(dir, NULL, &(uint64_t){0}) != -ERR_NOTWHOLE)
        return 0;
    snprintf(error, error_size,
             "%s/" CATALOG_FILE " is damaged, and no other node has the users and functions: run "
             "clockwise salvage --data-dir %s",
             dir, SHELL_QUOTED(dir));
    return -ERR_CORRUPT;
}
