/* Fuzz target: what other gossipds say, behind the envelope. The input is a sequence of gossip messages,
 * said by one of a few members, with time passing in between. Whatever it is, the view made of it
 * is valid and nothing grows beyond its bounds. */
#include "core/member/group_bootstrap.h"
#include "core/member/member_datacenter.h"
#include "core/member/shard_map.h"
#include "ipc/msg_codec.h"

#include <stdio.h>
#include <stdlib.h>

#define FEW 12 /* rows: so few that they are soon all taken */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct membership members;
static struct group_bootstrap founding;
static struct shard_gossip shards;
static void *memory;
static struct ring_view view;

static void require(bool ok)
{
    if (!ok)
        abort();
}

static unsigned hear(void *arg, const char *address, uint16_t port, const struct gossip *list,
                     unsigned must, unsigned count)
{
    struct buf b = {0};

    (void)arg, (void)port;
    require(memchr(address, 0, LIMIT_ADDR) != NULL && must <= count);
    for (unsigned i = 0; i < count; i++)
        require(msg_codec_encode_gossip(&list[i], &b) == 0);
    buf_free(&b);
    return must + (count - must) / 2;
}

static void no_sync(void *arg, const char *address, uint16_t port)
{
    (void)arg, (void)address;
    require(port != 0);
}

static void stream(void *arg, const char *address, uint16_t port, const struct gossip *list,
                   unsigned count)
{
    require(hear(arg, address, port, list, count, count) == count);
}

static void told(void *arg, const struct gossip *g)
{
    require(hear(arg, "10.0.0.2", 1, g, 1, 1) == 1);
}

static void no_change(void *arg, enum member_changed what)
{
    (void)arg, (void)what;
}

static void no_refusal(void *arg, const char *text)
{
    (void)arg, (void)text;
}

static void place(void *arg, struct group_bootstrap_voters *out)
{
    (void)arg;
    out->count[1] = 1;
}

static void start_job(void *arg, const struct group_bootstrap_job *job)
{
    (void)arg;
    for (uint32_t group = 0; group < LIMIT_DATABASES; group++)
        require(job->voter_count[group] <= LIMIT_REPLICAS);
}

static void ignore_refusal(void *arg, enum group_bootstrap_refusal why,
                           const struct founding_record *record)
{
    (void)arg, (void)why, (void)record;
}

/* No input could guess the nonce, so an odd echo stands for it. */
static void take_founding(const struct node_id *sender, struct gossip_FOUNDING *m, uint64_t now_us)
{
    if (m->echo & 1)
        m->echo = founding.nonce;
    (void)group_bootstrap_receive(&founding, sender, m);
    require(group_bootstrap_step(&founding, now_us) > now_us);
    if (founding.busy)
        group_bootstrap_job_done(&founding, 0, now_us);
}

static void take_shards(const struct node_id *sender, const struct gossip_SHARDS *m,
                        uint64_t now_us)
{
    (void)shard_map_receive(&shards, sender, m);
    shard_map_set_founding(&shards, m->founding % 4);
    shard_map_set_published(&shards, &shards.map);
    require(shard_map_step(&shards, now_us) > now_us);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        require(ring_shards_valid(shards.map.databases[db]));
}

static void begin(bool labelled)
{
    const struct group_bootstrap_host group_bootstrap_host = {
        .place = place, .start_job = start_job, .refuse = ignore_refusal};
    const struct member_host host = {.send = hear,
                                     .sync = no_sync,
                                     .stream = stream,
                                     .changed = no_change,
                                     .refused = no_refusal};
    struct member_conf conf = {.q_bits = 3,
                               .n = 3,
                               .probe_interval_us = 1000000,
                               .probe_timeout_us = 300000,
                               .suspicion_us = 5000000,
                               .seed_count = 2};
    struct member self = {.id = {{1}}, .port = 1, .gossip_port = 1, .workers = 2, .weight = 100};

    for (uint16_t i = 0; i < 2; i++) {
        snprintf(conf.seeds[i].address, sizeof conf.seeds[i].address, "10.0.0.%u", i + 1u);
        conf.seeds[i].port = 1;
    }
    snprintf(self.name, sizeof self.name, "a");
    snprintf(self.address, sizeof self.address, "10.0.0.1");
    snprintf(self.datacenter, sizeof self.datacenter, "%s", labelled ? "x" : "");
    free(memory);
    memory = malloc(member_memory(FEW));
    member_init(&members, memory, FEW, &conf, &host, &self, 1000, 1);
    group_bootstrap_init(&founding, &members, &group_bootstrap_host, 2, &(struct founding_saved){0},
                         1);
    shard_map_init(&shards, &members, &(struct shard_map){0}, 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice in = slice_of(data, size);
    uint64_t now_us = 1000000;
    struct gossip g;

    begin(size > 0 && (data[0] & 16));
    while (in.len > 2) {
        uint8_t who = in.data[0];
        struct node_id sender = {{(uint8_t)(who & 7)}};
        struct member_endpoint from = {.address = "10.0.0.2", .port = (uint16_t)(who >> 6)};

        now_us += (uint64_t)in.data[1] * 10000;
        in.data += 2;
        in.len -= 2;
        if (who & 8)
            member_step(&members, now_us);
        if (who & 8)
            member_datacenter_step(&members, who & 1, 0, now_us);
        if (who & 32)
            member_tell(&members, who % 3, told, NULL);
        if (who & 16)
            member_hint_down(&members, &sender, now_us);
        if (msg_codec_next_gossip(&in, &g) != 0)
            break;
        if (g.kind == GOSSIP_FOUNDING)
            take_founding(&sender, &g.u.FOUNDING, now_us);
        else if (g.kind == GOSSIP_SHARDS)
            take_shards(&sender, &g.u.SHARDS, now_us);
        else
            (void)member_receive(&members, &sender, &from, &g, now_us);
        require(members.count >= 1 && members.count <= FEW);
        require(members.row[0].m.state == MEMBER_ALIVE);
    }
    for (int i = 0; i < 10; i++) {
        uint64_t next = member_step(&members, now_us);

        require(next > now_us);
        now_us = next;
    }
    memset(&view, 0, sizeof view);
    member_view(&members, &view);
    require(members.ring.epoch == 0 || ring_view_valid(&view));
    return 0;
}
