/* The index of patterns by a literal part. */
#include "core/linearizable/waiters/group_patterns.h"

#include "base/check.h"
#include "base/glob.h"
#include "base/hash.h"

#include <stdlib.h>

#define BUCKETS 4096

/* Longer literals are cut to these lengths. */
#define ANCHORED_MAX 255
#define INFIX_MAX    32

/* What a lookup counts as, in steps of glob_match_within(). */
#define LOOKUP_STEPS 8

enum place { PREFIX, SUFFIX, INFIX };

struct shape {
    uint8_t place, len;
    uint32_t patterns;
};

struct literal {
    struct shape shape;
    uint64_t hash;
};

struct group_pattern {
    struct group_pattern *next, **link;
    void *owner;
    struct literal literal;
    size_t len;
    uint8_t text[];
};

static struct shape *shapes_of(const struct group_patterns *all, size_t *count)
{
    *count = buf_len(&all->shapes) / sizeof(struct shape);
    return (struct shape *)(void *)all->shapes.data;
}

static struct shape *find_shape(const struct group_patterns *all, struct shape shape)
{
    size_t count;
    struct shape *shapes = shapes_of(all, &count);

    for (size_t i = 0; i < count; i++)
        if (shapes[i].place == shape.place && shapes[i].len == shape.len)
            return &shapes[i];
    return NULL;
}

static uint64_t hash_of(enum place place, const uint8_t *bytes, size_t len)
{
    return hash64(bytes, len) + place;
}

static struct literal literal_of(struct slice text, size_t start, size_t end)
{
    ASSERT(start <= end && end <= text.len);
    enum place place = start == 0 ? PREFIX : end == text.len ? SUFFIX : INFIX;
    size_t most = place == INFIX ? INFIX_MAX : ANCHORED_MAX;
    size_t len = end - start < most ? end - start : most;

    return (struct literal){{(uint8_t)place, (uint8_t)len, 0},
                            hash_of(place, text.data + (place == PREFIX ? 0 : end - len), len)};
}

/* How many patterns have this literal. A few are as bad as many. */
static unsigned crowd(const struct group_patterns *all, const struct literal *literal)
{
    unsigned count = 0;

    for (const struct group_pattern *p = all->buckets[literal->hash % BUCKETS];
         p != NULL && count < 4; p = p->next)
        count += p->literal.hash == literal->hash;
    return count;
}

/* The position after the wildcard, class or escaped byte at `at`, as glob_match() reads it. */
static size_t skip_special(struct slice text, size_t at)
{
    ASSERT(at < text.len);
    if (text.data[at] != '[')
        return at + (text.data[at] == '\\' ? 2 : 1);
    at += 1 + (at + 1 < text.len && text.data[at + 1] == '^');
    while (at < text.len && text.data[at] != ']')
        at += text.data[at] == '\\' ? 2 : at + 2 < text.len && text.data[at + 1] == '-' ? 3 : 1;
    return at + 1;
}

/* The literal that the fewest other patterns have, and of those the longest. */
static struct literal choose_literal(const struct group_patterns *all, struct slice text)
{
    struct literal best = literal_of(text, 0, 0);
    unsigned least = UINT32_MAX;

    for (size_t start = 0, end; start < text.len;
         start = end < text.len ? skip_special(text, end) : end) {
        for (end = start; end < text.len && memchr("*?[\\", text.data[end], 4) == NULL;)
            end++;
        if (end == start)
            continue;
        struct literal literal = literal_of(text, start, end);
        unsigned others = crowd(all, &literal);

        if (others < least || (others == least && literal.shape.len > best.shape.len)) {
            best = literal;
            least = others;
        }
    }
    return best;
}

static void free_if_empty(struct group_patterns *all)
{
    if (all->count > 0)
        return;
    ASSERT(buf_len(&all->shapes) == 0);
    free(all->buckets);
    all->buckets = NULL;
    buf_free(&all->shapes);
}

struct group_pattern *group_patterns_add(struct group_patterns *all, struct slice text, void *owner)
{
    ASSERT((all->buckets == NULL) == (all->count == 0));
    if (all->buckets == NULL &&
        (all->buckets = calloc(BUCKETS, sizeof(struct group_pattern *))) == NULL)
        return NULL;
    struct literal literal = choose_literal(all, text);
    struct group_pattern *p = malloc(sizeof *p + text.len),
                         **link = &all->buckets[literal.hash % BUCKETS];

    if (p == NULL || (find_shape(all, literal.shape) == NULL &&
                      buf_append(&all->shapes, &literal.shape, sizeof literal.shape) != 0)) {
        free(p);
        free_if_empty(all);
        return NULL;
    }
    *p = (struct group_pattern){*link, link, owner, literal, text.len};
    memcpy(p->text, text.data, text.len);
    if (p->next != NULL)
        p->next->link = &p->next;
    find_shape(all, literal.shape)->patterns++;
    all->count++;
    return *link = p;
}

void group_patterns_remove(struct group_patterns *all, struct group_pattern *p)
{
    size_t count;
    struct shape *shapes = shapes_of(all, &count), *shape = find_shape(all, p->literal.shape);

    ASSERT(shape != NULL && all->count > 0);
    ASSERT(*p->link == p && shape->patterns > 0);
    if (--shape->patterns == 0) {
        *shape = shapes[count - 1];
        buf_truncate(&all->shapes, (count - 1) * sizeof *shape);
    }
    *p->link = p->next;
    if (p->next != NULL)
        p->next->link = p->link;
    free(p);
    all->count--;
    free_if_empty(all);
}

static bool spend(size_t *steps, size_t amount)
{
    *steps = amount < *steps ? *steps - amount : 0;
    return *steps > 0;
}

bool group_patterns_match(const struct group_patterns *all, struct slice key, size_t *steps,
                          void (*found)(void *context, void *owner), void *context)
{
    size_t count, used;
    const struct shape *shapes = shapes_of(all, &count);

    ASSERT(count <= all->count);
    for (size_t i = 0; i < count; i++) {
        struct shape shape = shapes[i];

        if (shape.len > key.len)
            continue;
        size_t last = shape.place == PREFIX ? 0 : key.len - shape.len;

        for (size_t at = shape.place == SUFFIX ? last : 0; at <= last; at++) {
            uint64_t hash = hash_of(shape.place, key.data + at, shape.len);

            for (const struct group_pattern *p = all->buckets[hash % BUCKETS]; p != NULL;
                 p = p->next) {
                used = 1;
                if (p->literal.hash == hash &&
                    glob_match_within(slice_of(p->text, p->len), key, false, *steps, &used))
                    found(context, p->owner);
                spend(steps, used);
            }
            if (!spend(steps, LOOKUP_STEPS))
                return false;
        }
    }
    return true;
}
