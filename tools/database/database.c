/* clockwise database: the list of the databases, and the settings, shards and placement of the linearizable ones. */
#include "core/limits.h"
#include "tools/database/node.h"
#include "tools/database/place.h"
#include "tools/database/shard.h"

#include <stdio.h>
#include <unistd.h>

/* Workers publish the sizes of their databases every 100 ms. The list waits for that, to include all earlier writes. */
#define PUBLISHED_US 250000

static const char help[] =
    "usage: clockwise [OPTIONS] database VERB\n"
    "\n"
    "Show and configure the databases. The verbs:\n"
    "\n"
    "  list [DB]           show the mode, state, leader, keys and bytes of every database in\n"
    "                      the cluster, and an overview of their shards; with DB, show every\n"
    "                      shard of that one; --json prints them as JSON\n"
    "  set DB KEY VALUE [KEY VALUE]...\n"
    "                      store settings in one linearizable database, all or none; they\n"
    "                      survive restarts, failovers, FLUSHDB and a backup\n"
    "  shard DB COUNT      split a linearizable database into COUNT groups, a power of two up\n"
    "                      to 256, while it serves; this cannot be undone. The split outlasts\n"
    "                      the command: repeat it to wait again, or give the present number\n"
    "                      of shards to cancel the rest\n"
    "  place DB            move a linearizable database, or all, between data centres while it\n"
    "                      serves, and wait until it is there. The move outlasts the command\n"
    "\n"
    "The options of shard:\n"
    "\n"
    "  --ordered           keep the order of a pipeline across shards, which is slower;\n"
    "                      later splits keep this choice\n"
    "  --unordered         turn --ordered off with this split\n"
    "  --dry-run           only say what would differ, what would be copied and how much disk\n"
    "                      space each node needs, or why it would be refused\n"
    "\n"
    "The options of place, besides --dry-run:\n"
    "\n"
    "  --home NAME         the data centre of the leader; required\n"
    "  --survive GOAL      zone: all voters at home, with local latency; datacenter: voters in\n"
    "                      three data centres, so that one can be lost; required\n"
    "  --replicas-in NAMES keep a non-voting replica in each of these data centres, separated\n"
    "                      by commas; without the option, in none\n"
    "  --max-staleness T   set max-staleness afterwards; without the option, it stays\n"
    "\n"
    "The keys of set; the first three have the values of Redis:\n"
    "\n"
    "    maxmemory               a bound on the bytes of keys and values, such as 512mb; 0: none\n"
    "    maxmemory-policy        noeviction, allkeys-lru, allkeys-lfu, allkeys-random,\n"
    "                            volatile-lru, volatile-lfu, volatile-random or volatile-ttl\n"
    "    notify-keyspace-events  the events to publish, such as Ex; '': none\n"
    "    max-staleness           how old a reply to a READONLY client may be, such as 5s;\n"
    "                            0: only the leader serves reads\n"
    "    durability              always, or everysec: writes wait for no sync, and a power cut\n"
    "                            of most replicas loses about a second of them\n"
    "\n"
    "Exit status: 0 done, 1 refused, 2 cannot connect or log in, 64 wrong usage.\n";

enum { ORDERED = SUBCOMMAND_OPTION, UNORDERED, DRY_RUN, HOME, SURVIVE, REPLICAS_IN, MAX_STALENESS };

static const struct option options[] = {{"ordered", no_argument, NULL, ORDERED},
                                        {"unordered", no_argument, NULL, UNORDERED},
                                        {"dry-run", no_argument, NULL, DRY_RUN},
                                        {"home", required_argument, NULL, HOME},
                                        {"survive", required_argument, NULL, SURVIVE},
                                        {"replicas-in", required_argument, NULL, REPLICAS_IN},
                                        {"max-staleness", required_argument, NULL, MAX_STALENESS},
                                        {NULL, 0, NULL, 0}};

static struct shard_options given;
static struct place_options placing;

static int take_option(int val, const char *argument)
{
    given.ordered |= val == ORDERED;
    given.unordered |= val == UNORDERED;
    placing.dry_run = given.dry_run |= val == DRY_RUN;
    if (val == HOME)
        placing.home = argument;
    else if (val == SURVIVE)
        placing.survive = argument;
    else if (val == MAX_STALENESS)
        placing.max_staleness = argument;
    else if (val == REPLICAS_IN && placing.replicas_in != NULL)
        return subcommand_usage("database",
                                "give --replicas-in once, with commas between the names");
    else if (val == REPLICAS_IN)
        placing.replicas_in = argument;
    return 0;
}

/* These return an exit status, and have printed the reason for any but STATUS_OK. */

static int send_settings(struct pipeline *p, const struct subcommand_call *call, uint64_t database)
{
    const struct reply *reply;

    /* After a refused SELECT, the settings would go to database 0. */
    int status = node_select(p, &call->node, database);

    if (status != STATUS_OK)
        return status;
    pipeline_begin(p, call->count);
    pipeline_text(p, "CW.DATABASE");
    pipeline_text(p, "SET");
    for (unsigned i = 2; i < call->count; i++)
        pipeline_text(p, call->args[i]);
    return node_read(p, &call->node, "has no settings for databases", &reply);
}

static int run_set(const struct subcommand_call *call)
{
    struct pipeline p;
    uint64_t database;

    if (call->json)
        return subcommand_usage("database", "set has no --json");
    if (call->count < 4 || call->count % 2 != 0)
        return subcommand_usage("database",
                                "set takes a database, and then keys with their values");
    if (node_parse_database(call->args[1], &database) != STATUS_OK)
        return STATUS_USAGE;
    int status = node_open(&p, &call->node);

    if (status == STATUS_OK)
        status = send_settings(&p, call, database);
    pipeline_close(&p);
    if (status == STATUS_OK)
        printf("OK\n");
    return status;
}

/* The members report only the flushed keys of an available database 0, whereas DBSIZE sees every write. Sets
 * *keys to -1 if the database is linearizable, or if the node gives no count. */
static int count_available_keys(struct pipeline *p, const struct resp_client_conf *node,
                                int64_t *keys)
{
    static const char available[] = "db0_mode:available";
    const struct reply *reply;
    int rc = pipeline_call(p, &reply, "INFO", "groups", NULL);

    *keys = -1;
    if (rc == 0 && reply->type == REPLY_STRING &&
        memmem(reply->text.data, reply->text.len, available, sizeof available - 1) != NULL) {
        rc = pipeline_call(p, &reply, "DBSIZE", NULL);
        if (rc == 0 && reply->type == REPLY_INTEGER)
            *keys = reply->number;
    }
    if (rc == 0)
        return STATUS_OK;
    pipeline_close(p);
    return node_open(p, node);
}

/* `database` is -1 for all. */
static int print_list(struct pipeline *p, const struct subcommand_call *call, int64_t database)
{
    const struct reply *reply;
    int64_t keys = -1;
    int status = database > 0 ? STATUS_OK : count_available_keys(p, &call->node, &keys);

    if (status != STATUS_OK)
        return status;
    usleep(PUBLISHED_US);
    pipeline_begin(p, 2u + (keys >= 0) + 2u * (database >= 0) + call->json);
    pipeline_text(p, "CW.CLUSTER");
    pipeline_text(p, "DATABASES");
    if (keys >= 0)
        pipeline_number(p, keys);
    if (database >= 0) {
        pipeline_text(p, "DB");
        pipeline_number(p, database);
    }
    if (call->json)
        pipeline_text(p, "JSON");
    status = node_read(p, &call->node, "cannot list the databases", &reply);
    if (status != STATUS_OK)
        return status;
    fwrite(reply->text.data, 1, reply->text.len, stdout);
    return fflush(stdout) == 0 && !ferror(stdout) ? STATUS_OK : STATUS_FAILED;
}

static int run_list(const struct subcommand_call *call)
{
    struct pipeline p;
    uint64_t database = 0;

    if (call->count > 2)
        return subcommand_usage("database", "list takes at most one database");
    if (call->count == 2 &&
        !subcommand_parse_number(call->args[1], 0, LIMIT_DATABASES - 1, &database))
        return subcommand_usage("database", "the database must be a number from 0 to %d",
                                LIMIT_DATABASES - 1);
    int status = node_open(&p, &call->node);

    if (status == STATUS_OK)
        status = print_list(&p, call, call->count == 2 ? (int64_t)database : -1);
    pipeline_close(&p);
    return status;
}

static int run_shard(const struct subcommand_call *call)
{
    return shard_run(call, &given);
}

static int run_place(const struct subcommand_call *call)
{
    return place_run(call, &placing);
}

static const struct {
    const char *name;
    int (*run)(const struct subcommand_call *call);
} verbs[] = {{"list", run_list}, {"set", run_set}, {"shard", run_shard}, {"place", run_place}};

static int run(const struct subcommand_call *call)
{
    if (call->count == 0)
        return subcommand_usage("database", "database needs a verb");
    bool shards = strcmp(call->args[0], "shard") == 0, places = strcmp(call->args[0], "place") == 0;

    if (given.ordered && !shards)
        return subcommand_usage("database", "--ordered applies only to shard");
    if (given.unordered && !shards)
        return subcommand_usage("database", "--unordered applies only to shard");
    if (given.dry_run && !shards && !places)
        return subcommand_usage("database", "--dry-run applies only to shard and place");
    if (!places && (placing.home != NULL || placing.survive != NULL || placing.replicas_in != NULL))
        return subcommand_usage("database",
                                "--home, --survive and --replicas-in apply only to place");
    if (!places && placing.max_staleness != NULL)
        return subcommand_usage(
            "database", "--max-staleness applies only to place; set takes max-staleness as a key");
    for (size_t i = 0; i < sizeof verbs / sizeof *verbs; i++)
        if (strcmp(call->args[0], verbs[i].name) == 0)
            return verbs[i].run(call);
    return subcommand_usage("database", "database has no verb '%s'", call->args[0]);
}

const struct subcommand subcommand_database = {.name = "database",
                                               .help = help,
                                               .json = true,
                                               .options = options,
                                               .option = take_option,
                                               .run = run};
