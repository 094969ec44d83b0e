/* `clockwise salvage`: verifies the files of a stopped node, and rebuilds the damaged ones from their sound keys. */
#include "base/err.h"
#include "base/rand.h"
#include "core/linearizable/group/group_name.h"
#include "store/fs/catalog_file.h"
#include "store/offline/offline_salvage.h"
#include "store/offline/offline_state.h"
#include "store/offline/offline_vnode_salvage.h"
#include "store/offline/offline_vnodes.h"
#include "store/store.h"
#include "tools/lib_data_dir.h"
#include "tools/lib_subcommand.h"

#include <grp.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

enum { OPTION_DATA_DIR = SUBCOMMAND_OPTION, OPTION_YES };

#define REPLAY_BUFFER_BYTES (64u << 20)

static struct data_dir dir = {.lock_fd = -1};
static bool confirmed;
static uint64_t damaged_parts, failed_parts, dropped_keys;

/* Reporting. */

static void fail(const char *part, int err)
{
    failed_parts++;
    fflush(stdout);
    fprintf(stderr, "clockwise: cannot salvage %s: %s\n", part,
            err == -ERR_CORRUPT ? "too much of it is damaged; restore it from a backup"
                                : err_text(err));
}

/* As redis-cli reads it. */
static void print_key(const char *part, const char *what, const struct offline_dropped *key)
{
    printf("%s: %s %s\"", part, confirmed ? "dropping" : "would drop", what);
    for (const uint8_t *c = key->name; c < key->name + key->len; c++)
        printf(*c < ' ' || *c > '~' ? "\\x%02x" : *c == '"' || *c == '\\' ? "\\%c" : "%c", *c);
    puts("\"");
}

/* The list must be out before the keys are gone. */
static int report(const char *part, const struct offline_damage *d)
{
    bool loses = d->dropped.count + d->incomplete.count + d->unnamed_keys > 0 || d->has_unnamed ||
                 d->has_stale;

    if (d->found)
        printf("%s: damaged%s\n", part, loses ? "" : ", but no key is lost");
    for (const struct offline_dropped *key = hashmap_next(&d->dropped, NULL); key != NULL;
         key = hashmap_next(&d->dropped, &key->node))
        print_key(part, "", key);
    for (const struct offline_dropped *key = hashmap_next(&d->incomplete, NULL); key != NULL;
         key = hashmap_next(&d->incomplete, &key->node))
        print_key(part, "a damaged page of the collection ", key);
    if (d->unnamed_keys > 0)
        printf("%s: lost keys whose names are unreadable: %" PRIu64 "\n", part, d->unnamed_keys);
    if (d->has_unnamed)
        printf("%s: keys or writes may be lost whose names are unreadable\n", part);
    if (d->has_stale)
        printf("%s: writes are lost, so keys that are not listed may be missing or have older "
               "values\n",
               part);
    if (d->ends_leases)
        printf("%s: its leases cannot be renewed, so their locks and keys will expire\n", part);
    if (d->drops_transactions)
        printf("%s: its part of unfinished transactions across shards is lost\n", part);
    damaged_parts += d->found;
    dropped_keys += d->dropped.count + d->unnamed_keys;
    return fflush(stdout) == 0 ? 0 : -ERR_IO;
}

/* The small state files. */

static void salvage_state_file(const struct offline_state_file *f)
{
    char original[FILE_PATH];
    int err = f->err;

    damaged_parts++;
    if (err == -ERR_CORRUPT && !f->is_needed) {
        printf("%s: damaged beyond repair; the node will treat it as lost\n", f->name);
        return;
    }
    if (err == 0)
        printf("%s: damaged; nothing is lost\n", f->name);
    if (err == 0 && confirmed && (err = offline_state_repair(f, original)) == 0)
        printf("%s: repaired; the original is in %s\n", f->name, original);
    if (err != 0)
        fail(f->name, err);
}

static void salvage_state_files(void)
{
    int err = offline_state_scan(dir.path, salvage_state_file);

    if (err != 0)
        fail("the state files", err);
}

/* An available database 0. */

static uint8_t q_bits(void)
{
    return (uint8_t)__builtin_ctz(dir.partitions);
}

static bool skip_object(void *arg, const struct object *object)
{
    (void)arg;
    (void)object;
    return true;
}

static void salvage_partition(struct offline_vnodes *vnodes, uint32_t partition)
{
    const struct offline_damage *damage = offline_vnodes_damage(vnodes);
    char part[48], original[FILE_PATH];
    int err = offline_vnodes_scan(vnodes, partition, skip_object, NULL);

    snprintf(part, sizeof part, "database 0 partition %u", partition);
    if (err == 0 || err == -ERR_CORRUPT || err == -ERR_NOTWHOLE || err == -ERR_NOTFOUND)
        err = report(part, damage);
    if (err == 0 && damage->found && confirmed &&
        (err = offline_vnode_salvage(dir.path, partition, q_bits(), original)) == 0)
        printf("%s: rebuilt; the original is in %s\n", part, original);
    if (err != 0)
        fail(part, err);
}

/* A worker's own recovery corrects the journals, flushes them, and moves their damaged segments to quarantine/. */
static int flush_journals(void)
{
    const struct store_conf conf = {.data_dir = dir.path,
                                    .q_bits = q_bits(),
                                    .durability = STORE_ALWAYS,
                                    .write_buffer_bytes = REPLAY_BUFFER_BYTES};

    return store_recover_all(&conf, &(uint64_t){0});
}

static void salvage_vnodes(void)
{
    static const char part[] = "database 0 journal";
    struct offline_vnodes *vnodes;
    uint64_t damaged_before = damaged_parts;
    int err = offline_vnodes_open(dir.path, &vnodes);
    bool journal_damaged = err == -ERR_CORRUPT;

    if (journal_damaged) {
        damaged_parts++;
        printf("%s: damaged\n", part);
        err =
            report(part, &(struct offline_damage){.has_stale = offline_vnodes_lost_writes(vnodes)});
    }
    for (uint32_t partition = 0; err == 0 && partition < dir.partitions; partition++)
        salvage_partition(vnodes, partition);
    offline_vnodes_close(vnodes);
    if (err == 0 && journal_damaged && confirmed && failed_parts == 0)
        err = flush_journals();
    if (err != 0)
        fail(part, err);
    if (damaged_parts > damaged_before && !dir.is_whole_cluster)
        puts("database 0: once the node runs, anti-entropy reloads what other replicas have");
}

/* The linearizable databases. */

static int advise_reload(const char *part, const struct offline_salvage *s)
{
    damaged_parts++;
    printf("%s: damaged, and not rebuilt, because it would then differ from other replicas\n"
           "%s: start the node, and the leader reloads it. If no replica is intact, save its sound "
           "keys with clockwise backup --allow-partial --data-dir\n",
           part, part);
    return confirmed ? offline_salvage_request_reload(s) : 0;
}

static int rebuild(const char *part, struct offline_salvage *s)
{
    char originals[FILE_PATH];

    if (confirmed) /* an interrupted run has left its copy */
        disk_dir_remove_other_rows(s->dir, s->log.state.rows, 0);
    int err = offline_salvage_build(s, confirmed ? s->dir : NULL);

    err = err != 0 ? err : report(part, &s->damage);
    if (err == 0 && confirmed && (err = offline_salvage_install(s, originals)) == 0)
        printf("%s: rebuilt; the originals are in %s\n", part, originals);
    return err;
}

/* Returns whether it is a sole member that will not vote. */
static bool salvage_replica(struct group_id group)
{
    const struct group_name name = group_name(group);
    struct offline_salvage s;
    int err = offline_salvage_open(&s, dir.path, group, dir.is_whole_cluster);
    bool exists = s.lock_fd >= 0 || err != -ERR_NOTFOUND;

    if (s.damage.found && s.has_others)
        err = advise_reload(name.text, &s);
    else if (s.damage.found && err == 0)
        err = rebuild(name.text, &s);
    if (exists && err != 0)
        fail(name.text, err);
    offline_salvage_close(&s);
    return err == 0 && !s.has_others && !s.votes;
}

static void salvage_replicas(void)
{
    bool lacks_vote = false;

    for (uint32_t database = 0; database < dir.databases; database++)
        for (uint32_t shard = 0; shard < LIMIT_SHARDS; shard++)
            lacks_vote |= salvage_replica(group_of_shard(database, shard));
    if (lacks_vote)
        puts(
            "Replicas have no vote. If you have moved or copied the directory, start the node with "
            "--moved. Otherwise start it, and run clockwise cluster force-recover.");
}

/* The scripts, functions and users. A node with other members fetches them by itself. */
static void salvage_catalog(void)
{
    static const char part[] = "catalog";
    struct catalog *catalog = catalog_new(rand_id(), NULL, NULL);
    char original[FILE_PATH];
    int err = catalog != NULL ? catalog_file_verify(dir.path, catalog) : -ERR_NOMEM;

    if (err == -ERR_NOTWHOLE || err == -ERR_CORRUPT) {
        damaged_parts++;
        printf("%s: damaged; %s\n", part,
               err == -ERR_CORRUPT    ? "nothing is lost"
               : dir.is_whole_cluster ? "scripts and functions may be lost, and so may changes to "
                                        "users and passwords: check ACL LIST before clients connect"
                                      : "once the node runs, it fetches the scripts, functions and "
                                        "users from the other members");
        err = confirmed ? catalog_file_rebuild(dir.path, catalog, original) : 0;
        if (err == 0 && confirmed)
            printf("%s: rebuilt; the original is in %s\n", part, original);
    }
    if (err != 0 && err != -ERR_NOTFOUND)
        fail(part, err);
    catalog_free(catalog);
}

/* The command. */

/* The node could not open the files of another user. On a volume that a group shares, the owner is only an earlier user. */
static bool become_owner(void)
{
    char path[FILE_PATH];
    struct stat st;

    file_path(path, "%s/lock", dir.path);
    return stat(path, &st) != 0 || st.st_uid == geteuid() ||
           (geteuid() != 0 && (st.st_mode & S_IWGRP) != 0 && access(path, W_OK) == 0) ||
           (setgroups(0, NULL) == 0 && setgid(st.st_gid) == 0 && setuid(st.st_uid) == 0);
}

static bool is_catalog_too_new(void)
{
    struct catalog *catalog = catalog_new(rand_id(), NULL, NULL);
    int err = catalog_file_verify(dir.path, catalog);

    catalog_free(catalog);
    return err == -ERR_VERSION;
}

static int salvage(void)
{
    if (is_catalog_too_new()) {
        fprintf(stderr, "clockwise: " CATALOG_FILE_TOO_NEW "\n", dir.path);
        return STATUS_FAILED;
    }
    if (confirmed && !become_owner()) {
        fprintf(stderr, "clockwise: run this as root, or as the owner of %s\n", dir.path);
        return STATUS_FAILED;
    }
    umask(077);
    signal(SIGXFSZ, SIG_IGN);
    if (confirmed)
        offline_vnode_salvage_remove_draft(dir.path);
    salvage_state_files();
    if (dir.partitions > 0)
        salvage_vnodes();
    salvage_replicas();
    salvage_catalog();
    if (damaged_parts + failed_parts == 0)
        puts("No damage found.");
    else if (!confirmed)
        printf("Keys to drop: %" PRIu64 ". Nothing was changed: repeat with --yes.\n",
               dropped_keys);
    else if (failed_parts == 0)
        printf("Keys dropped: %" PRIu64 ". Check the disk, and start the node.\n", dropped_keys);
    return failed_parts == 0 ? STATUS_OK : STATUS_FAILED;
}

static int run(const struct subcommand_call *call)
{
    int status = STATUS_FAILED;

    if (call->count != 0 || dir.path == NULL)
        return subcommand_usage("salvage", "salvage needs --data-dir, and takes no arguments");
    if (data_dir_open(&dir))
        status = salvage();
    else
        fprintf(stderr, "clockwise: %s\n", dir.why);
    data_dir_close(&dir);
    return status;
}

static int option(int val, const char *argument)
{
    if (val == OPTION_DATA_DIR)
        dir.path = argument;
    confirmed |= val == OPTION_YES;
    return 0;
}

static const struct option options[] = {{"data-dir", required_argument, NULL, OPTION_DATA_DIR},
                                        {"yes", no_argument, NULL, OPTION_YES},
                                        {0}};

const struct subcommand subcommand_salvage = {
    .name = "salvage",
    .help = "usage: clockwise salvage --data-dir DATA_DIR [--yes]\n"
            "\n"
            "Verify the files of a stopped node, and list the keys that damage has cost. A node\n"
            "with intact replicas elsewhere needs no salvage: it reloads from them.\n"
            "\n"
            "  --data-dir DATA_DIR  the node's data directory\n"
            "  --yes                rebuild the damaged files without those keys, and keep the\n"
            "                       originals in DATA_DIR/quarantine\n"
            "\n"
            "Exit status: 0 done, 1 failed, 64 wrong usage.\n",
    .options = options,
    .option = option,
    .run = run};
