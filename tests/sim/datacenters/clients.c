/* Who uses which key in which data centre. Most keys rest for long between bursts of writes, so that watermarks pass them.
 * An auditor reads all keys everywhere, often with another client's context as AFTER. See datacenters.h. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/sim/datacenters/datacenters.h"

#include "base/hash.h"

unsigned dc_pick_node(struct sim *s, unsigned near)
{
    const struct dc *dc = dc_of(s, near);
    unsigned n = dc->first + (unsigned)rand_below(sim_rand(s), dc->nodes);

    return dc_own_ring(s, n)->epoch != 0 && n != dc->dead ? n : dc->first;
}

static unsigned any_node(struct sim *s)
{
    return dc_pick_node(s, (unsigned)rand_below(sim_rand(s), s->nodes));
}

unsigned dc_pick_retry(struct sim *s, unsigned home)
{
    return sim_percent(s, 20) ? any_node(s) : dc_pick_node(s, home);
}

static bool is_in_burst(const struct sim *s, unsigned dc, unsigned k)
{
    uint64_t words[3] = {s->now / SEC(1), dc, k};

    return hash64_seed(words, sizeof words, s->options.seed) % (12 * s->dcs->count) == 0;
}

/* One hot strict key is used in a single data centre. */
static bool may_use(const struct sim *s, const struct client *c, unsigned k)
{
    unsigned dc = s->node[c->home].site;

    if (s->key[k].cart != (c->kind == CLIENT_CART) || s->key[k].event_count >= SIM_EVENTS - 100)
        return false;
    return k < DC_HOT_KEYS ? k != DC_HOT_KEYS - 1 || dc == s->dcs->anchor : is_in_burst(s, dc, k);
}

bool dc_pick_key(struct sim *s, struct client *c)
{
    const struct node *home = &s->node[c->home];
    bool served = home->up && datacenter_serves(&home->view.datacenters[0]);
    unsigned usable[SIM_KEYS], count = 0;

    if (sim_percent(s, served ? 3 : 60))
        c->home = (uint16_t)any_node(s);
    for (unsigned k = 0; k < s->keys; k++)
        if (may_use(s, c, k))
            usable[count++] = k;
    if (count > 0)
        c->key = (uint16_t)usable[sim_percent(s, 40) ? count - 1 : rand_below(sim_rand(s), count)];
    return count > 0;
}

unsigned dc_delete_percent(const struct sim *s, unsigned key)
{
    (void)s;
    return key < DC_HOT_KEYS ? 15 : 50;
}

static void audit(struct sim *s, const struct event *e)
{
    const struct client *c = &s->client[rand_below(sim_rand(s), s->clients)];
    bool after = sim_percent(s, 50);
    unsigned k = after ? c->key : (unsigned)rand_below(sim_rand(s), s->keys);
    const struct session *session = &c->session[k];

    (void)e;
    if (s->dcs->retired)
        return;
    sim_after(s, sim_range(s, 0, s->chaos ? MS(100) : MS(400)), audit, NULL, 0, 0);
    after = after && session->known;
    struct request *r = client_check_after(
        s, k, any_node(s), slice_of(session->context, after ? session->context_len : 0));

    if (after)
        r->due = session->seen;
}

void dc_start_clients(struct sim *s, uint64_t duration)
{
    s->clients = (unsigned)sim_range(s, 2 * s->dcs->count, SIM_CLIENTS);
    s->ops_left = s->options.ops != 0 ? s->options.ops : (unsigned)sim_range(s, 400, 1000);
    s->think_us = 2 * duration * s->clients / s->ops_left;
    for (unsigned i = 0; i < s->clients; i++) {
        s->client[i].kind = (uint8_t)(i % CLIENT_KINDS);
        s->client[i].home = (uint16_t)any_node(s);
        client_start(s, i);
    }
    sim_after(s, 0, audit, NULL, 0, 0);
}
