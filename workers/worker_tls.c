/* The certificates of a worker's ports: read at the start, read again on reload. Runs in a worker;
 * blocks for the files. */
#include "workers/worker.h"

#include <stdio.h>

static int read_files(const struct worker *w, enum tls_role role, enum tls_verify verify,
                      struct tls_context **out, char why[TLS_WHY])
{
    struct tls_conf conf = {
        .verify = verify,
        .role = role,
        .allows_1_2 = role == TLS_ROLE_SERVER && w->conf.security.tls_min_version == CONF_TLS_1_2,
        .secret = role == TLS_ROLE_NODE ? w->conf.cluster.secret : NULL,
        .alternate = w->conf.cluster.secret_alternate,
        .accepts_plain = w->conf.security.tls_plaintext != CONF_PLAINTEXT_NONE,
        .connects_plain = w->conf.security.tls_plaintext == CONF_PLAINTEXT_BOTH};

    return tls_context_from_copies(out, &conf, w->conf.node.runtime_dir, why);
}

/* Both or none. */
int worker_tls_open(struct worker *w, char why[TLS_WHY])
{
    static const enum tls_verify of_clients[] = {
        [CONF_AUTH_NO] = TLS_VERIFY_NONE,
        [CONF_AUTH_OPTIONAL] = TLS_VERIFY_OPTIONAL,
        [CONF_AUTH_YES] = TLS_VERIFY_REQUIRED,
    };
    struct tls_context *client = NULL, *peer = NULL;
    int rc = 0;

    if (w->conf.security.tls)
        rc = read_files(w, TLS_ROLE_SERVER, of_clients[w->conf.security.tls_auth_clients], &client,
                        why);
    if (rc == 0 && w->conf.security.tls_cluster)
        rc = read_files(w, TLS_ROLE_NODE, TLS_VERIFY_REQUIRED, &peer, why);
    if (rc != 0) {
        tls_context_free(client);
        return rc;
    }
    tls_context_free(w->client_tls);
    tls_context_free(w->peer_tls);
    w->client_tls = client;
    w->peer_tls = peer;
    return 0;
}

int worker_tls_reload(struct worker *w, char why[TLS_WHY])
{
    char reason[TLS_WHY];
    int rc = worker_tls_open(w, reason);

    if (rc != 0)
        snprintf(why, TLS_WHY, "%s", reason);
    link_set_set_tls(w->links, w->peer_tls);
    return rc;
}
