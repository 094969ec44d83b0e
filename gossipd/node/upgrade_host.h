/* Stores the state of core/member/member_upgrade.h. It is saved just before the ring, by the same background call. Runs in
 * gossipd. */
#ifndef CLOCKWISE_GOSSIPD_NODE_UPGRADE_HOST_H
#define CLOCKWISE_GOSSIPD_NODE_UPGRADE_HOST_H

#include "store/fs/protocol_file.h"

struct gossipd;

struct upgrade_host {
    struct protocol_record saved, saving;
    uint8_t last_offer; /* this node's, in the saved ring */
    bool guarded;       /* this process has made or verified the guards */
    int status;         /* of the last write */
};

/* After gossipd_load(). Exits if the data directory is too new. */
void upgrade_host_open(struct gossipd *g);

/* The three steps of a save. The second blocks. */
void upgrade_host_prepare(struct gossipd *g);
int upgrade_host_write(struct gossipd *g);
void upgrade_host_written(struct gossipd *g);

/* Apply a reloaded protocol_max, or say why not. */
bool upgrade_host_reload(struct gossipd *g, char *why, size_t size);

/* If another node has reached a version that this one does not speak, name both. Otherwise the text is empty. */
void upgrade_host_explain_refusal(const struct gossipd *g, char *out, size_t size);

#endif
