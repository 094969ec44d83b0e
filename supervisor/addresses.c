/* Resolves the host names in `bind` and `http_bind`. Runs in the supervisor before it opens any listener. */
#include "supervisor/addresses.h"

#include "base/err.h"
#include "ipc/sockaddr.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

bool addresses_is_local(const char *address)
{
    struct sockaddr_storage a;
    socklen_t len = sockaddr_make(address, 0, &a);
    int fd = socket(a.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);

    if (fd < 0)
        return false;
    bool bound = bind(fd, (struct sockaddr *)&a, len) == 0;
    close(fd);
    return bound;
}

/* Add an address unless the list has it. Returns false if the list is full. */
static bool add(struct conf_hosts *list, const char *address)
{
    for (uint32_t i = 0; i < list->count; i++)
        if (strcmp(list->at[i], address) == 0)
            return true;
    if (list->count == CONF_BINDS)
        return false;
    snprintf(list->at[list->count++], CONF_HOST, "%.*s", LIMIT_ADDR, address);
    return true;
}

/* A name may have addresses that this host lacks, such as ::1 for localhost where IPv6 is off. Those
 * are skipped. If the host has none of them, all are kept, so that the failure to listen names one,
 * unless the entry is optional. */
static int add_bind(struct conf_hosts *listen, const char *key, const char *host,
                    char error[CONF_ERROR])
{
    char found[CONF_BINDS][LIMIT_ADDR];
    bool here[CONF_BINDS], any_here = false, optional = host[0] == CONF_OPTIONAL;
    const char *why;
    int count = sockaddr_resolve(host + optional, found, CONF_BINDS, &why);

    if (count < 0) {
        snprintf(error, CONF_ERROR, "%s: cannot resolve %s: %s", key, host, why);
        return count == -ERR_AGAIN ? count : -ERR_INVAL;
    }
    for (int i = 0; i < count; i++) {
        here[i] = (count == 1 && !optional) || addresses_is_local(found[i]);
        any_here |= here[i];
    }
    for (int i = 0; i < count; i++)
        if ((here[i] || !(any_here || optional)) && !add(listen, found[i])) {
            snprintf(error, CONF_ERROR, "%s: the names resolve to more than %d addresses", key,
                     CONF_BINDS);
            return -ERR_INVAL;
        }
    return 0;
}

static int resolve_list(const struct conf_hosts *hosts, const char *key, struct conf_hosts *listen,
                        char error[CONF_ERROR])
{
    int rc = 0;

    for (uint32_t i = 0; rc == 0 && i < hosts->count; i++)
        rc = add_bind(listen, key, hosts->at[i], error);
    if (rc != 0 || listen->count > 0)
        return rc;
    snprintf(error, CONF_ERROR, "%s: this host has none of the addresses", key);
    return -ERR_INVAL;
}

int addresses_resolve(struct conf *c, char error[CONF_ERROR])
{
    struct conf_hosts listen = {0}, announced = {0};
    char found[CONF_BINDS][LIMIT_ADDR];
    const char *why;
    int rc = resolve_list(&c->node.bind, "bind", &listen, error);

    if (rc != 0)
        return rc;
    /* Here announce only chooses among several addresses. gossipd reports a name that does not resolve. */
    if (listen.count > 1 && c->node.announce[0] != 0) {
        int count = sockaddr_resolve(c->node.announce, found, CONF_BINDS, &why);

        for (int i = 0; i < count; i++)
            add(&announced, found[i]);
    }
    return conf_listen_on(c, &listen, &announced, error);
}

int addresses_resolve_http(struct conf *c, char error[CONF_ERROR])
{
    c->http_listen.count = 0;
    return c->node.http_port != 0
               ? resolve_list(&c->node.http_bind, "http_bind", &c->http_listen, error)
               : 0;
}
