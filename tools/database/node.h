/* What the verbs of `clockwise database` share. The functions return an exit status, and have printed the reason for
 * any but STATUS_OK. */
#ifndef CLOCKWISE_TOOLS_DATABASE_NODE_H
#define CLOCKWISE_TOOLS_DATABASE_NODE_H

#include "tools/lib_pipeline.h"
#include "tools/lib_subcommand.h"

int node_open(struct pipeline *p, const struct resp_client_conf *node);

/* `rc` and `reply` are the result of a read. An error reply is a failure. `lacks` says what an older node cannot do. */
int node_check(const struct pipeline *p, const struct resp_client_conf *node, int rc,
               const struct reply *reply, const char *lacks);

/* The same for the next reply. */
int node_read(struct pipeline *p, const struct resp_client_conf *node, const char *lacks,
              const struct reply **reply);

int node_select(struct pipeline *p, const struct resp_client_conf *node, uint64_t database);
int node_parse_database(const char *text, uint64_t *out);

#endif
