/* Numeric addresses and sockets: the one place that knows both families. */
#ifndef CLOCKWISE_IPC_SOCKADDR_H
#define CLOCKWISE_IPC_SOCKADDR_H

#include "core/limits.h"

#include <stdint.h>
#include <sys/socket.h>

/* Make a socket address of a numeric IPv4 or IPv6 address. Returns its length, 0 if the text is
 * neither. */
socklen_t sockaddr_make(const char *address, uint16_t port, struct sockaddr_storage *out);

/* The address as text, and the port. What is neither family gives "" and 0. */
void sockaddr_read(const struct sockaddr_storage *a, char address[LIMIT_ADDR], uint16_t *port);

/* Resolve a host name or a numeric address into at most max distinct numeric addresses, IPv4 first.
 * Returns their number (at least 1), -ERR_NOTFOUND if the name has none, or -ERR_AGAIN if the resolver
 * failed; *why is then a static text. Thread-safe. BLOCKS for a name: never call it in an event loop. */
int sockaddr_resolve(const char *host, char out[][LIMIT_ADDR], unsigned max, const char **why);

/* Begin a TCP connection. Returns a non-blocking close-on-exec descriptor, the caller's, which becomes
 * writable when the connection stands or has failed (SO_ERROR says which); or -ERR_INVAL for text that
 * is no address, or what the system says. Never blocks. */
int sockaddr_connect(const char *address, uint16_t port);

/* Set the options of a long-lived connection between nodes, at either end. Writes leave at once. The connection fails when
 * the other machine has accepted no data, or answered no keepalive, for about timeout_ms. Otherwise TCP would retransmit at
 * doubling intervals, and stay unusable after an outage for as long again. */
void sockaddr_tune_peer(int fd, uint32_t timeout_ms);

#endif
