/* clockwise database place. The groups' leaders do the work. This tool checks beforehand, and waits afterwards. It keeps no
 * state, so it can be repeated at any point. */
#include "tools/database/place.h"

#include "core/limits.h"
#include "core/linearizable/data/data_config.h"
#include "tools/database/wait.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct job {
    const struct subcommand_call *call;
    const struct place_options *options;
    uint64_t database; /* unless it places all */
    struct pipeline node;
    struct wait wait;
};

/* Ask until the answer is final. */
static int send_request(struct job *j, const char *verb, const struct reply **reply)
{
    const struct place_options *o = j->options;
    int status;

    wait_renew(&j->wait);
    do {
        *reply = NULL;
        int rc = pipeline_call(&j->node, reply, "CW.CLUSTER", verb, j->call->args[1], o->home,
                               o->survive, o->replicas_in, NULL);

        /* The copy of a large database shows no progress until it ends. */
        if (rc == 0 && reply_is_error(*reply, "ERR TRYAGAIN moving:"))
            wait_renew(&j->wait);
        status = wait_judge(&j->wait, &j->node, rc, *reply);
    } while (status == WAIT_AGAIN && (status = wait_pause(&j->wait, NULL)) == WAIT_AGAIN);
    return status;
}

static int request_and_print(struct job *j, const char *verb)
{
    const struct reply *reply;
    int status = send_request(j, verb, &reply);

    if (status == STATUS_OK)
        fwrite(reply->text.data, 1, reply->text.len, stdout);
    fflush(stdout);
    return status;
}

static int set_staleness_in(struct job *j, uint64_t database)
{
    int status = node_select(&j->node, &j->call->node, database);

    if (status != STATUS_OK)
        return status;
    wait_renew(&j->wait);
    do {
        const struct reply *reply = NULL;
        int rc =
            pipeline_call(&j->node, &reply, "CW.DATABASE", "SET",
                          data_config_name(DATA_CONFIG_STALENESS), j->options->max_staleness, NULL);

        status = wait_judge(&j->wait, &j->node, rc, reply);
    } while (status == WAIT_AGAIN && (status = wait_pause(&j->wait, NULL)) == WAIT_AGAIN);
    return status;
}

/* The linearizable databases are those from *first up to *end. */
static int find_databases(struct job *j, uint64_t *first, uint64_t *end)
{
    static const char available[] = "db0_mode:available", count[] = "\ndatabases:";
    const struct reply *reply = NULL;
    int rc = pipeline_call(&j->node, &reply, "INFO", "groups", NULL);
    int status = node_check(&j->node, &j->call->node, rc, reply, j->wait.lacks);
    char text[512];

    if (status != STATUS_OK)
        return status;
    snprintf(text, sizeof text, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
    const char *at = strstr(text, count);

    *first = strstr(text, available) != NULL;
    *end = at != NULL ? strtoul(at + sizeof count - 1, NULL, 10) : 0;
    if (*end > *first)
        return STATUS_OK;
    fprintf(stderr,
            "clockwise: the node names no linearizable database: use clockwise database set\n");
    return STATUS_FAILED;
}

/* The bound is a setting in each database's log, and no part of the placement. */
static int set_staleness(struct job *j)
{
    uint64_t first = j->database, end = first + 1;
    int status = strcmp(j->call->args[1], "all") == 0 ? find_databases(j, &first, &end) : STATUS_OK;

    for (uint64_t database = first; status == STATUS_OK && database < end; database++)
        status = set_staleness_in(j, database);
    if (status == STATUS_OK)
        printf("max-staleness is %s.\n", j->options->max_staleness);
    return status;
}

static int carry_out(struct job *j)
{
    const struct reply *reply;
    int status = send_request(j, "PLACE", &reply);

    if (status != STATUS_OK)
        return status;
    status = request_and_print(j, "PLACED");
    if (status == STATUS_UNREACHABLE || (status != STATUS_OK && wait_is_stalled(&j->wait)))
        fprintf(stderr, "clockwise: the placement is stored, and the move goes on by itself: to "
                        "wait for it, repeat this command at any node\n");
    return status == STATUS_OK && j->options->max_staleness != NULL ? set_staleness(j) : status;
}

int place_run(const struct subcommand_call *call, const struct place_options *options)
{
    struct job j = {.call = call, .options = options};

    if (call->json)
        return subcommand_usage("database", "place has no --json");
    if (call->count != 2 ||
        (strcmp(call->args[1], "all") != 0 &&
         !subcommand_parse_number(call->args[1], 0, LIMIT_DATABASES - 1, &j.database)))
        return subcommand_usage("database", "place takes one database, from 0 to %d, or all",
                                LIMIT_DATABASES - 1);
    if (options->home == NULL || options->survive == NULL)
        return subcommand_usage("database",
                                "place needs --home NAME and --survive zone|datacenter");
    if (strcmp(options->survive, "zone") != 0 && strcmp(options->survive, "datacenter") != 0)
        return subcommand_usage("database", "--survive takes zone or datacenter");
    const char *why = options->max_staleness != NULL
                          ? data_config_parse(&(struct data_config){0}, DATA_CONFIG_STALENESS,
                                              slice_str(options->max_staleness))
                          : NULL;

    if (why != NULL)
        return subcommand_usage("database", "--max-staleness: %s", why);
    wait_begin(&j.wait, &call->node, "cannot place a database");
    int status = node_open(&j.node, &call->node);

    if (status == STATUS_OK)
        status = request_and_print(&j, "CAN-PLACE");
    if (status == STATUS_OK && options->dry_run)
        printf("This was a dry run: nothing has changed.\n");
    else if (status == STATUS_OK)
        status = carry_out(&j);
    pipeline_close(&j.node);
    return status;
}
