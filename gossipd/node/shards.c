/* Saves and publishes the shard map. See shards.h. */
#include "gossipd/node/shards.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/varint.h"
#include "core/linearizable/group/group_place.h"
#include "gossipd/node/gossipd.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SHARDS_FILE  "shards"
#define AT_BOOTSTRAP 16
#define AT_MAP       24
#define FILE_BYTES   (AT_MAP + SHARD_MAP_BYTES)
#define RETRY_US     1000000u

struct shards {
    struct shard_gossip gossip;
    struct aside disk;
    struct shard_map saving; /* the background thread reads it */
    struct shard_map shown;  /* saved, or the attempt has failed */
    int save_error;
    uint64_t retry_us;
};

static int load(const char *data_dir, struct shard_map *out)
{
    uint8_t b[FILE_BYTES];
    char path[FILE_PATH];
    size_t len = 0;

    file_path(path, "%s/" SHARDS_FILE, data_dir);
    int rc = file_load(path, b, sizeof b, &len);

    if (rc != 0)
        return rc == -ERR_LIMIT ? -ERR_CORRUPT : rc;
    if (len < AT_MAP || !state_file_verify_framed(path, b, len, STATE_FILE_SHARDS_MAGIC) ||
        shard_map_decode(load_le64(b + AT_BOOTSTRAP), slice_of(b + AT_MAP, len - AT_MAP), out) != 0)
        return -ERR_CORRUPT;
    return 0;
}

/* On the background thread. */
static int save(void *arg)
{
    const struct gossipd *g = arg;
    uint8_t b[FILE_BYTES];

    memcpy(b, STATE_FILE_SHARDS_MAGIC, STATE_FILE_MAGIC_BYTES);
    store_le64(b + AT_BOOTSTRAP, g->shards->saving.founding);
    size_t len = AT_MAP + shard_map_encode(&g->shards->saving, b + AT_MAP).len;

    store_le64(b + STATE_FILE_MAGIC_BYTES, hash64(b + AT_BOOTSTRAP, len - AT_BOOTSTRAP));
    return file_replace(g->conf.node.data_dir, SHARDS_FILE, slice_of(b, len));
}

int shards_remove_file(const char *data_dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/" SHARDS_FILE, data_dir);
    return remove(path) == 0 || errno == ENOENT ? 0 : err_from_errno(errno);
}

static uint64_t own_founding(const struct gossipd *g)
{
    const struct founding_saved *saved = &g->groups->bootstrap.saved;

    return saved->stage == BOOTSTRAP_PUBLISHED ? saved->record.id : 0;
}

void shards_open(struct gossipd *g)
{
    const char *dir = g->conf.node.data_dir;
    struct shards *s = calloc(1, sizeof *s);

    if (s == NULL || aside_open(&s->disk, g->loop) != 0)
        child_give_up(&g->child, 1, "start: out of file descriptors or memory");
    int rc = load(dir, &s->shown);

    if (rc == -ERR_CORRUPT)
        log_error("%s/" SHARDS_FILE " is damaged: this node will restore it", dir);
    else if (rc != 0 && rc != -ERR_NOTFOUND)
        child_give_up(&g->child, 1, "cannot read %s/" SHARDS_FILE ": %s", dir, err_text(rc));
    if (rc != 0)
        s->shown = (struct shard_map){0};
    shard_map_init(&s->gossip, &g->members, &s->shown, own_founding(g));
    g->shards = s;
}

void shards_close(struct gossipd *g)
{
    aside_close(&g->shards->disk);
    free(g->shards);
    g->shards = NULL;
}

static void log_changes(const struct shard_map *before, const struct shard_map *after)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        struct ring_shards now = after->databases[db];
        struct ring_shards was =
            before->founding == after->founding ? before->databases[db] : (struct ring_shards){0};

        if (now.failover != was.failover)
            log_warn("database %u has failed over: this node no longer uses its former replicas",
                     db);
        if (now.bits != was.bits)
            log_notice("database %u has %u shards%s", db, 1u << now.bits,
                       now.ordered ? ", and keeps the order of pipelines" : "");
        else if (now.announced_bits > was.announced_bits)
            log_notice("database %u is getting %u shards", db, 1u << now.announced_bits);
    }
}

/* A full disk must not keep the node from routing requests, so the map is published anyway. */
static void on_saved(void *arg, int rc)
{
    struct gossipd *g = arg;
    struct shards *s = g->shards;

    if (rc != 0 && s->save_error == 0)
        log_error("cannot save the shard map in %s: %s", g->conf.node.data_dir, err_text(rc));
    s->save_error = rc;
    s->retry_us = clock_mono_us() + RETRY_US;
    if (memcmp(&s->shown, &s->saving, sizeof s->shown) != 0) {
        log_changes(&s->shown, &s->saving);
        s->shown = s->saving;
        gossipd_changed(g, false);
    }
    groups_wake(g);
}

static void save_if_due(struct gossipd *g)
{
    struct shards *s = g->shards;
    const struct shard_map *map = &s->gossip.map;
    bool differs = memcmp(map, &s->shown, sizeof *map) != 0;

    if (s->disk.busy || !shard_map_is_sharded(map) ||
        !(differs || (s->save_error != 0 && clock_mono_us() >= s->retry_us)))
        return;
    s->saving = *map;
    if (aside_run(&s->disk, save, on_saved, g) != 0)
        on_saved(g, -ERR_NOMEM);
}

uint64_t shards_step(struct gossipd *g)
{
    shard_map_set_founding(&g->shards->gossip, own_founding(g));
    save_if_due(g);
    return shard_map_step(&g->shards->gossip, clock_mono_us());
}

int shards_receive(struct gossipd *g, const struct node_id *sender, const struct gossip_SHARDS *m)
{
    groups_wake(g);
    return shard_map_receive(&g->shards->gossip, sender, m);
}

void shards_merge(struct gossipd *g, const struct shard_map *map)
{
    shard_map_report(&g->shards->gossip, map);
    groups_wake(g);
}

int shards_report(struct gossipd *g, const struct control_SHARDS *m)
{
    struct shard_map map;

    if (shard_map_decode(m->founding, m->map, &map) != 0)
        return -ERR_FORMAT;
    shards_merge(g, &map);
    return 0;
}

void shards_send_map(struct gossipd *g, const struct node_id *node)
{
    shard_map_send(&g->shards->gossip, node);
}

void shards_published(struct gossipd *g, const struct ring_view *view)
{
    struct shards *s = g->shards;

    if (s->gossip.published || view->groups.founding != s->shown.founding ||
        !shard_map_is_sharded(&s->shown))
        return;
    shard_map_set_published(&s->gossip, &s->shown);
    groups_wake(g);
}

bool shards_are_known_to(const struct gossipd *g, const struct node_id *node)
{
    const struct member_row *row = member_find(&g->members, node);

    return row != NULL && shard_map_is_known_to(&g->shards->gossip, row);
}

void shards_fill_view(const struct gossipd *g, struct ring_view *view)
{
    const struct shard_map *map = &g->shards->shown;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        bool applies = map->founding == view->groups.founding && group_exists(&view->groups, db);

        view->shards[db] = applies ? map->databases[db] : (struct ring_shards){0};
        view->rotation[db] = map->founding == view->groups.founding ? map->rotation[db] : 0;
    }
}
