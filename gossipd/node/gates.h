/* Gossips the table of gates (core/member/gate_table.h), saves it, and shows it to the workers. Runs in gossipd.
 *
 * A node sends its table to each member that has not confirmed the same one. A member answers only with a table that it has
 * published to its workers. An empty table causes no message and no file.
 *
 *   DATA_DIR/gates   magic(8) checksum(8), and the encoded table */
#ifndef CLOCKWISE_GOSSIPD_NODE_GATES_H
#define CLOCKWISE_GOSSIPD_NODE_GATES_H

#include "core/member/gate_table.h"
#include "core/member/member.h"
#include "ipc/aside.h"

#define GATES_HEADER_BYTES 16

struct gossipd;

struct gates {
    struct gate_table table;
    uint64_t confirmed[LIMIT_MEMBERS]; /* by member of the view: a hash of its ID and its table */
    struct gate_table saved; /* or being saved, while the background thread reads `file` */
    uint8_t file[GATES_HEADER_BYTES + GATE_TABLE_BYTES];
    size_t file_len;
    int save_error;
    struct aside disk;
};

/* Both block. */
void gates_open(struct gossipd *g);
void gates_close(struct gossipd *g);

/* Call it once a second, and after a change of the table. Returns whether this node has tried to save the table, and all members
 * that are up have published it. */
bool gates_spread(struct gossipd *g);

/* This node may have restarted, and must learn of a gate before it serves. */
void gates_remind(struct gossipd *g, const struct node_id *node);

/* 0 or -ERR_FORMAT. */
int gates_receive(struct gossipd *g, const struct node_id *sender, const struct gossip_GATES *m);

#endif
