/* GEOSEARCH, GEORADIUS and their variants. Pure. */
#include "base/number.h"
#include "core/linearizable/geo/geo_call.h"

/* What the trigonometry for one candidate counts as bytes read. */
#define CANDIDATE_COST 64

enum form { RADIUS, RADIUS_BY_MEMBER, SEARCH };

struct search {
    struct data_call *call;
    enum form form;
    struct collection zset;
    struct geo_shape shape;
    double unit_m;
    bool from_member, from_point, by_radius;
    bool with_distance, with_hash, with_point;
    bool any, ascending, descending;
    int64_t count;  /* 0: all */
    uint32_t store; /* the argument with the destination, or 0 */
    bool store_distance;
};

/* Arguments. */

static bool parse_member(struct search *s, uint32_t i)
{
    s->from_member = true;
    return !s->zset.key.stored || geo_call_find(&s->zset, s->call->argv[i], &s->shape.center) ||
           data_call_error(s->call, "ERR could not decode requested zset member");
}

static bool parse_point(struct search *s, uint32_t i)
{
    s->from_point = true;
    return geo_call_point(s->call, i, &s->shape.center);
}

static bool parse_radius(struct search *s, uint32_t i)
{
    double radius;

    s->by_radius = true;
    if (!number_parse_double(s->call->argv[i], &radius))
        return data_call_error(s->call, "ERR need numeric radius");
    if (radius < 0)
        return data_call_error(s->call, "ERR radius cannot be negative");
    if (!geo_call_unit(s->call, i + 1, &s->unit_m))
        return false;
    s->shape.half_width_m = s->shape.half_height_m = radius * s->unit_m;
    return true;
}

static bool parse_box(struct search *s, uint32_t i)
{
    double width, height;

    s->shape.is_box = true;
    if (!number_parse_double(s->call->argv[i], &width))
        return data_call_error(s->call, "ERR need numeric width");
    if (!number_parse_double(s->call->argv[i + 1], &height))
        return data_call_error(s->call, "ERR need numeric height");
    if (width < 0 || height < 0)
        return data_call_error(s->call, "ERR height or width cannot be negative");
    if (!geo_call_unit(s->call, i + 2, &s->unit_m))
        return false;
    s->shape.half_width_m = width * s->unit_m / 2;
    s->shape.half_height_m = height * s->unit_m / 2;
    return true;
}

static bool parse_count(struct search *s, uint32_t i)
{
    return data_call_integer(s->call, i, &s->count) &&
           (s->count > 0 || data_call_error(s->call, "ERR COUNT must be > 0"));
}

/* workers/table/command_keys.c must find the same destination: the last one counts. */
static bool parse_store(struct search *s, uint32_t i)
{
    s->store = i;
    s->store_distance = data_call_is(s->call->argv[i - 1], "storedist");
    return data_call_check_key(s->call, i);
}

static bool parse_flag(struct search *s, struct slice word)
{
    if (data_call_is(word, "withdist")) {
        s->with_distance = true;
    } else if (data_call_is(word, "withhash")) {
        s->with_hash = true;
    } else if (data_call_is(word, "withcoord")) {
        s->with_point = true;
    } else if (data_call_is(word, "any")) {
        s->any = true;
    } else if (data_call_is(word, "asc") || data_call_is(word, "desc")) {
        s->ascending = data_call_is(word, "asc");
        s->descending = !s->ascending;
    } else if (s->form == SEARCH && s->store != 0 && data_call_is(word, "storedist")) {
        s->store_distance = true;
    } else {
        return false;
    }
    return true;
}

/* Parse an option that has values, and leave *i at its last one. */
static bool parse_option(struct search *s, uint32_t *i)
{
    bool searches = s->form == SEARCH, may_store = !searches && s->call->command->writes;
    const struct {
        const char *name;
        bool (*parse)(struct search *s, uint32_t i);
        uint32_t values;
        bool allowed;
    } options[] = {{"count", parse_count, 1, true},
                   {"store", parse_store, 1, may_store},
                   {"storedist", parse_store, 1, may_store},
                   {"frommember", parse_member, 1, searches && !s->from_point},
                   {"fromlonlat", parse_point, 2, searches && !s->from_member},
                   {"byradius", parse_radius, 2, searches && !s->shape.is_box},
                   {"bybox", parse_box, 3, searches && !s->by_radius}};
    uint32_t at = *i;

    for (size_t n = 0; n < sizeof options / sizeof *options; n++) {
        if (options[n].allowed && at + options[n].values < s->call->argc &&
            data_call_is(s->call->argv[at], options[n].name)) {
            *i += options[n].values;
            return options[n].parse(s, at + 1);
        }
    }
    return data_call_error(s->call, DATA_SYNTAX_ERROR);
}

static bool require_one_of(struct search *s, bool has_one, const char *options)
{
    struct slice name = s->call->argv[0];

    if (!has_one)
        resp_errorf(s->call->reply, "ERR exactly one of %s can be specified for %.*s", options,
                    (int)name.len, (const char *)name.data);
    return has_one;
}

static bool check_options(struct search *s)
{
    if (s->store != 0 && (s->with_distance || s->with_hash || s->with_point)) {
        resp_errorf(s->call->reply,
                    "ERR %s is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
                    s->form == SEARCH ? "GEOSEARCHSTORE" : "STORE option in GEORADIUS");
        return false;
    }
    if (s->form == SEARCH &&
        (!require_one_of(s, s->from_member || s->from_point, "FROMMEMBER or FROMLONLAT") ||
         !require_one_of(s, s->by_radius || s->shape.is_box, "BYRADIUS and BYBOX")))
        return false;
    return !s->any || s->count > 0 ||
           data_call_error(s->call, "ERR the ANY argument requires COUNT argument");
}

static bool parse(struct search *s)
{
    uint32_t source = s->store + 1;
    uint32_t i = s->form == RADIUS ? 6 : s->form == RADIUS_BY_MEMBER ? 5 : source + 1;

    if (!collection_open(s->call, source, DATA_ZSET, &s->zset))
        return false;
    data_call_note_read(s->call, &s->zset.key);
    if (s->form == RADIUS && (!parse_point(s, 2) || !parse_radius(s, 4)))
        return false;
    if (s->form == RADIUS_BY_MEMBER && s->zset.key.stored &&
        (!parse_member(s, 2) || !parse_radius(s, 3)))
        return false;
    for (; i < s->call->argc; i++) {
        if (!parse_flag(s, s->call->argv[i]) && !parse_option(s, &i))
            return false;
    }
    return check_options(s);
}

/* Results. A match is an item whose score is its distance in meters, and whose value is its real score. */

static double real_score(const struct item *match)
{
    double score;

    memcpy(&score, match->value.data, sizeof score);
    return score;
}

enum { FEW_CANDIDATES = 96 }; /* a shorter search is not worth counting */

static void expect_ranges(struct search *s, const struct geo_range *ranges, size_t count)
{
    for (size_t i = 0; i < count; i++)
        data_txn_expect(s->call->txn, collection_count_below(&s->zset, ranges[i].end, false) -
                                          collection_count_below(&s->zset, ranges[i].start, false));
}

static void find_matches(struct search *s, struct item_batch *matches)
{
    uint64_t most = s->any ? (uint64_t)s->count : UINT64_MAX;
    struct geo_range ranges[GEO_RANGES_MAX];
    size_t count = geo_cover(&s->shape, ranges), candidates = 0;
    double distance_m;

    for (size_t i = 0; i < count && matches->len < most; i++) {
        for (uint64_t rank = collection_count_below(&s->zset, ranges[i].start, false);
             rank < collection_size(&s->zset) && matches->len < most &&
             data_txn_charge(s->call->txn, CANDIDATE_COST);
             rank++) {
            if (++candidates == FEW_CANDIDATES && !s->any)
                expect_ranges(s, ranges, count);
            struct item item = collection_at(&s->zset, rank);

            if (item.score >= ranges[i].end)
                break;
            if (geo_contains(&s->shape, geo_point_of(item.score), &distance_m))
                item_batch_add(s->call->txn, matches,
                               (struct item){item.member, slice_of(&item.score, sizeof item.score),
                                             .score = distance_m});
        }
    }
}

static int nearest_first(const struct item *a, const struct item *b)
{
    return (a->score > b->score) - (a->score < b->score);
}

static int farthest_first(const struct item *a, const struct item *b)
{
    return nearest_first(b, a);
}

static void reply_matches(struct search *s, const struct item_batch *matches)
{
    size_t details = (size_t)s->with_distance + s->with_hash + s->with_point;
    struct resp_out *reply = s->call->reply;

    resp_array(reply, matches->len);
    for (size_t i = 0; i < matches->len && data_txn_pause(s->call->txn); i++) {
        const struct item *match = &matches->items[i];

        if (details > 0)
            resp_array(reply, 1 + details);
        resp_bulk(reply, match->member);
        if (s->with_distance)
            geo_reply_distance(reply, match->score / s->unit_m);
        if (s->with_hash)
            resp_integer(reply, (int64_t)real_score(match));
        if (s->with_point)
            geo_reply_point(reply, geo_point_of(real_score(match)));
    }
}

static void store_matches(struct search *s, struct item_batch *matches)
{
    for (size_t i = 0; i < matches->len; i++) {
        struct item *match = &matches->items[i];

        match->score = s->store_distance ? match->score / s->unit_m : real_score(match);
    }
    item_batch_sort(s->call->txn, matches, item_compare);
    collection_store(s->call->txn, s->call->argv[s->store], DATA_ZSET, matches,
                     s->form == SEARCH ? "geosearchstore" : "georadiusstore");
    resp_integer(s->call->reply, (int64_t)matches->len);
}

static void run(struct data_call *call, enum form form, uint32_t store)
{
    struct search s = {.call = call, .form = form, .store = store};
    struct item_batch matches = {0};

    if (!parse(&s))
        return;
    if (s.zset.key.stored)
        find_matches(&s, &matches);
    /* COUNT without ANY means the nearest ones. */
    if (s.ascending || s.descending || (s.count > 0 && !s.any))
        item_batch_sort(call->txn, &matches, s.descending ? farthest_first : nearest_first);
    if (s.count > 0 && matches.len > (uint64_t)s.count)
        matches.len = (size_t)s.count;
    if (s.store != 0)
        store_matches(&s, &matches);
    else
        reply_matches(&s, &matches);
    item_batch_free(&matches);
}

void data_cmd_georadius(struct data_call *call)
{
    run(call, RADIUS, 0);
}

void data_cmd_georadiusbymember(struct data_call *call)
{
    run(call, RADIUS_BY_MEMBER, 0);
}

void data_cmd_geosearch(struct data_call *call)
{
    run(call, SEARCH, 0);
}

void data_cmd_geosearchstore(struct data_call *call)
{
    run(call, SEARCH, 1);
}
