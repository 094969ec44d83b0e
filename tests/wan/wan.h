/* The network between the data centres of scripts/cluster: a delay, and cuts. It needs no privileges.
 *
 * All nodes listen on 127.0.0.1. shim.c is preloaded into them, and diverts what they send to a port of another data centre
 * to relay.c. Clients, and traffic within a data centre, never pass the relay. Loopback addresses carry the route:
 *
 *   127.0.1.XY   the relay, for traffic from data centre X to data centre Y (one hexadecimal digit each)
 *   127.1.P.P    as a source address: the node's port P that the traffic is for, or that it came from
 *
 * The port table is a file with one byte for each port: the data centre that listens there, counted from 1, or 0. */
#ifndef CLOCKWISE_TESTS_WAN_H
#define CLOCKWISE_TESTS_WAN_H

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

#define WAN_DCS   8 /* a data centre that has been destroyed keeps its number */
#define WAN_PORTS 65536

static inline struct sockaddr_in wan_address(uint32_t host, uint16_t port)
{
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(host)};
}

static inline uint32_t wan_relay_host(unsigned from, unsigned to)
{
    return 0x7f000100u | from << 4 | to;
}

static inline uint32_t wan_host_of_port(uint16_t port)
{
    return 0x7f010000u | port;
}

/* The port that a source address stands for, or 0. */
static inline uint16_t wan_port_of_host(const struct sockaddr_in *a)
{
    uint32_t host = ntohl(a->sin_addr.s_addr);

    return host >> 16 == 0x7f01 ? (uint16_t)host : 0;
}

/* NULL if the file cannot be mapped. */
static inline const uint8_t *wan_map_ports(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0)
        return NULL;
    void *table = mmap(NULL, WAN_PORTS, PROT_READ, MAP_SHARED, fd, 0);

    close(fd);
    return table == MAP_FAILED ? NULL : table;
}

/* Send a datagram from the source address that stands for `port`. */
static inline ssize_t wan_send_as(int fd, uint16_t port, struct sockaddr_in to, const void *data,
                                  size_t len, int flags)
{
    struct in_pktinfo source = {.ipi_spec_dst.s_addr = htonl(wan_host_of_port(port))};
    alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof source)] = {0};
    struct iovec part = {(void *)data, len};
    struct msghdr m = {.msg_name = &to,
                       .msg_namelen = sizeof to,
                       .msg_iov = &part,
                       .msg_iovlen = 1,
                       .msg_control = control,
                       .msg_controllen = sizeof control};
    struct cmsghdr *c = CMSG_FIRSTHDR(&m);

    c->cmsg_level = IPPROTO_IP;
    c->cmsg_type = IP_PKTINFO;
    c->cmsg_len = CMSG_LEN(sizeof source);
    memcpy(CMSG_DATA(c), &source, sizeof source);
    return sendmsg(fd, &m, flags);
}

#endif
