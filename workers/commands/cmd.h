/* What the files of commands share beyond call.h. Used by workers. */
#ifndef CLOCKWISE_WORKERS_CMD_H
#define CLOCKWISE_WORKERS_CMD_H

#include "workers/client/call.h"

/* The Redis whose command set and replies clients may expect. */
#define CMD_REDIS_VERSION "7.4.0"

/* INFO's sections of these names, from what all workers have answered (cmd_stats.c). */
void cmd_write_commandstats(const struct pending *p, struct resp_out *text);
void cmd_write_errorstats(const struct pending *p, struct resp_out *text);
void cmd_write_latencystats(const struct pending *p, struct resp_out *text);

/* What INFO says. */
void cmd_get_info(struct call *call, struct worker_info *info);

/* The reply to INFO for a script, which cannot wait: it lacks the sections that ask other workers. */
void cmd_info_in_script(const struct engine *engine, uint32_t database, uint32_t argc,
                        const struct slice *argv, struct resp_out *reply);

/* Is this a name that a connection may have? */
bool cmd_name_ok(struct slice name);

/* CW.IMPORT GATE or CW.RESTORE GATE, with 5 arguments. `kind` is "import" or "restore". */
enum call_result cmd_admin_gate(struct call *call, const char *kind);

/* cmd_backup.c: send the read "NAME DATABASE n SHARD s arguments" to that shard's leader, as "NAME arguments". */
enum call_result cmd_send_to_leader(struct call *call);

/* Name the connection; replies the error and returns false if the name is not allowed. */
bool cmd_set_name(struct call *call, struct slice name);

/* cmd_pubsub.c: the broker for these clients; NULL without memory. */
struct pubsub *cmd_pubsub_open(struct clients *c);

/* May the connection's user have all of its subscriptions? */
bool cmd_pubsub_is_allowed(const struct conn *conn);

/* cmd_sentinel.c: INFO and ROLE on sentinel_port. */
command_fn cmd_sentinel_info, cmd_sentinel_role;

/* ROLE on replica_port, and what that port adds to INFO replication. */
command_fn cmd_sentinel_replica_role;
void cmd_sentinel_write_link(struct resp_out *text, const struct engine *e,
                             const struct worker_info *info);

/* cmd_admin.c: send a request to gossipd (gossipd/admin/admin.h). If that has failed, cmd_admin_failed() replies the error. */
enum call_result cmd_admin_send(struct call *call, struct slice words, pending_answer_fn *answer);
bool cmd_admin_failed(struct pending *p, const struct coord_reply *answer, struct resp_out *out);

/* The password, which is empty or a hash, for the default user: see catalog_wait_change_step(). */
enum call_result cmd_acl_set_password(struct call *call, const char *password);

#endif
