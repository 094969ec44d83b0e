/* Preloaded into a node, it diverts the traffic for other data centres to the relay: see wan.h.
 *
 * CLOCKWISE_WAN_PORTS names the port table, CLOCKWISE_WAN_SITE the node's data centre, and CLOCKWISE_WAN_RELAY the relay's port. */
#include "tests/wan/wan.h"

#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>

static const uint8_t *dc_of_port;
static unsigned own_dc;
static uint16_t relay_port;
static typeof(connect) *real_connect;
static typeof(sendto) *real_sendto;
static typeof(recvfrom) *real_recvfrom;

__attribute__((constructor)) static void start(void)
{
    const char *ports = getenv("CLOCKWISE_WAN_PORTS"), *dc = getenv("CLOCKWISE_WAN_SITE"),
               *relay = getenv("CLOCKWISE_WAN_RELAY");

    real_connect = dlsym(RTLD_NEXT, "connect");
    real_sendto = dlsym(RTLD_NEXT, "sendto");
    real_recvfrom = dlsym(RTLD_NEXT, "recvfrom");
    if (ports == NULL || dc == NULL || relay == NULL ||
        (dc_of_port = wan_map_ports(ports)) == NULL) {
        fputs("wan-shim: no port table; start the node with scripts/cluster\n", stderr);
        _exit(1);
    }
    own_dc = (unsigned)strtoul(dc, NULL, 10);
    relay_port = (uint16_t)strtoul(relay, NULL, 10);
}

/* The port of an address in another data centre, or 0. */
static uint16_t remote_port(const struct sockaddr_in *a, socklen_t len)
{
    if (a == NULL || len < sizeof *a || a->sin_family != AF_INET ||
        a->sin_addr.s_addr != htonl(INADDR_LOOPBACK))
        return 0;
    uint16_t port = ntohs(a->sin_port);

    return dc_of_port[port] != 0 && dc_of_port[port] != own_dc ? port : 0;
}

static struct sockaddr_in relay_for(uint16_t port)
{
    return wan_address(wan_relay_host(own_dc, dc_of_port[port]), relay_port);
}

int connect(int fd, __CONST_SOCKADDR_ARG to, socklen_t len)
{
    uint16_t port = remote_port(to.__sockaddr_in__, len);
    const int on = 1;

    if (port == 0)
        return real_connect(fd, to, len);
    struct sockaddr_in source = wan_address(wan_host_of_port(port), 0), relay = relay_for(port);

    setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &on, sizeof on);
    if (bind(fd, &source, sizeof source) != 0)
        return -1;
    return real_connect(fd, &relay, sizeof relay);
}

ssize_t sendto(int fd, const void *data, size_t size, int flags, __CONST_SOCKADDR_ARG to,
               socklen_t len)
{
    uint16_t port = remote_port(to.__sockaddr_in__, len);

    if (port == 0)
        return real_sendto(fd, data, size, flags, to, len);
    return wan_send_as(fd, port, relay_for(port), data, size, flags);
}

ssize_t recvfrom(int fd, void *restrict data, size_t size, int flags, __SOCKADDR_ARG from,
                 socklen_t *restrict len)
{
    ssize_t n = real_recvfrom(fd, data, size, flags, from, len);
    struct sockaddr_in *a = from.__sockaddr_in__;

    if (n >= 0 && a != NULL && *len == sizeof *a && a->sin_family == AF_INET &&
        wan_port_of_host(a) != 0)
        *a = wan_address(INADDR_LOOPBACK, wan_port_of_host(a));
    return n;
}
