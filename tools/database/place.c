/* clockwise database place. The groups' leaders do the work. This tool checks beforehand, and waits afterwards. It keeps no
 * state, so it can be repeated at any point. */
#include "tools/database/place.h"

#include "core/limits.h"
#include "tools/database/wait.h"

#include <stdio.h>
#include <string.h>

struct job {
    const struct subcommand_call *call;
    const struct place_options *options;
    struct pipeline node;
    struct wait wait;
};

/* Ask until the answer is final. */
static int ask(struct job *j, const char *verb, const struct reply **reply)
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

static int ask_and_print(struct job *j, const char *verb)
{
    const struct reply *reply;
    int status = ask(j, verb, &reply);

    if (status == STATUS_OK)
        fwrite(reply->text.data, 1, reply->text.len, stdout);
    fflush(stdout);
    return status;
}

static int carry_out(struct job *j)
{
    const struct reply *reply;
    int status = ask(j, "PLACE", &reply);

    if (status != STATUS_OK)
        return status;
    status = ask_and_print(j, "PLACED");
    if (status == STATUS_UNREACHABLE || (status != STATUS_OK && wait_is_stalled(&j->wait)))
        fprintf(stderr, "clockwise: the placement is stored, and the move goes on by itself: to "
                        "wait for it, repeat this command at any node\n");
    return status;
}

int place_run(const struct subcommand_call *call, const struct place_options *options)
{
    struct job j = {.call = call, .options = options};
    uint64_t database;

    if (call->json)
        return subcommand_usage("database", "place has no --json");
    if (call->count != 2 ||
        (strcmp(call->args[1], "all") != 0 &&
         !subcommand_parse_number(call->args[1], 0, LIMIT_DATABASES - 1, &database)))
        return subcommand_usage("database", "place takes one database, from 0 to %d, or all",
                                LIMIT_DATABASES - 1);
    if (options->home == NULL || options->survive == NULL)
        return subcommand_usage("database",
                                "place needs --home NAME and --survive zone|datacenter");
    if (strcmp(options->survive, "zone") != 0 && strcmp(options->survive, "datacenter") != 0)
        return subcommand_usage("database", "--survive takes zone or datacenter");
    wait_begin(&j.wait, &call->node, "cannot place a database");
    int status = node_open(&j.node, &call->node);

    if (status == STATUS_OK)
        status = ask_and_print(&j, "CAN-PLACE");
    if (status == STATUS_OK && options->dry_run)
        printf("This was a dry run: nothing has changed.\n");
    else if (status == STATUS_OK)
        status = carry_out(&j);
    pipeline_close(&j.node);
    return status;
}
