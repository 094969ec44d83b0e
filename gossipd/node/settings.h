/* Compares the [cluster], [prefix] and [database] settings of members. Runs in gossipd.
 *
 * Each node sends the hash of its settings to a few members every second, in turn. When the hashes of two
 * nodes differ, each sends the other its settings once, as text, so that both can name the difference. */
#ifndef CLOCKWISE_GOSSIPD_NODE_SETTINGS_H
#define CLOCKWISE_GOSSIPD_NODE_SETTINGS_H

#include "core/member/member.h"
#include "gossipd/node/warnings.h"
#include "ipc/control.h"

struct settings;

/* Read the settings from g->conf, and set g->settings the first time. -ERR_NOMEM. */
int settings_configure(struct gossipd *g);
void settings_close(struct gossipd *g);

/* Call once a second. */
void settings_tick(struct gossipd *g);

/* -ERR_FORMAT if the text is malformed. */
int settings_receive(struct gossipd *g, const struct node_id *sender,
                     const struct gossip_SETTINGS *m);

/* Keep worker 0's report on a [database N] section for settings_warnings(). -ERR_FORMAT. */
int settings_take_declared(struct gossipd *g, const struct control_DECLARED *m);

void settings_warnings(struct gossipd *g, warning_fn *each, void *arg);

#endif
