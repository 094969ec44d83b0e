/* Answers `clockwise database shard`: see admin_shard.h. */
#include "gossipd/admin/admin_shard.h"

#include "base/number.h"
#include "base/table.h"
#include "core/space/space.h"
#include "gossipd/admin/admin.h"
#include "gossipd/health/shard_advice.h"
#include "gossipd/health/split_summary.h"
#include "ipc/fd_budget.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* A new replica's log takes up to this many times segment_size during the copy. The shards of a database share that. */
#define LOG_SEGMENTS    2
#define LOG_BYTES_LEAST (8u << 20)

struct wish {
    uint32_t database, count;
    bool ordered, unordered; /* neither: the database keeps its choice */
};

static bool parse_number(const char *text, uint32_t most, uint32_t *out)
{
    char *end = NULL;
    unsigned long n = strtoul(text, &end, 10);

    *out = (uint32_t)n;
    return isdigit((unsigned char)text[0]) && *end == 0 && n <= most;
}

static bool read_wish(const struct admin_words *words, const struct ring_view *v, struct wish *w,
                      FILE *out)
{
    const char *order = words->count > 3 ? words->at[3] : "";

    *w = (struct wish){.count = 1,
                       .ordered = strcasecmp(order, "ordered") == 0,
                       .unordered = strcasecmp(order, "unordered") == 0};
    if (words->json || (words->count > 3 && !w->ordered && !w->unordered))
        return admin_fail(out, "usage: %s DB%s", words->at[0],
                          words->count > 2 ? " COUNT [ORDERED|UNORDERED]" : "");
    if (!parse_number(words->at[1], v->groups.databases - 1u, &w->database))
        return admin_fail(out, "the cluster has no database %s", words->at[1]);
    if ((words->count > 2 && !parse_number(words->at[2], LIMIT_SHARDS, &w->count)) ||
        w->count == 0 || (w->count & (w->count - 1)) != 0)
        return admin_fail(out, "the number of shards must be a power of two from 1 to %u",
                          LIMIT_SHARDS);
    if (!group_exists(&v->groups, w->database))
        return admin_fail(out,
                          "database 0 is not linearizable, and the ring already spreads its keys "
                          "over all nodes: only a linearizable database has shards");
    if (v->epoch == 0 || v->self == RING_NO_OWNER)
        return admin_fail(out, "this node is not in a ring: use a member of the cluster");
    return true;
}

/* ---- before ---- */

static bool check_map(const struct ring_view *v, const struct wish *w, FILE *out)
{
    uint32_t shards = group_shards(v, w->database);

    if (w->count < shards)
        return admin_fail(out, "database %u has %u shards, and their number cannot be lowered",
                          w->database, shards);
    if (w->count == shards && shards > 1 &&
        (v->shards[w->database].ordered ? w->unordered : w->ordered))
        return admin_fail(
            out,
            "database %u already has %u shards, %s --ordered: that can change only with "
            "their number. To cancel a split, leave out %s",
            w->database, shards, w->ordered ? "without" : "with",
            w->ordered ? "--ordered" : "--unordered");
    return true;
}

/* Returns the number of new replicas on a member. *busiest is the most on one of its workers. */
static uint32_t count_replicas(const struct health *h, const struct wish *w, uint32_t first,
                               uint16_t member, uint32_t *busiest)
{
    uint32_t by_worker[LIMIT_WORKERS] = {0}, all = 0;

    *busiest = 0;
    for (uint32_t shard = first; shard < w->count; shard++) {
        struct group_id group = group_of_shard(w->database, shard);
        uint32_t *here = &by_worker[group_worker_of(group, h->view.members[member].workers)];

        if (!group_is_placed_on(&h->view, &h->index, group, member))
            continue;
        all++;
        *busiest = (uint32_t)max_u64(*busiest, ++*here);
    }
    return all;
}

static bool check_member(const struct health *h, const struct wish *w, uint16_t member, FILE *out)
{
    const struct member *m = &h->view.members[member];
    const struct report *report = h->report[member];
    uint32_t busiest;

    if (m->state == MEMBER_FAULTY ||
        count_replicas(h, w, group_shards(&h->view, w->database), member, &busiest) == 0)
        return true;
    if (report == NULL)
        return admin_fail(out, "TRYAGAIN %s does not answer this node: wait, or use another node",
                          m->name);
    if (report_explains_lost_links(report))
        return admin_fail(out, "TRYAGAIN %s is not ready", m->name);
    /* Its budget includes the shards that are announced. */
    count_replicas(h, w, group_announced_shards(&h->view, w->database), member, &busiest);
    uint64_t needed = fd_budget_for_groups(busiest);

    if (busiest > 0 && needed > report->spare_files)
        return admin_fail(
            out,
            "a worker of %s needs %llu more open files for %u shards, but has %u to spare: "
            "raise the limit with ulimit -Hn or with LimitNOFILE= in the systemd unit, or "
            "use fewer shards",
            m->name, (unsigned long long)needed, w->count, report->spare_files);
    return true;
}

/* Every shard takes part in the switch. */
static bool check_majorities(const struct health *h, const struct wish *w, FILE *out)
{
    for (uint32_t shard = 0; group_shards(&h->view, w->database) < w->count && shard < w->count;
         shard++) {
        uint16_t members[LIMIT_REPLICAS], down = RING_NO_OWNER;
        uint32_t count =
            group_place(&h->view, &h->index, group_of_shard(w->database, shard), members);
        uint32_t up = 0;

        for (uint32_t i = 0; i < count; i++) {
            if (h->view.members[members[i]].state < MEMBER_FAULTY)
                up++;
            else
                down = members[i];
        }
        if (2 * up > count || down == RING_NO_OWNER)
            continue;
        if (h->view.members[down].site != 0)
            return admin_fail(
                out,
                "this node cannot reach %s in data centre %s, and so only %u of the %u "
                "voters of shard %u: run clockwise health",
                h->view.members[down].name, h->view.datacenters[h->view.members[down].site].name,
                up, count, shard);
        return admin_fail(out,
                          "%s is down, and shard %u would have only %u of its %u voters: start or "
                          "remove the missing nodes",
                          h->view.members[down].name, shard, up, count);
    }
    return true;
}

/* The sum over all doublings. It leaves out the space that the old shards return, because that comes back later. */
struct split_space {
    uint64_t read_bytes, copied_bytes;
    uint64_t needed[LIMIT_MEMBERS];
    uint32_t replicas[LIMIT_MEMBERS];
};

static void add_new_shard(const struct gossipd *g, const struct health *h, struct group_id group,
                          struct split_space *space)
{
    uint32_t database = group_database(group), shards = group_shards(&h->view, database);
    uint32_t before = 1u << (31 - __builtin_clz(group_shard(group))); /* shards, at its doubling */
    const struct group_status *source =
        h->groups[group_of_shard(database, group_shard(group) % shards).number].best;
    struct split_size size = split_summary_size(source);
    uint64_t parts = before / shards, file = size.file_bytes / parts;
    uint64_t log =
        max_u64(LOG_SEGMENTS * g->conf.storage.segment_size_bytes / before, LOG_BYTES_LEAST);

    space->read_bytes += size.read_bytes / parts;
    space->copied_bytes += size.copied_bytes / parts;
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        if (!group_is_placed_on(&h->view, &h->index, group, i))
            continue;
        space->replicas[i]++;
        space->needed[i] += file + min_u64(file, log);
    }
}

static bool knows_disk(const struct health *h, uint16_t member)
{
    return h->report[member] != NULL && h->report[member]->disk.bytes != 0;
}

static uint64_t needed_on(const struct health *h, const struct split_space *space, uint16_t member)
{
    uint64_t margin = knows_disk(h, member) ? space_margin_bytes(h->report[member]->disk.bytes) : 0;

    return space->needed[member] + (SPACE_SHORT_MARGINS + 1) * margin;
}

static void print_space(const struct gossipd *g, const struct health *h,
                        const struct split_space *space, FILE *out)
{
    uint64_t rate = g->conf.limits.split_bandwidth_bytes;
    char text[4][TABLE_NUMBER];
    struct table t;

    fprintf(out,
            "The split reads about %s and copies about %s. At split_bandwidth (%s/s), that takes "
            "%s or more.\n",
            number_bytes(text[0], space->read_bytes), number_bytes(text[1], space->copied_bytes),
            number_bytes(text[2], rate),
            number_duration(text[3], (space->read_bytes / rate + 1) * 1000));
    table_begin(&t, "node|>new replicas|>needs|>free");
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        if (space->replicas[i] == 0)
            continue;
        table_add(&t, "%s", h->view.members[i].name);
        table_add(&t, "%u", space->replicas[i]);
        table_add(&t, "%s", number_bytes(text[0], needed_on(h, space, i)));
        table_add(&t, "%s",
                  knows_disk(h, i) ? number_bytes(text[0], h->report[i]->disk.free_bytes) : "?");
    }
    table_print(&t, out, "Disk space for the copies, their logs, and a reserve for clients:");
    fputc('\n', out);
}

static bool check_room(const struct health *h, const struct wish *w,
                       const struct split_space *space, uint16_t member, FILE *out)
{
    const struct report *report = h->report[member];
    char text[3][TABLE_NUMBER];

    if (space->replicas[member] == 0 || !knows_disk(h, member) ||
        needed_on(h, space, member) <= report->disk.free_bytes)
        return true;
    return admin_fail(
        out,
        "%s needs %s of free disk space for a split that copies about %s, but has %s: "
        "free some%s",
        h->view.members[member].name, number_bytes(text[0], needed_on(h, space, member)),
        number_bytes(text[1], space->copied_bytes), number_bytes(text[2], report->disk.free_bytes),
        w->count > 2 * group_shards(&h->view, w->database)
            ? ", or double the shards in separate commands"
            : "");
}

static bool check_space(const struct gossipd *g, const struct health *h, const struct wish *w,
                        FILE *out)
{
    uint32_t shards = group_shards(&h->view, w->database);
    struct split_space space = {0};

    for (uint32_t shard = 0; shard < shards; shard++)
        if (h->groups[group_of_shard(w->database, shard).number].best == NULL)
            return admin_fail(out, "TRYAGAIN no replica of shard %u reports its size", shard);
    for (uint32_t shard = shards; shard < w->count; shard++)
        add_new_shard(g, h, group_of_shard(w->database, shard), &space);
    if (space.read_bytes == 0) {
        fputs("There are no keys to copy.\n", out);
        return true;
    }
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        if (!check_room(h, w, &space, i, out))
            return false;
    print_space(g, h, &space, out);
    return true;
}

bool admin_shard_check(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct health *h = admin_health_assess(g, &r->poll);
    struct split_summary split;
    char text[WARNING_TEXT];
    struct wish w;

    if (!read_wish(&r->words, &h->view, &w, out))
        return false;
    if (!groups_describe(g, text, sizeof text))
        return admin_fail(out, "TRYAGAIN the linearizable databases are not bootstrapped: %s",
                          text);
    if (!check_map(&h->view, &w, out))
        return false;
    split_summary_make(h, w.database, &split);
    /* Such a command needs nothing new. It waits for a running split, shortens it, cancels it, or repairs the shards. */
    if (w.count == split.shards || w.count <= split.goal)
        return true;
    if (!check_majorities(h, &w, out))
        return false;
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        if (!check_member(h, &w, i, out))
            return false;
    if (!check_space(g, h, &w, out))
        return false;
    uint32_t workers = shard_advice_workers(&h->view, w.database), enough = 1;

    while (enough < workers)
        enough *= 2;
    if (w.count > enough)
        fprintf(out,
                "note: %u shards are more than the %s can use: it has %u worker%s. Shards on one "
                "worker do not share their syncs, so each write takes more CPU time. Choose more "
                "than %u only to spread data evenly, or if the cluster will grow\n",
                w.count, h->view.remote_datacenters > 0 ? "database's home" : "cluster", workers,
                workers == 1 ? "" : "s", enough);
    return true;
}

/* ---- meanwhile ---- */

bool admin_shard_progress(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct health *h = admin_health_assess(g, &r->poll);
    struct split_summary s;
    struct wish w;

    if (!read_wish(&r->words, &h->view, &w, out))
        return false;
    split_summary_make(h, w.database, &s);
    fprintf(out, "%u %u %u %d %u %" PRIu64 " %" PRIu64 "\n", s.shards,
            h->view.shards[w.database].ordered, s.goal, s.state == SPLIT_STOPPED,
            s.state == SPLIT_COPYING ? s.copying_to : 0, s.read_bytes, s.total_bytes);
    return true;
}

/* ---- afterwards ---- */

/* NULL if the group is ready. A voter that is down is not waited for. */
static const struct group_seat *find_unready_seat(const struct group_health *h, bool *lacks_voter)
{
    for (const struct group_seat *seat = h->seats; seat < h->seats + h->seat_count; seat++) {
        *lacks_voter |= seat->wanted && seat->state == SEAT_DOWN;
        if (seat->wanted && seat->state != SEAT_OK && seat->state != SEAT_DOWN &&
            seat->state != SEAT_LAGGING && seat->state != SEAT_UNFIT)
            return seat;
    }
    return NULL;
}

static bool check_shards(struct gossipd *g, const struct health *h, const struct wish *w,
                         bool *lacks_voter, FILE *out)
{
    char reason[2 * LIMIT_NAME + 64] = "", name[LIMIT_NAME];
    uint32_t ready = 0;

    for (uint32_t shard = 0; shard < w->count; shard++) {
        const struct group_health *health = &h->groups[group_of_shard(w->database, shard).number];
        const struct group_seat *seat = find_unready_seat(health, lacks_voter);

        if (health->service == SERVICE_OK && seat == NULL)
            ready++;
        else if (reason[0] == 0 && health->service != SERVICE_OK)
            snprintf(reason, sizeof reason, "shard %u has no leader", shard);
        else if (reason[0] == 0)
            snprintf(reason, sizeof reason, "shard %u on %s: %s", shard,
                     admin_name(g, &seat->node, name, sizeof name),
                     admin_group_seat_text(seat->state));
    }
    return ready == w->count ||
           admin_fail(out, "TRYAGAIN %u of %u shards serve with all their voters (%s)", ready,
                      w->count, reason);
}

bool admin_shard_ready(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct health *h = admin_health_assess(g, &r->poll);
    const struct ring_view *v = &h->view;
    bool lacks_voter = false;
    struct split_summary split;
    char text[SPLIT_TEXT];
    struct wish w;

    if (!read_wish(&r->words, v, &w, out))
        return false;
    if (v->groups.founding == 0 || group_announced_shards(v, w.database) < w.count)
        return admin_fail(out, "TRYAGAIN the shards are not announced yet");
    if (!check_shards(g, h, &w, &lacks_voter, out))
        return false;
    split_summary_make(h, w.database, &split);
    if (split.state == SPLIT_TRIMMING)
        return admin_fail(out, "TRYAGAIN database %u %s", w.database,
                          split_summary_text(&split, text));
    if (group_shards(v, w.database) < w.count)
        return admin_fail(out, "TRYAGAIN the shards are not open yet");
    for (uint16_t i = 0; i < ring_node_count(v); i++)
        if (v->members[i].state < MEMBER_FAULTY && !shards_are_known_to(g, &v->members[i].id))
            return admin_fail(out, "TRYAGAIN %s does not have the shard map yet",
                              v->members[i].name);
    fprintf(out, "Database %u serves with %u shard%s.\n", w.database, split.shards,
            split.shards == 1 ? "" : "s");
    if (lacks_voter)
        fputs("note: some shards lack a replica, because a member is down: see clockwise health\n",
              out);
    return true;
}
