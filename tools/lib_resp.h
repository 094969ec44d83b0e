/* A tool's connection to a client port: TCP, TLS or a Unix socket. Opening it blocks, for as long as it
 * was told to. tools/lib_pipeline.h speaks the protocol. */
#ifndef CLOCKWISE_TOOLS_LIB_RESP_H
#define CLOCKWISE_TOOLS_LIB_RESP_H

#include "base/buf.h"
#include "ipc/tls.h"
#include "ipc/wire.h"

#define RESP_WHY       TLS_WHY
#define RESP_TIMED_OUT "timed out waiting for the node"

struct resp_client {
    struct wire wire;
    struct tls_context *tls; /* NULL: plain */
    struct buf in;
    uint32_t timeout_ms; /* of each step */
    char why[RESP_WHY];  /* of the last error */
};

struct resp_client_conf {
    const char *host, *port;
    uint32_t timeout_ms;
    bool tls;
    const char *cert, *key, *ca; /* with tls; may be empty. No ca: the system's authorities */
    const char *server_name;     /* that the certificate must have; NULL: host */
    bool insecure;               /* accept any certificate */
    const char *socket;          /* a Unix socket, in place of host, port and TLS; NULL: none */
    const char *user, *password; /* for pipeline_log_in(); may be NULL */
};

/* Connect. 0 or an error with a reason in c->why. Close it in either case. */
int resp_client_open(struct resp_client *c, const struct resp_client_conf *conf);
void resp_client_close(struct resp_client *c);

#endif
