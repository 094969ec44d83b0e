/* Encodes, decodes, searches and edits the row of one node. Pure. */
#include "core/linearizable/collection/rank_row.h"

#include "base/check.h"
#include "base/number.h"
#include "base/prefetch.h"

#define NODE_BYTES_MAX (1 + RANK_TREE_BRANCH * 3 * VARINT_MAX)

/* A zero is a whole number, so a reader passes at most one for each number of a node. */
#define PADDING_BYTES (3 * RANK_TREE_BRANCH + VARINT_MAX)

#define NODE_HAS_SCORES  0x80
#define NODE_HAS_MEMBERS 0x40
#define MEMBERS_MAX      (RANK_TREE_LEAF * sizeof(struct rank_member) + 2)
#define SCORES_FIXED     10 /* bytes of base, shift and width */
#define SCORES_MAX       (SCORES_FIXED + 8 * RANK_TREE_LEAF)

static_assert(RANK_TREE_LEAF <= 3 * RANK_TREE_BRANCH, "a leaf fits NODE_BYTES_MAX");
static_assert(NODE_BYTES_MAX + SCORES_MAX + MEMBERS_MAX <= RANK_ROW_BYTES, "a node fits its row");

static uint8_t *store_id(uint8_t *p, uint64_t id, uint64_t previous)
{
    uint64_t difference = id - previous;

    return varint_store(p, difference << 1 ^ -(difference >> 63));
}

/* Every command decodes a node per level. It reads a copy that is padded with zeros, so that it checks the
 * length only once. */
struct reader {
    const uint8_t *p;
    bool malformed;
};

static uint64_t take_long_number(struct reader *in)
{
    uint64_t number = load_le64(in->p), ends = ~number & UINT64_C(0x8080808080808080);

    /* The ids of leaves that sort by score differ by five to eight bytes. */
    if (ends != 0) {
        unsigned len = (unsigned)__builtin_ctzll(ends) / 8 + 1;

        in->p += len;
        in->malformed |= in->p[-1] == 0;
        number &= ends ^ (ends - 1);
        number =
            (number & UINT64_C(0x007f007f007f007f)) | (number & UINT64_C(0x7f007f007f007f00)) >> 1;
        number =
            (number & UINT64_C(0x00003fff00003fff)) | (number & UINT64_C(0x3fff00003fff0000)) >> 2;
        return (number & UINT64_C(0x0fffffff)) | (number >> 32) << 28;
    }
    const uint8_t *after = varint_load(in->p, in->p + VARINT_MAX, &number);

    in->malformed |= after == NULL;
    if (after != NULL)
        in->p = after;
    return number;
}

__attribute__((always_inline)) static inline uint64_t take_number(struct reader *in)
{
    const uint8_t *p = in->p;

    if (p[0] < 0x80) {
        in->p += 1;
        return p[0];
    }
    if (p[1] > 0 && p[1] < 0x80) {
        in->p += 2;
        return (p[0] & 0x7fu) | (uint64_t)p[1] << 7;
    }
    if (p[1] >= 0x80 && p[2] > 0 && p[2] < 0x80) {
        in->p += 3;
        return (p[0] & 0x7fu) | (p[1] & 0x7fu) << 7 | (uint64_t)p[2] << 14;
    }
    struct reader copy = *in; /* so that *in can stay in registers */
    uint64_t number = take_long_number(&copy);

    *in = copy;
    return number;
}

__attribute__((always_inline)) static inline uint64_t take_id(struct reader *in, uint64_t previous)
{
    uint64_t zigzag = take_number(in), id = previous + (zigzag >> 1 ^ -(zigzag & 1));

    in->malformed |= id == 0;
    return id;
}

static uint64_t score_bits(const struct rank_entry *entry)
{
    uint64_t bits;

    memcpy(&bits, &entry->score, sizeof bits);
    return bits;
}

/* Neighbouring scores share their high bits, and integers also their low ones. Returns the end. */
static uint8_t *store_scores(uint8_t *p, const struct rank_node *node)
{
    uint64_t base = score_bits(&node->entries[0]), differing = 0;

    for (uint32_t i = 1; i < node->len; i++)
        differing |= score_bits(&node->entries[i]) ^ base;
    unsigned shift = differing == 0 ? 0 : (unsigned)__builtin_ctzll(differing);
    unsigned width = differing == 0 ? 0 : 8 - (unsigned)__builtin_clzll(differing >> shift) / 8;

    p = store_le64(p, base);
    for (uint32_t i = 0; i < node->len; i++, p += width)
        store_le64(p, (score_bits(&node->entries[i]) ^ base) >> shift);
    *p++ = (uint8_t)shift;
    *p++ = (uint8_t)width;
    return p;
}

static uint8_t *store_members(uint8_t *start, const struct rank_node *node)
{
    uint8_t *p = start;

    for (uint32_t i = 0; i < node->len; i++) {
        memcpy(p, &node->members[i], sizeof *node->members);
        p += max_u64(node->members[i].size, 1);
    }
    store_le16(p, (uint32_t)(p - start));
    return p + 2;
}

/* Remove the members from the end of a row that is not empty. What remains of a malformed row is malformed too. */
static inline struct slice take_members(struct slice *row)
{
    size_t len = rank_row_has_members(row->data[0]) && row->len > 2
                     ? load_le(row->data + row->len - 2, 2)
                     : SIZE_MAX;

    if (len >= row->len - min_u64(row->len, 2))
        return slice_of(NULL, 0);
    row->len -= len + 2;
    return slice_of(row->data + row->len, len);
}

static bool load_members(struct slice rest, struct rank_node *node)
{
    for (uint32_t i = 0; i < node->len; i++) {
        size_t size = rest.len > 0 ? max_u64(rest.data[0], 1) : SIZE_MAX;

        if (size > min_u64(rest.len, sizeof *node->members) ||
            (rest.data[0] > 0 && __builtin_isnan(node->entries[i].score)))
            return false;
        if (rest.len >= sizeof *node->members) /* a fixed size needs no call */
            memcpy(&node->members[i], rest.data, sizeof *node->members);
        else
            memmove(&node->members[i], rest.data, size);
        slice_skip(&rest, size);
    }
    return rest.len == 0;
}

/* The entries of a row without its members. *first becomes their number, unless the scores are malformed. */
static inline struct slice take_entries(struct slice node, uint8_t *first)
{
    struct slice rest = slice_of(node.data + 1, node.len - 1);

    *first = node.data[0];
    if (*first < NODE_HAS_SCORES || rest.len < SCORES_FIXED)
        return rest;
    size_t shift = rest.data[rest.len - 2], width = rest.data[rest.len - 1];
    size_t bytes = SCORES_FIXED + width * (size_t)(*first % NODE_HAS_MEMBERS);

    if (shift < 64 && width <= 8 && bytes <= rest.len) {
        *first %= NODE_HAS_MEMBERS;
        rest.len -= bytes;
    }
    return rest;
}

struct slice rank_row_entries(struct slice row, uint8_t *count)
{
    ASSERT(row.len > 0);
    take_members(&row);
    return take_entries(row, count);
}

struct slice rank_tree_strip_scores(struct slice node, uint8_t *first)
{
    ASSERT(node.len > 0);
    *first = node.data[0];
    return rank_row_has_members(*first) ? slice_of(node.data + 1, node.len - 1)
                                        : take_entries(node, first);
}

struct scores {
    const uint8_t *bytes;
    uint64_t base;
    unsigned shift, width;
};

/* `entries` is the result of take_entries(), which has checked the scores. */
static struct scores scores_of(struct slice row, struct slice entries)
{
    const uint8_t *bytes = entries.data + entries.len;

    return (struct scores){bytes, load_le64(bytes), row.data[row.len - 2], row.data[row.len - 1]};
}

/* Each load ends with its difference, so that it stays within the row. */
static double score_at(struct scores s, size_t i)
{
    uint64_t difference =
        s.width == 0 ? 0 : load_le64(s.bytes + (i + 1) * s.width) >> (64 - 8 * s.width);
    uint64_t bits = s.base ^ difference << s.shift;
    double score;

    memcpy(&score, &bits, sizeof score);
    return score;
}

static void load_scores(struct scores scores, struct rank_node *node)
{
    for (size_t i = 0; i < node->len; i++)
        node->entries[i].score = score_at(scores, i);
}

struct slice rank_row_encode(const struct rank_node *node, uint64_t level, bool searchable,
                             bool scored, uint8_t bytes[RANK_ROW_BYTES])
{
    uint8_t *p = varint_store(bytes, node->len);
    uint64_t id = 0, first = 0;
    uint32_t len = node->len;

    ASSERT(len > 0 && len <= rank_node_most(level));
    for (uint32_t i = 0; i < len; i++) {
        p = store_id(p, node->entries[i].id, id);
        id = node->entries[i].id;
        if (level == 0)
            continue;
        if (searchable)
            p = store_id(p, node->entries[i].first, first);
        first = node->entries[i].first;
        if (i + 1 < len)
            p = varint_store(p, node->entries[i].count);
    }
    if (scored) {
        bytes[0] += NODE_HAS_SCORES;
        p = store_scores(p, node);
    }
    if (scored && node->has_members) {
        bytes[0] += NODE_HAS_MEMBERS;
        p = store_members(p, node);
    }
    return slice_of(bytes, (size_t)(p - bytes));
}

static bool decode_entries(bool searchable, uint64_t level, struct slice value, uint64_t count,
                           struct rank_node *node)
{
    uint8_t bytes[NODE_BYTES_MAX + PADDING_BYTES];
    struct reader in = {bytes, false};
    struct rank_entry entry = {.count = 1, .score = RANK_NO_SCORE};
    uint32_t len = node->len;

    if (value.len > NODE_BYTES_MAX)
        return false;
    memcpy(bytes, value.data, value.len);
    memset(bytes + value.len, 0, PADDING_BYTES);
    if (level == 0) {
        for (uint32_t i = 0; i < len; i++) {
            entry.id = take_id(&in, entry.id);
            entry.first = searchable ? entry.id : 0;
            node->entries[i] = entry;
        }
        return !in.malformed && in.p == bytes + value.len && count == len;
    }
    for (uint32_t i = 0; i < len; i++) {
        entry.id = take_id(&in, entry.id);
        if (searchable)
            entry.first = take_id(&in, entry.first);
        entry.count = i + 1 < len ? take_number(&in) : count;
        if (entry.count == 0 || entry.count > count)
            return false;
        count -= entry.count;
        node->entries[i] = entry;
    }
    return !in.malformed && in.p == bytes + value.len;
}

bool rank_row_decode(bool searchable, uint64_t level, struct slice value, uint64_t count,
                     struct rank_node *node)
{
    uint8_t len;

    if (value.len == 0)
        return false;
    prefetch_bytes(value.data, min_u64(value.len, NODE_BYTES_MAX));
    struct slice members = take_members(&value), entries = take_entries(value, &len);

    node->has_members = rank_row_has_members(value.data[0]);
    if (len < (level == 0 ? 1 : 2) || len > rank_node_most(level) ||
        (node->has_members && level > 0))
        return false;
    node->len = len;
    if (!decode_entries(searchable, level, entries, count, node))
        return false;
    if (len != value.data[0])
        load_scores(scores_of(value, entries), node);
    return !node->has_members || load_members(members, node);
}

/* Searches that decode only a part of a row with scores. */

struct scored_row {
    struct reader in;
    struct scores scores;
    struct slice members;
    uint32_t len;
    uint32_t lower; /* entries with a score below the one sought */
};

static inline bool search_row(struct slice row, double score, struct scored_row *r)
{
    uint8_t len;

    if (row.len == 0)
        return false;
    struct slice members = take_members(&row), entries = take_entries(row, &len);

    if (len == 0 || len == row.data[0])
        return false;
    *r = (struct scored_row){{entries.data, false}, scores_of(row, entries), members, len, 0};
    while (r->lower < len && score_at(r->scores, r->lower) < score)
        r->lower++;
    return true;
}

/* A number that starts among the entries ends within the row. */
static_assert(SCORES_FIXED >= VARINT_MAX, "the scores pad the entries");

__attribute__((always_inline)) static inline uint64_t next_id(struct scored_row *r,
                                                              uint64_t previous)
{
    if (r->in.p < r->scores.bytes)
        return take_id(&r->in, previous);
    r->in.malformed = true;
    return 0;
}

__attribute__((always_inline)) static inline uint64_t next_number(struct scored_row *r)
{
    if (r->in.p < r->scores.bytes)
        return take_number(&r->in);
    r->in.malformed = true;
    return 0;
}

static bool is_sound(const struct scored_row *r)
{
    return !r->in.malformed && r->in.p <= r->scores.bytes;
}

/* The child of a branch for the score. The reader stops at its count. *passed grows by the items before that child. */
static inline uint64_t find_child(struct scored_row *r, uint64_t *passed)
{
    for (uint64_t id = 0, i = 1;; i++) {
        id = next_id(r, id);
        next_number(r);
        if (i >= r->lower)
            return id;
        *passed += next_number(r);
    }
}

/* The end of the entries that have the score, or of the first RANK_ROW_TIES of them. */
static inline uint32_t end_of_ties(const struct scored_row *r, double score)
{
    uint32_t end = r->lower;

    while (end < r->len && end < r->lower + RANK_ROW_TIES && score_at(r->scores, end) == score)
        end++;
    return end;
}

static bool is_above(const struct scored_row *r, uint32_t from, double score)
{
    return from == r->len || score_at(r->scores, from) > score;
}

uint64_t rank_row_guess_child(struct slice branch, double score)
{
    struct scored_row r;

    return search_row(branch, score, &r) ? find_child(&r, &(uint64_t){0}) : 0;
}

uint32_t rank_row_guess_ties(struct slice leaf, double score, uint64_t ids[RANK_ROW_TIES])
{
    struct scored_row r;
    uint64_t id = 0;

    if (!search_row(leaf, score, &r))
        return 0;
    uint32_t count = end_of_ties(&r, score) - r.lower;

    for (uint32_t i = 0; count > 0 && i < r.lower; i++)
        id = next_id(&r, id);
    for (uint32_t i = 0; i < count; i++)
        ids[i] = id = next_id(&r, id);
    return count;
}

/* Edits. */

bool rank_row_edit_branch(struct rank_row *row, const struct rank_edit *edit,
                          struct rank_entry *entry)
{
    struct scored_row r;
    uint64_t passed = 0;

    if (!search_row(slice_of(row->bytes, row->len), edit->score, &r) || r.lower == 0 ||
        !is_above(&r, r.lower, edit->score))
        return false;
    entry->id = find_child(&r, &passed);
    entry->count -= passed;
    if (r.lower < r.len) {
        static_assert(RANK_TREE_LEAF < 0x80, "the count of a leaf is one byte");
        size_t at = (size_t)(r.in.p - row->bytes);

        entry->count = next_number(&r);
        row->bytes[at] = (uint8_t)(entry->count + (uint64_t)edit->added);
        row->changed = true;
    }
    return is_sound(&r);
}

/* Replace `old_len` bytes of the row. */
static void splice(struct rank_row *row, const uint8_t *from, size_t old_len, const uint8_t *bytes,
                   size_t len)
{
    size_t at = (size_t)(from - row->bytes);

    ASSERT(at + old_len <= row->len && row->len - old_len + len <= sizeof row->bytes);
    memmove(row->bytes + at + len, from + old_len, row->len - at - old_len);
    memmove(row->bytes + at, bytes, len);
    row->len = row->len - old_len + len;
}

/* False if the row's shift and width cannot express the score. */
static bool store_score(struct scores s, double score, uint8_t bytes[8])
{
    uint64_t bits = score_bits(&(struct rank_entry){.score = score}) ^ s.base;
    uint64_t difference = bits >> s.shift;

    store_le64(bytes, difference);
    return difference << s.shift == bits && (s.width == 8 || difference >> 8 * s.width == 0);
}

static bool precedes(const struct rank_edit *edit, uint64_t id)
{
    return edit->added < 0
               ? id != edit->item
               : edit->before(edit->context, &(struct rank_entry){id, id, 1, edit->score});
}

/* The members are at the end of the row, so this moves nothing else. */
static bool edit_members(struct rank_row *row, struct slice members, uint32_t at,
                         const struct rank_edit *edit)
{
    size_t offset = 0, rest = row->len - members.len;
    struct rank_member added = {0};

    if (!rank_row_has_members(row->bytes[0]))
        return edit->member == NULL;
    for (; at > 0 && offset < members.len; at--)
        offset += max_u64(members.data[offset], 1);
    size_t removed = edit->added > 0        ? 0
                     : offset < members.len ? max_u64(members.data[offset], 1)
                                            : 1;

    if (at > 0 || offset + removed > members.len)
        return false;
    if (edit->member != NULL) {
        added.size = (uint8_t)(edit->member->len + 1);
        slice_copy(added.bytes, *edit->member);
    }
    splice(row, members.data + offset, removed, (const uint8_t *)&added,
           edit->added > 0 ? max_u64(added.size, 1) : 0);
    store_le16(row->bytes + row->len - 2, (uint32_t)(row->len - rest));
    return true;
}

bool rank_row_edit_leaf(struct rank_row *row, const struct rank_edit *edit, uint64_t count)
{
    uint8_t ids[2 * VARINT_MAX], *ids_end = ids, score[8];
    bool inserts = edit->added > 0;
    struct scored_row r;

    /* The parents hold the first entry of a leaf, so that one must stay. */
    if (!search_row(slice_of(row->bytes, row->len), edit->score, &r) || r.len != count ||
        r.lower == 0)
        return false;
    uint32_t at = 0, end = end_of_ties(&r, edit->score);
    uint64_t previous = 0, next = 0;
    const uint8_t *from = r.in.p;

    if (!is_above(&r, end, edit->score) || !store_score(r.scores, edit->score, score))
        return false;
    for (; at < r.len; at++, previous = next, from = r.in.p) {
        next = next_id(&r, previous);
        if (at >= r.lower && (at == end || r.in.malformed || !precedes(edit, next)))
            break;
    }
    bool has_next = at + !inserts < r.len;

    if (inserts)
        ids_end = store_id(ids_end, edit->item, previous);
    else if (has_next)
        next = next_id(&r, next);
    /* The next id is stored as a difference from its new neighbour. */
    if (has_next)
        ids_end = store_id(ids_end, next, inserts ? edit->item : previous);
    if (!is_sound(&r) || (!inserts && at == end) || !edit_members(row, r.members, at, edit))
        return false;
    size_t width = r.scores.width;

    splice(row, r.scores.bytes + sizeof r.scores.base + at * width, inserts ? 0 : width, score,
           inserts ? width : 0);
    splice(row, from, (size_t)(r.in.p - from), ids, (size_t)(ids_end - ids));
    row->bytes[0] = (uint8_t)(row->bytes[0] + edit->added);
    row->changed = true;
    return true;
}
