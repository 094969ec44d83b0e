/* Clients. Every node that believes it leads gets requests. It executes them on speculative rows and
 * holds each reply until its ticket is settled. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/raft/sim.h"

#include "base/varint.h"

/* Room in the log for the entries of Raft itself and of the drills. */
#define LOG_RESERVE 1500
#define LOG_USUAL   4096 /* only the runs of slow.c need more */

void client_arrive(void)
{
    FOR_NODES (n) {
        if (n->raft == NULL || !raft_leading_term(n->raft))
            continue;
        n->requests = 1 + (chance(20) ? (int)below(6) : 0);
        if (n->frozen_until_ms <= world.now_ms)
            node_step(n);
    }
}

static int execute_write(struct node *n, struct held *h)
{
    uint8_t data[DATA_MAX] = {h->row};

    h->value = ++world.next_value;
    store_le64(data + 1, h->value);
    int err = raft_propose(n->raft, slice_of(data, 9 + below(DATA_MAX - 8)), &h->ticket);

    if (err == 0)
        n->speculative[h->row] = h->value;
    return err;
}

static int execute_read(struct node *n, struct held *h)
{
    h->is_read = true;
    h->floor = check_read_floor(n);
    h->value = n->speculative[h->row];
    return raft_read(n->raft, &h->ticket);
}

void client_execute(struct node *n)
{
    int ready = raft_ready(n->raft);
    bool log_has_room = n->disk.cached.last < (uint64_t)(world.slow ? LOG_MAX : LOG_USUAL) -
                                                  (world.chaos ? LOG_RESERVE : 200);

    if (ready != 0 && ready != -ERR_BUSY)
        return;
    if (n->speculative_term != raft_leading_term(n->raft)) {
        n->speculative_term = raft_leading_term(n->raft);
        memcpy(n->speculative, n->state.rows, sizeof n->speculative);
    }
    /* Damage can strike the rows that the speculative ones lie on. */
    if (n->state.damaged)
        memcpy(n->speculative, n->state.rows, sizeof n->speculative);
    for (; n->requests > 0 && n->held_count < HELD_MAX; n->requests--) {
        struct held h = {.row = (uint8_t)below(ROWS)};
        bool writes =
            log_has_room && (world.slow || chance(world.chaos ? world.profile.writes : 50));

        if ((writes ? execute_write(n, &h) : execute_read(n, &h)) == 0)
            n->held[n->held_count++] = h;
    }
}

void client_reply(struct node *n)
{
    int kept = 0;

    for (int i = 0; i < n->held_count; i++) {
        int state = raft_ticket_state(n->raft, &n->held[i].ticket);

        if (state == 0)
            check_reply(n, &n->held[i]);
        else if (state == -ERR_AGAIN)
            n->held[kept++] = n->held[i];
    }
    n->held_count = kept;
}
