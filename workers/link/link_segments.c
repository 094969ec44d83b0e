/* Asks the kernel how many segments a link has lost. A bad path may drop only large packets, or only those of some flows,
 * which gossipd's heartbeats would not show. Runs in a worker. */
#include "workers/link/link_impl.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

struct link_segments link_set_take_segments(struct link_set *s, uint16_t member)
{
    struct link *l = link_set_find(s, member, s->member[member].partner);
    struct tcp_info info;
    socklen_t len = sizeof info;

    /* Nothing is taken while TCP backs off, so all retransmissions of an outage fall into one sample. */
    if (l == NULL || l->state != LINK_UP || !l->written ||
        getsockopt(l->wire.fd, IPPROTO_TCP, TCP_INFO, &info, &len) != 0 ||
        len <= offsetof(struct tcp_info, tcpi_dsack_dups) || info.tcpi_retransmits > 0)
        return (struct link_segments){0};
    /* A busy receiver acknowledges late, and then reports the needless retransmission as a duplicate (RFC 2883). */
    int32_t lost = (int32_t)(info.tcpi_total_retrans - info.tcpi_dsack_dups - l->taken.lost);
    struct link_segments fresh = {info.tcpi_data_segs_out - l->taken.sent,
                                  lost > 0 ? (uint32_t)lost : 0};

    l->taken.sent += fresh.sent;
    l->taken.lost += fresh.lost;
    l->written = false;
    return fresh;
}
