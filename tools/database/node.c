/* The connection of `clockwise database` to its node. */
#include "tools/database/node.h"

#include "core/limits.h"

#include <stdio.h>

int node_open(struct pipeline *p, const struct resp_client_conf *node)
{
    if (pipeline_open(p, node) == 0)
        return STATUS_OK;
    fprintf(stderr, "clockwise: %s: %s%s\n", p->address, p->client.why,
            pipeline_tls_advice(p, node));
    return STATUS_UNREACHABLE;
}

int node_check(const struct pipeline *p, const struct resp_client_conf *node, int rc,
               const struct reply *reply, const char *lacks)
{
    if (rc != 0) {
        fprintf(stderr, "clockwise: lost the connection to %s: %s%s\n", p->address, p->client.why,
                pipeline_tls_advice(p, node));
        return STATUS_UNREACHABLE;
    }
    if (reply->type != REPLY_ERROR)
        return STATUS_OK;
    if (reply_is_error(reply, "ERR unknown command") || reply_is_error(reply, "ERR unknown verb"))
        fprintf(stderr, "clockwise: %s %s: upgrade it\n", p->address, lacks);
    else
        fprintf(stderr, "clockwise: %s: %.*s\n", p->address, (int)reply->text.len,
                (const char *)reply->text.data);
    return reply_is_error(reply, "NOAUTH") ? STATUS_UNREACHABLE : STATUS_FAILED;
}

int node_read(struct pipeline *p, const struct resp_client_conf *node, const char *lacks,
              const struct reply **reply)
{
    *reply = NULL;
    int rc = pipeline_read(p, reply);

    return node_check(p, node, rc, *reply, lacks);
}

int node_select(struct pipeline *p, const struct resp_client_conf *node, uint64_t database)
{
    const struct reply *reply;

    pipeline_begin(p, 2);
    pipeline_text(p, "SELECT");
    pipeline_number(p, (int64_t)database);
    return node_read(p, node, "has only one database", &reply);
}

int node_parse_database(const char *text, uint64_t *out)
{
    if (subcommand_parse_number(text, 0, LIMIT_DATABASES - 1, out))
        return STATUS_OK;
    return subcommand_usage("database", "the database must be a number from 0 to %d",
                            LIMIT_DATABASES - 1);
}
