/* Every listening socket of the node. The supervisor binds them before it starts anybody and keeps
 * them, so that a crashed worker costs its clients a pause and never a refused connection. */
#ifndef CLOCKWISE_SUPERVISOR_LISTENERS_H
#define CLOCKWISE_SUPERVISOR_LISTENERS_H

#include "conf/conf.h"

#include <stddef.h>

struct listeners {
    int front[CONF_BINDS];    /* one for each listen address */
    int sentinel[CONF_BINDS]; /* likewise, or -1 without sentinel_port */
    int replica[CONF_BINDS];  /* likewise, or -1 without replica_port */
    int client[LIMIT_WORKERS][CONF_BINDS];
    int local; /* the clients' Unix socket, or -1 */
    int peer[LIMIT_WORKERS];
    int wake[LIMIT_WORKERS]; /* eventfds */
    int gossip_udp, gossip_tcp;
    int repair;
    int http[CONF_BINDS]; /* one for each address of http_bind, if http_port is set */
    int notify;           /* Unix datagram socket gossip.sock in the runtime directory */
    int admin; /* Unix stream socket admin.sock there, for workers with administrators' commands */
    uint32_t workers, addresses, http_addresses;
    bool admits_clients;
    char local_path[CONF_SOCKET_PATH]; /* removed at the end; empty if we did not create it */
};

/* Bind the ports, and check that unixsocket is free. The kernel chooses the internal ports that are 0 in *c.
 * It creates no file. 0, or -ERR_* with "address:port: reason" in error; then everything is closed. */
int listeners_open(struct listeners *l, struct conf *c, char *error, size_t error_size);
/* Then bind the Unix sockets, once the directories are locked. */
int listeners_open_unix(struct listeners *l, const struct conf *c, char *error, size_t error_size);
/* The clients' sockets are only bound, and refuse connections, until this call. 0, or -ERR_IO with a reason. */
int listeners_admit_clients(struct listeners *l, char *error, size_t error_size);
/* From now on clients are refused, in every process that has the sockets: of a node that stops they would be taken by
 * the kernel, and served by nobody. */
void listeners_refuse_clients(struct listeners *l);
/* The same for the front port and sentinel_port, which the first call leaves open. */
void listeners_refuse_front(struct listeners *l);
void listeners_close(struct listeners *l);

#endif
