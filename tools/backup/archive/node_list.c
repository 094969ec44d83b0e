/* Learns the members' addresses, and chooses among them. See node_list.h. */
#include "tools/backup/archive/node_list.h"

#include "base/clock.h"
#include "base/text.h"

#include <stdio.h>

#define RETURN_US 300000000

/* The lines of CLUSTER NODES are "ID HOST:PORT@...". The workers of a node have consecutive ports, and one is enough. */
static void parse_members(struct node_list *list, struct slice lines)
{
    struct slice last_host = slice_str("");
    uint64_t last_port = 0, port;

    for (list->count = 0; lines.len > 0 && list->count < NODE_LIST_MOST;) {
        struct slice line = text_take_until(&lines, '\n');

        text_take_until(&line, ' ');
        struct slice address = text_take_until(&line, '@');
        const uint8_t *colon = memrchr(address.data, ':', address.len);
        struct slice host =
            slice_of(address.data, colon != NULL ? (size_t)(colon - address.data) : 0);

        if (host.len == 0 ||
            !text_parse_u64(slice_of(colon + 1, address.len - host.len - 1), &port))
            continue;
        if (!slice_equal(host, last_host) || port != last_port + 1) {
            struct node_address *member = &list->members[list->count++];

            snprintf(member->host, sizeof member->host, "%.*s", (int)host.len,
                     (const char *)host.data);
            snprintf(member->port, sizeof member->port, "%u", (uint16_t)port);
        }
        last_host = host;
        last_port = port;
    }
}

void node_list_learn(struct node_list *list, struct pipeline *node)
{
    const struct reply *reply;

    pipeline_command(node, 2, (struct slice[]){slice_str("CLUSTER"), slice_str("NODES")});
    if (pipeline_read(node, &reply) == 0 && reply->type == REPLY_STRING)
        parse_members(list, reply->text);
}

void node_list_advance(struct node_turn *turn)
{
    turn->failures++;
    turn->failed_us = clock_mono_us();
}

/* Only the usual address may be reachable from here. A login over a Unix socket must not move to the network. */
void node_list_choose(const struct node_list *list, const struct resp_client_conf *usual,
                      struct node_turn *turn, struct node_choice *choice)
{
    struct node_address *address = &choice->address;

    choice->conf = *usual;
    if (usual->socket != NULL)
        return;
    /* If the usual node still fails, the member that has worked is next. */
    if (clock_mono_us() - turn->failed_us > RETURN_US)
        turn->failures -= turn->failures % 2;
    if (turn->failures % 2 == 1 && list->count > 1) {
        const struct node_address *member = &list->members[turn->failures / 2 % list->count];

        if (strcmp(member->host, usual->host) == 0 && strcmp(member->port, usual->port) == 0)
            turn->failures += 2;
        *address = list->members[turn->failures / 2 % list->count];
    } else {
        snprintf(address->host, sizeof address->host, "%s", usual->host);
        snprintf(address->port, sizeof address->port, "%s", usual->port);
    }
    choice->conf.host = address->host;
    choice->conf.port = address->port;
}
