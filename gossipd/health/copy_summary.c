/* Collects and describes the running copies. See copy_summary.h. */
#include "gossipd/health/copy_summary.h"

#include "base/number.h"
#include "base/table.h"
#include "gossipd/health/admin_finding.h"
#include "gossipd/health/split_summary.h"

#define MARK_US      10000000ull
#define COPIES_SHOWN 8 /* in text */

/* A rate covers the time since the older of two marks. gossipd has one thread. */
static struct meter {
    struct mark {
        uint64_t at_us;
        struct status_copy copy;
    } older, newer;
} meters[STATUS_COPIES];

static bool is_same_copy(const struct status_copy *a, const struct status_copy *b)
{
    return a->kind == b->kind && a->database == b->database && strcmp(a->node, b->node) == 0;
}

/* A new copy takes the meter that has been unused for longest. */
static struct meter *meter_of(const struct mark *now)
{
    struct meter *oldest = meters;

    for (struct meter *m = meters; m < meters + STATUS_COPIES; m++) {
        if (is_same_copy(&m->newer.copy, &now->copy) && now->at_us < m->newer.at_us + 3 * MARK_US)
            return m;
        if (m->newer.at_us < oldest->newer.at_us)
            oldest = m;
    }
    *oldest = (struct meter){*now, *now};
    return oldest;
}

static void measure(struct status_copy *c, uint64_t now_us)
{
    const struct mark now = {now_us, *c};
    struct meter *m = meter_of(&now);

    if (now_us >= m->newer.at_us + MARK_US)
        *m = (struct meter){m->newer, now};
    const struct status_copy *then = &m->older.copy;
    /* A shard that is complete leaves both sums, so only the bytes left show its progress. */
    uint64_t bytes = max_u64(c->done_bytes - min_u64(c->done_bytes, then->done_bytes),
                             then->left_bytes - min_u64(then->left_bytes, c->left_bytes));

    c->bytes_per_s = bytes * 1000 / max_u64(1000, (now_us - m->older.at_us) / 1000);
    c->left_s = c->bytes_per_s != 0 ? (c->left_bytes + c->bytes_per_s - 1) / c->bytes_per_s : 0;
}

static void add(struct health *h, struct status_copy copy, const char *node)
{
    struct status_copies *all = &h->copies_running;
    struct status_copy *c = all->list;

    snprintf(copy.node, sizeof copy.node, "%s", node);
    while (c < all->list + all->count && !is_same_copy(c, &copy))
        c++;
    if (c < all->list + all->count) {
        c->done_bytes += copy.done_bytes;
        c->left_bytes += copy.left_bytes;
        c->restarts += copy.restarts;
        c->slow |= copy.slow;
        c->released |= copy.released;
    } else if (all->count < STATUS_COPIES) {
        all->list[all->count++] = copy;
    }
}

static void add_partitions(struct health *h, uint16_t member)
{
    const struct report *r = h->report[member];

    if (r == NULL || r->copy.done_bytes + r->copy.left_bytes == 0)
        return;
    const struct status_copy copy = {.kind = COPY_PARTITIONS,
                                     .done_bytes = r->copy.done_bytes,
                                     .left_bytes = r->copy.left_bytes,
                                     .restarts = r->copy.restarts};

    add(h, copy, h->view.members[member].name);
}

static void add_snapshots(struct health *h, struct group_id group)
{
    const struct group_status *leader = h->groups[group.number].best;

    for (uint32_t i = 0; leader != NULL && i < leader->copy_count; i++) {
        const struct group_copy_progress *p = &leader->copies[i];
        uint16_t member = ring_find_anywhere(&h->view, &leader->members[p->member].node);
        const struct status_copy copy = {.kind = COPY_SNAPSHOT,
                                         .database = group_database(group),
                                         .done_bytes = p->done_bytes,
                                         .left_bytes = p->left_bytes,
                                         .restarts = p->restarts,
                                         .slow = p->slow,
                                         .released = p->released};

        if (member != RING_NO_OWNER &&
            (p->done_bytes > 0 || h->view.members[member].state < MEMBER_FAULTY))
            add(h, copy, h->view.members[member].name);
    }
}

static void add_split(struct health *h, uint32_t db)
{
    struct split_summary split;

    split_summary_make(h, db, &split);
    if (split.state != SPLIT_COPYING)
        return;
    const struct status_copy copy = {.kind = COPY_SPLIT,
                                     .database = db,
                                     .done_bytes = split.read_bytes,
                                     .left_bytes = split.total_bytes - split.read_bytes,
                                     .restarts = h->groups[db].best->split.restarts};

    add(h, copy, "");
}

static const char *describe(const struct status_copy *c, char out[WARNING_TEXT])
{
    char done[TABLE_NUMBER], left[TABLE_NUMBER], rate[TABLE_NUMBER], time[TABLE_NUMBER];
    char outlook[2 * TABLE_NUMBER] = "time left unknown";

    if (c->left_s != 0)
        snprintf(outlook, sizeof outlook, "about %s to go",
                 number_duration(time, c->left_s * 1000));
    else if (c->kind == COPY_SNAPSHOT && c->left_bytes == 0)
        snprintf(outlook, sizeof outlook, "catching up with the log");
    snprintf(out, WARNING_TEXT,
             "copying database %u to %s: %s done, %s left, %s/s, %s, %u restart%s", c->database,
             c->kind == COPY_SPLIT ? "its new shards" : c->node, number_bytes(done, c->done_bytes),
             number_bytes(left, c->left_bytes), number_bytes(rate, c->bytes_per_s), outlook,
             c->restarts, c->restarts == 1 ? "" : "s");
    return out;
}

void copy_summary_check(struct health *h, uint64_t now_us)
{
    char text[WARNING_TEXT];
    uint32_t slow = 0;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        add_partitions(h, i);
    if (health_is_joined(h) && h->view.groups.founding != 0)
        GROUP_FOR_OPEN (group, &h->view)
            add_snapshots(h, group);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        add_split(h, db);
    for (uint32_t i = 0; i < h->copies_running.count; i++) {
        struct status_copy *c = &h->copies_running.list[i];

        measure(c, now_us);
        if (i < COPIES_SHOWN)
            admin_finding_add(h, HEALTH_OK, SAFE, "%s", describe(c, text));
        if (!c->slow || slow++ >= COPIES_SHOWN)
            continue;
        if (c->released)
            admin_finding_add(h, HEALTH_DEGRADED, SAFE,
                              "%s is too slow for the writes to database %u, which no longer wait "
                              "for it: check its disk and network, or reduce the load",
                              c->node, c->database);
        else
            admin_finding_add(
                h, HEALTH_DEGRADED, SAFE,
                "%s receives its copy of database %u too slowly, or not at all: check "
                "its disk and network, and snapshot_rate",
                c->node, c->database);
    }
}

void copy_summary_print(const struct health *h, FILE *out)
{
    char text[WARNING_TEXT];

    for (uint32_t i = 0; i < h->copies_running.count && i < COPIES_SHOWN; i++)
        fprintf(out, "; %s", describe(&h->copies_running.list[i], text));
}

void copy_summary_json(const struct health *h, struct json *j)
{
    json_array(j, "transfers");
    for (uint32_t i = 0; i < h->copies_running.count; i++) {
        const struct status_copy *c = &h->copies_running.list[i];

        json_object(j, NULL);
        json_text(j, "kind", status_seg_copy_name(c->kind));
        json_number(j, "database", c->database);
        json_text(j, "to", c->node);
        json_number(j, "done_bytes", c->done_bytes);
        json_number(j, "left_bytes", c->left_bytes);
        json_number(j, "bytes_per_s", c->bytes_per_s);
        json_number(j, "eta_s", c->left_s);
        json_number(j, "restarts", c->restarts);
        json_bool(j, "slow", c->slow != 0);
        json_bool(j, "released", c->released != 0);
        json_end(j);
    }
    json_end(j);
}
