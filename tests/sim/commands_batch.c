/* Batches of restored objects and of deletes (core/available/coord/coord_batch.h). Whatever a batch confirms must be as safe as after a
 * single write. See commands.h. */
#include "tests/sim/commands.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/coord/coord_batch.h"
#include "core/available/object/object_backup.h"

#define NOTICED_US MS(1500)

enum { OLD = 1, MISSED = 2, RESTORED = 3 };

struct scene {
    struct sim *s;
    unsigned keys[SIM_KEYS], count; /* of one partition, and one more key, by position */
    unsigned first;                 /* of that partition */
    bool confirmed[SIM_KEYS];
    bool forges; /* the last row has another timestamp than its batch */
};

static void choose_keys(struct scene *x)
{
    struct sim *s = x->s;
    unsigned counts[SIM_PARTITIONS] = {0};
    bool has_stranger = false;

    for (unsigned k = 0; k < s->keys; k++)
        if (++counts[s->key[k].partition] > counts[s->key[x->first].partition])
            x->first = k;
    for (unsigned k = 0; k < s->keys; k++) {
        bool is_stranger = s->key[k].partition != s->key[x->first].partition;
        struct position pos = position_of(s->key[k].slice);
        unsigned at = x->count;

        if (is_stranger && has_stranger)
            continue;
        has_stranger |= is_stranger;
        for (; at > 0; at--) {
            struct position before = position_of(s->key[x->keys[at - 1]].slice);

            if (position_compare(&before, &pos) < 0)
                break;
            x->keys[at] = x->keys[at - 1];
        }
        x->keys[at] = k;
        x->count++;
    }
}

static void make_object(struct slice key, uint64_t time, struct buf *out)
{
    static struct object empty;
    uint32_t value = RESTORED;
    struct buf siblings = {0};
    struct dot last;

    object_empty(&empty, key);
    buf_clear(out);
    ASSERT(object_backup_add(&siblings, &(struct object_backup_sibling){OBJECT_BACKUP_VALUE, 0,
                                                                        slice_of(&value, 4)}) == 0);
    ASSERT(object_backup_restore(&empty, 0, buf_slice(&siblings), time, out, &last) == 0);
    buf_free(&siblings);
}

static unsigned durable_copies(struct sim *s, unsigned k, bool deleted)
{
    static struct object o;
    struct sibling winner;
    unsigned copies = 0;

    for (unsigned n = 0; n < s->nodes; n++) {
        const struct blob *b = s->node[n].disk.durable.object[k];

        if (b == NULL)
            continue;
        ASSERT(object_open(&o, slice_of(b->bytes, b->len)) == 0);
        copies += deleted ? o.first.flags & SIBLING_TOMBSTONE || o.sibling_count > 1
                          : object_winner(&o, 0, &winner, NULL) && winner.value.data[0] == RESTORED;
    }
    return copies;
}

/* Returns how many keys it has confirmed. */
static unsigned run_batch(struct scene *x, bool deletes, unsigned node)
{
    struct sim *s = x->s;
    struct object_batch_head head = {.time = deletes ? 0 : node_wall_ms(s, node) << 16 | 1};
    struct object_batch_writer writer;
    struct buf bytes = {0}, object = {0};
    unsigned confirmed = 0;

    object_batch_begin(&writer, &bytes, head);
    for (unsigned i = 0; i < x->count; i++) {
        struct slice key = s->key[x->keys[i]].slice;

        if (!deletes)
            make_object(key, head.time + (x->forges && i == x->count - 1), &object);
        ASSERT(object_batch_add(
            &writer,
            &(struct object_row){position_of(key), key, stored_value_plain(buf_slice(&object))}));
    }
    ASSERT(row_batch_end(&writer.batch) == 0);
    struct msg_PUT put = {.key = s->key[x->first].slice,
                          .value = buf_slice(&bytes),
                          .op = PUT_BATCH,
                          .flags = deletes ? PUT_IF_EXISTS : 0};
    const struct request *r = client_check_command(s, x->first, node, &put);

    while (!r->replied && s->checks_waiting > 0)
        sim_run_until(s, s->now + 10);
    if (!r->replied || r->status != (x->forges ? -ERR_INVAL : 0))
        sim_fail(s, "a batch with a quorum has ended with %s", err_name(r->status));
    struct slice marks = coord_batch_confirmed(&(struct coord_reply){
        .flags = r->flags, .context = slice_of(r->reply_context->bytes, r->reply_context->len)});

    for (unsigned i = 0; i < x->count; i++) {
        unsigned k = x->keys[i], copies = durable_copies(s, k, deletes);

        confirmed += x->confirmed[i] = coord_batch_confirms(marks, i);
        if (x->confirmed[i] && copies < 2)
            sim_fail(s, "%s: a batch has confirmed a write of which there are %u durable copies",
                     s->key[k].name, copies);
    }
    client_check_wait(s);
    buf_free(&bytes);
    buf_free(&object);
    return confirmed;
}

static unsigned live_node(struct scene *x, unsigned down)
{
    return (down + (unsigned)sim_range(x->s, 1, x->s->nodes - 1)) % x->s->nodes;
}

/* Hints alone must make the replica that was down equal to the others. */
static void check_catch_up(struct scene *x, unsigned down)
{
    struct sim *s = x->s;
    unsigned other = command_replica(s, x->first, down == command_replica(s, x->first, 0));

    node_start(s, down);
    sim_run_until(s, s->now + SEC(4));
    for (unsigned i = 0; i < x->count; i++) {
        const struct blob *a = s->node[down].disk.live.object[x->keys[i]],
                          *b = s->node[other].disk.live.object[x->keys[i]];

        if (x->confirmed[i] &&
            (a == NULL || !slice_equal(slice_of(a->bytes, a->len), slice_of(b->bytes, b->len))))
            sim_fail(s, "%s: a replica that was down has not received the write of a batch",
                     s->key[x->keys[i]].name);
    }
}

static void check_forgery(struct scene *x)
{
    struct sim *s = x->s;

    x->forges = true;
    run_batch(x, false, (unsigned)rand_below(sim_rand(s), s->nodes));
    x->forges = false;
    sim_run_until(s, s->now + MS(200));
    for (unsigned i = 0; i < x->count; i++)
        if (durable_copies(s, x->keys[i], false) > 0)
            sim_fail(s, "%s: a row of a forged batch is stored", s->key[x->keys[i]].name);
}

static void check_restore(struct scene *x)
{
    struct sim *s = x->s;
    unsigned down = command_replica(s, x->first, (unsigned)sim_range(s, 0, 2));
    bool crashes = sim_percent(s, 60);
    uint32_t live;

    command_reset_key(s, x->first, (struct key_state){OLD, 0});
    if (crashes)
        node_crash(s, down);
    for (uint64_t attempts = sim_range(s, 1, 2); attempts > 0; attempts--) {
        sim_run_until(s, s->now + NOTICED_US); /* more than the clocks differ */
        if (run_batch(x, false, live_node(x, down)) != x->count - 1)
            sim_fail(s, "a restored batch has not confirmed just the keys of its partition");
    }
    if (crashes)
        check_catch_up(x, down);
    for (unsigned i = 0; i < x->count; i++) {
        struct command get = {.kind = COMMAND_GET, .replicas = 3};

        if (!x->confirmed[i])
            continue;
        command_must_run(s, &get, x->keys[i], down);
        if (command_seen(s, &get, &live).value != RESTORED || live != 1)
            sim_fail(s, "%s: a restored key has %u siblings", s->key[x->keys[i]].name, live);
    }
}

/* The coordinator has missed an acknowledged write. */
static void check_missed_write(struct scene *x)
{
    struct sim *s = x->s;
    struct command set = {.kind = COMMAND_SET, .to.value = MISSED};
    struct command get = {.kind = COMMAND_GET, .replicas = 3};
    unsigned first = command_replica(s, x->first, 0);

    s->chaos = true; /* no hint is delivered */
    node_crash(s, first);
    sim_run_until(s, s->now + NOTICED_US);
    command_must_run(s, &set, x->first, command_replica(s, x->first, 1));
    node_start(s, first);
    sim_run_until(s, s->now + (s->nodes == 3 ? MS(200) : SEC(4)));
    bool confirms = run_batch(x, true, first) > 0;

    s->chaos = false;
    sim_run_until(s, s->now + SEC(2));
    command_must_run(s, &get, x->first, first);
    if (confirms && command_seen(s, &get, NULL).value != 0)
        sim_fail(s, "%s: a value has survived a delete that a batch has confirmed",
                 s->key[x->first].name);
}

static void check_delete(struct scene *x)
{
    struct sim *s = x->s;
    unsigned down = command_replica(s, x->first, (unsigned)sim_range(s, 0, 2));

    for (unsigned i = 0; i < x->count; i++)
        command_reset_key(s, x->keys[i], (struct key_state){OLD, 0});
    node_crash(s, down);
    sim_run_until(s, s->now + NOTICED_US);
    /* With fallbacks, a coordinator may insist on a read. */
    if (run_batch(x, true, live_node(x, down)) != x->count - 1 && s->nodes == 3)
        sim_fail(s, "a batch of deletes has not confirmed just the keys of its partition");
    check_catch_up(x, down);
    for (unsigned i = 0; i < x->count; i++) {
        struct command get = {.kind = COMMAND_GET};

        command_must_run(s, &get, x->keys[i], down);
        if (x->confirmed[i] && command_seen(s, &get, NULL).value != 0)
            sim_fail(s, "%s: a value has survived a delete that a batch has confirmed",
                     s->key[x->keys[i]].name);
    }
}

uint64_t check_batches(const struct sim_options *options)
{
    struct scene x = {.s = command_start_cluster(options, 0)};

    choose_keys(&x);
    check_forgery(&x);
    check_restore(&x);
    check_delete(&x);
    for (unsigned i = 0; i < x.count; i++)
        command_reset_key(x.s, x.keys[i], (struct key_state){OLD, 0});
    check_missed_write(&x);
    return x.s->trace;
}
