/* Gossips the list of backup archives (core/member/archive_list.h), and saves it. Runs in gossipd.
 *
 * A node sends its own change to all members at once. Each second it also sends the list to one random member, which repairs lost
 * datagrams and informs new nodes. An empty list causes no message and no file.
 *
 *   DATA_DIR/archives   magic(8) checksum(8), and an ARCHIVE message for each entry */
#ifndef CLOCKWISE_GOSSIPD_NODE_ARCHIVES_H
#define CLOCKWISE_GOSSIPD_NODE_ARCHIVES_H

#include "base/buf.h"
#include "core/member/archive_list.h"
#include "core/member/member.h"
#include "ipc/aside.h"

struct gossipd;

struct archives {
    struct archive_list list;
    bool is_unsaved;
    int save_error;
    struct aside disk;
    struct buf saving; /* the background thread reads it */
};

/* Both block. */
void archives_open(struct gossipd *g);
void archives_close(struct gossipd *g);

/* Call it once a second. */
void archives_tick(struct gossipd *g);

/* Make a local change. It chooses the entry's version. */
void archives_update(struct gossipd *g, struct archive_list_entry entry);

/* 0 or -ERR_FORMAT. */
int archives_receive(struct gossipd *g, const struct node_id *sender,
                     const struct gossip_ARCHIVE *m);

#endif
