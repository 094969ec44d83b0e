/* The members through which `backup --follow` can go on after a failure. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_NODE_LIST_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_NODE_LIST_H

#include "tools/lib_pipeline.h"

#define NODE_LIST_MOST 64

struct node_address {
    char host[256], port[32];
};

struct node_list {
    struct node_address members[NODE_LIST_MOST];
    size_t count;
};

/* Whose turn it is. All zero means the usual node. */
struct node_turn {
    uint64_t failures, failed_us;
};

/* `conf` points into `address`, so do not copy it. */
struct node_choice {
    struct resp_client_conf conf;
    struct node_address address;
};

/* Without the right to CLUSTER NODES, the list stays as it is. */
void node_list_learn(struct node_list *list, struct pipeline *node);

void node_list_advance(struct node_turn *turn);

/* After each failure, it is another member or `usual`, by turns. Some minutes later, it is `usual` again. */
void node_list_choose(const struct node_list *list, const struct resp_client_conf *usual,
                      struct node_turn *turn, struct node_choice *choice);

#endif
