/* The table of late renewals. Pure. */
#include "core/linearizable/data/data_renewals.h"

#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/limits.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/data/data_request.h"

#include <stdlib.h>

/* An answer is late after this share of the lease's time. The table is empty while the leader is faster. */
#define LATE_SHARE 16

struct data_renewal {
    struct hashmap_node node;
    struct data_renewal *older, *newer;
    uint64_t lease;
    struct data_user
        user; /* all zero, unless it has failed before the leader could check a confined user */
    uint64_t index; /* of its batch while it is unanswered, and 0 when it has ended */
    uint64_t late_ms, ended_ms;
};

static void list_append(struct data_renewal_list *list, struct data_renewal *r)
{
    r->older = list->newest;
    r->newer = NULL;
    *(r->older != NULL ? &r->older->newer : &list->oldest) = r;
    list->newest = r;
}

static void list_remove(struct data_renewal_list *list, struct data_renewal *r)
{
    *(r->older != NULL ? &r->older->newer : &list->oldest) = r->newer;
    *(r->newer != NULL ? &r->newer->older : &list->newest) = r->older;
}

static struct data_renewal_list *list_of(struct data_renewals *all, const struct data_renewal *r)
{
    return r->index != 0 ? &all->unanswered : &all->ended;
}

/* The lease's entry after `r`, or its first if `r` is NULL. */
static struct data_renewal *next_of(const struct data_renewals *all, uint64_t lease,
                                    struct data_renewal *r)
{
    r = r != NULL ? hashmap_find_next(&r->node)
                  : hashmap_find(&all->by_lease, hash64(&lease, sizeof lease));
    while (r != NULL && r->lease != lease)
        r = hashmap_find_next(&r->node);
    return r;
}

static void remove_entry(struct data_renewals *all, struct data_renewal *r)
{
    list_remove(list_of(all, r), r);
    hashmap_remove(&all->by_lease, &r->node);
    free(r);
}

void data_renewals_remove(struct data_renewals *all, uint64_t lease)
{
    for (struct data_renewal *r; (r = next_of(all, lease, NULL)) != NULL;)
        remove_entry(all, r);
}

static void remove_oldest(struct data_renewals *all)
{
    ASSERT(all->by_lease.count > 0);
    remove_entry(all, (all->ended.oldest != NULL ? all->ended : all->unanswered).oldest);
}

void data_renewals_close(struct data_renewals *all)
{
    while (all->by_lease.count > 0)
        remove_oldest(all);
    hashmap_free(&all->by_lease);
}

/* Without memory the lease keeps the deadline in its row. */
static void put(struct data_renewals *all, struct data_renewal fields)
{
    struct data_renewal *r = malloc(sizeof *r), *old = next_of(all, fields.lease, NULL);

    if (r == NULL)
        return;
    while (old != NULL && old->user.id != fields.user.id)
        old = next_of(all, fields.lease, old);
    if (old != NULL)
        remove_entry(all, old);
    if (all->by_lease.count == LIMIT_LEASES)
        remove_oldest(all);
    *r = fields;
    hashmap_add(&all->by_lease, &r->node, hash64(&r->lease, sizeof r->lease));
    list_append(list_of(all, r), r);
}

void data_renewals_add(struct data_renewals *all, uint64_t lease, uint64_t ttl_ms, uint64_t now_ms)
{
    ASSERT(all->index != 0);
    put(all, (struct data_renewal){
                 .lease = lease, .index = all->index, .late_ms = now_ms + ttl_ms / LATE_SHARE});
}

void data_renewals_answer(struct data_renewals *all, uint64_t index, uint64_t now_ms)
{
    for (struct data_renewal *r; (r = all->unanswered.oldest) != NULL && r->index <= index;) {
        list_remove(&all->unanswered, r);
        list_append(&all->ended, r);
        r->index = 0;
        r->ended_ms = now_ms;
        if (now_ms <= r->late_ms)
            remove_entry(all, r);
    }
}

uint64_t data_renewals_ended_ms(const struct data_renewals *all, const struct data_lease *lease,
                                uint64_t now_ms)
{
    uint64_t ended_ms = 0;

    for (struct data_renewal *r = NULL; (r = next_of(all, lease->id, r)) != NULL;)
        if (data_lease_admits(lease, r->user))
            ended_ms = max_u64(ended_ms, r->index != 0 ? now_ms : r->ended_ms);
    return ended_ms;
}

/* Requests that have failed. */

/* A longer request is not searched, because the leader cannot pause here. */
#define SEARCHED_BYTES (1u << 20)

static bool skip_to_commands(struct slice *rest)
{
    struct slice head, skipped;
    uint64_t watches;

    if (!slice_take(rest, 2, &head))
        return false;
    if (head.data[0] != DATA_REQUEST_EXEC)
        return head.data[0] == DATA_REQUEST_COMMAND;
    bool valid = varint_take(rest, &watches);

    for (; valid && watches > 0; watches--)
        valid = varint_take_string(rest, &skipped) && slice_take(rest, DATA_WATCH_BYTES, &skipped);
    return valid;
}

void data_renewals_add_failed(struct data_renewals *all, struct slice request, uint64_t now_ms)
{
    struct data_user sender = data_request_take_user(&request);
    struct data_renewal failed = {.user = sender.is_confined ? sender : (struct data_user){},
                                  .ended_ms = now_ms};
    struct buf words = {0};
    uint32_t argc;
    int64_t lease;

    if (request.len > SEARCHED_BYTES || !skip_to_commands(&request))
        return;
    while (data_request_take_command(&request, &words, &argc) == 0) {
        const struct slice *argv = (const void *)buf_head(&words);

        if (argc == 3 && slice_is_word(argv[0], "cw.lease") && slice_is_word(argv[1], "renew") &&
            number_parse_int64(argv[2], &lease)) {
            failed.lease = (uint64_t)lease;
            put(all, failed);
        }
    }
    buf_free(&words);
}
