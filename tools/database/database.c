/* clockwise database: the list of the databases, and the settings of the linearizable ones. */
#include "core/limits.h"
#include "tools/lib_pipeline.h"
#include "tools/lib_subcommand.h"

#include <stdio.h>
#include <unistd.h>

/* Workers publish the sizes of their databases every 100 ms. The list waits for that, to include all earlier writes. */
#define PUBLISHED_US 250000

static const char help[] =
    "usage: clockwise [OPTIONS] database VERB\n"
    "\n"
    "Show and configure the databases. The verbs:\n"
    "\n"
    "  list                show the mode, state, leader, keys and bytes of every database in\n"
    "                      the cluster; --json prints them as JSON\n"
    "  set DB KEY VALUE [KEY VALUE]...\n"
    "                      store settings in one linearizable database, all or none; they\n"
    "                      survive restarts, failovers, FLUSHDB and a backup\n"
    "\n"
    "The keys of set, with the values of Redis:\n"
    "\n"
    "    maxmemory               a bound on the bytes of keys and values, such as 512mb; 0: none\n"
    "    maxmemory-policy        noeviction, allkeys-lru, allkeys-lfu, allkeys-random,\n"
    "                            volatile-lru, volatile-lfu, volatile-random or volatile-ttl\n"
    "    notify-keyspace-events  the events to publish, such as Ex; '': none\n"
    "\n"
    "Exit status: 0 done, 1 refused, 2 cannot connect or log in, 64 wrong usage.\n";

/* These return an exit status, and have printed the reason for any but STATUS_OK. */

static int open_node(struct pipeline *p, const struct resp_client_conf *node)
{
    if (pipeline_open(p, node) == 0)
        return STATUS_OK;
    fprintf(stderr, "clockwise: %s: %s%s\n", p->address, p->client.why,
            pipeline_tls_advice(p, node));
    return STATUS_UNREACHABLE;
}

static int read_reply(struct pipeline *p, const struct resp_client_conf *node,
                      const struct reply **reply)
{
    if (pipeline_read(p, reply) != 0) {
        fprintf(stderr, "clockwise: lost the connection to %s: %s%s\n", p->address, p->client.why,
                pipeline_tls_advice(p, node));
        return STATUS_UNREACHABLE;
    }
    if ((*reply)->type != REPLY_ERROR)
        return STATUS_OK;
    if (reply_is_error(*reply, "ERR unknown command"))
        fprintf(stderr, "clockwise: %s has no settings for databases: upgrade it\n", p->address);
    else if (reply_is_error(*reply, "ERR unknown verb"))
        fprintf(stderr, "clockwise: %s cannot list the databases: upgrade it\n", p->address);
    else
        fprintf(stderr, "clockwise: %s: %.*s\n", p->address, (int)(*reply)->text.len,
                (const char *)(*reply)->text.data);
    return reply_is_error(*reply, "NOAUTH") ? STATUS_UNREACHABLE : STATUS_FAILED;
}

static int send_settings(struct pipeline *p, const struct subcommand_call *call, uint64_t database)
{
    const struct reply *reply;

    /* After a refused SELECT, the settings would go to database 0. */
    pipeline_begin(p, 2);
    pipeline_text(p, "SELECT");
    pipeline_number(p, (int64_t)database);
    int status = read_reply(p, &call->node, &reply);

    if (status != STATUS_OK)
        return status;
    pipeline_begin(p, call->count);
    pipeline_text(p, "CW.DATABASE");
    pipeline_text(p, "SET");
    for (unsigned i = 2; i < call->count; i++)
        pipeline_text(p, call->args[i]);
    return read_reply(p, &call->node, &reply);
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
    if (!subcommand_parse_number(call->args[1], 0, LIMIT_DATABASES - 1, &database))
        return subcommand_usage("database", "the database must be a number from 0 to %d",
                                LIMIT_DATABASES - 1);
    int status = open_node(&p, &call->node);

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
    return open_node(p, node);
}

static int print_list(struct pipeline *p, const struct subcommand_call *call)
{
    const struct reply *reply;
    int64_t keys;
    int status = count_available_keys(p, &call->node, &keys);

    if (status != STATUS_OK)
        return status;
    usleep(PUBLISHED_US);
    pipeline_begin(p, 2u + (keys >= 0) + call->json);
    pipeline_text(p, "CW.CLUSTER");
    pipeline_text(p, "DATABASES");
    if (keys >= 0)
        pipeline_number(p, keys);
    if (call->json)
        pipeline_text(p, "JSON");
    status = read_reply(p, &call->node, &reply);
    if (status != STATUS_OK)
        return status;
    fwrite(reply->text.data, 1, reply->text.len, stdout);
    return fflush(stdout) == 0 && !ferror(stdout) ? STATUS_OK : STATUS_FAILED;
}

static int run_list(const struct subcommand_call *call)
{
    struct pipeline p;

    if (call->count > 1)
        return subcommand_usage("database", "list takes no arguments");
    int status = open_node(&p, &call->node);

    if (status == STATUS_OK)
        status = print_list(&p, call);
    pipeline_close(&p);
    return status;
}

static const struct {
    const char *name;
    int (*run)(const struct subcommand_call *call);
} verbs[] = {{"list", run_list}, {"set", run_set}};

static int run(const struct subcommand_call *call)
{
    if (call->count == 0)
        return subcommand_usage("database", "database needs a verb");
    for (size_t i = 0; i < sizeof verbs / sizeof *verbs; i++)
        if (strcmp(call->args[0], verbs[i].name) == 0)
            return verbs[i].run(call);
    return subcommand_usage("database", "database has no verb '%s'", call->args[0]);
}

const struct subcommand subcommand_database = {
    .name = "database", .help = help, .json = true, .run = run};
