/* Compares a large collection with its archived members. See member_index.h. */
#include "tools/backup/archive/member_index.h"

#include "base/err.h"
#include "base/hash.h"
#include "tools/backup/save/member_walk.h"

enum { HASH_AT = POSITION_BYTES, TAG_AT = HASH_AT + 8, MEMBER_AT = TAG_AT + 1 };
enum { TAG_MEMBER = 64, TAG_END = 65 };

struct cursor {
    struct index_edit *tree;
    struct indexed_key *key;
    struct backup_members *out; /* or NULL */
    bool write_failed;
    uint8_t from[MEMBER_AT]; /* the entries before this name stay */
    struct buf name;
};

static struct cursor open_cursor(struct key_index_edit *e, struct indexed_key *key,
                                 struct backup_members *out)
{
    struct cursor c = {.tree = &e->tree, .key = key, .out = out};
    struct position prefix = key->position;

    /* Keys that share a position must not share members. */
    store_be64(prefix.b + 8, hash64_seed(key->key.data, key->key.len, position_high(&prefix)));
    key_index_move(e, &prefix);
    memcpy(c.from, prefix.b, POSITION_BYTES);
    return c;
}

/* It is valid until the next call. */
static struct slice name_of(struct cursor *c, uint64_t hash, unsigned tag, struct slice member)
{
    uint8_t head[MEMBER_AT];

    memcpy(head, c->from, HASH_AT);
    *store_be64(head + HASH_AT, hash) = (uint8_t)tag;
    buf_clear(&c->name);
    if (buf_append(&c->name, head, sizeof head) != 0 ||
        buf_append(&c->name, member.data, member.len) != 0)
        c->tree->error = -ERR_NOMEM;
    return buf_slice(&c->name);
}

static void write_change(struct cursor *c, const struct member_change *change)
{
    if (c->out != NULL && !c->write_failed)
        c->write_failed = !backup_members_add(c->out, change);
}

/* Remove the entries that the walk has passed without meeting them. Returns whether `name` is at the cursor. */
static bool remove_until(struct cursor *c, struct slice name, uint64_t *value)
{
    struct index_entry entry;

    while (index_edit_seek(c->tree, slice_of(c->from, sizeof c->from), &entry)) {
        int order = slice_compare_short(entry.name, name);

        *value = load_le64(entry.value.data);
        if (order >= 0)
            return order == 0;
        index_edit_remove(c->tree);
        if (entry.name.data[TAG_AT] != TAG_MEMBER)
            continue;
        c->key->members--;
        slice_skip(&entry.name, MEMBER_AT);
        write_change(c, &(struct member_change){.name = entry.name, .removes = true});
    }
    return false;
}

static void remove_rest(struct cursor *c)
{
    remove_until(c, name_of(c, UINT64_MAX, TAG_END, slice_str("")), &(uint64_t){0});
}

static void put(struct cursor *c, struct slice name, uint64_t value, bool replaces)
{
    uint8_t bytes[sizeof value];

    store_le64(bytes, value);
    if (replaces)
        index_edit_remove(c->tree);
    index_edit_insert(c->tree, &(struct index_entry){name, slice_of(bytes, sizeof bytes), 0});
}

static bool compare_range(void *arg, const struct member_range *range)
{
    struct cursor *c = arg;
    struct slice name = name_of(c, range->first, TAG_MEMBER - 1 - range->level, slice_str(""));
    uint64_t old;
    bool found = remove_until(c, name, &old), known = found && old == range->fingerprint;

    if (known)
        *store_be64(c->from + HASH_AT, range->last) = TAG_END;
    else
        put(c, name, range->fingerprint, found);
    return known;
}

/* A member that was removed and added again may differ only in its position. */
static uint64_t digest_of(const struct member_change *change)
{
    return hash64_seed(&change->position, sizeof change->position,
                       hash64(change->value.data, change->value.len));
}

static bool compare_member(void *arg, const struct mergeable_member *member)
{
    struct cursor *c = arg;
    struct slice name = name_of(c, mergeable_hash(member->name), TAG_MEMBER, member->name);
    struct member_change change = member_record_change(c->out->key->state.type, member);
    uint64_t old, value = digest_of(&change);
    bool found = remove_until(c, name, &old);

    put(c, name, value, found);
    c->key->members += !found;
    if (!found || old != value)
        write_change(c, &change);
    return c->tree->error == 0 && !c->write_failed;
}

int member_index_compare(struct key_index_edit *e, struct indexed_key *key,
                         struct pinned_key *large, struct backup_members *out)
{
    struct cursor c = open_cursor(e, key, out);
    int rc = member_walk(large, &(struct member_visitor){compare_range, compare_member, &c});

    if (rc == 0)
        remove_rest(&c);
    buf_free(&c.name);
    return c.write_failed ? -ERR_CLOSED : rc;
}

void member_index_clear(struct key_index_edit *e, struct indexed_key *key)
{
    struct cursor c = open_cursor(e, key, NULL);

    remove_rest(&c);
    key->members = 0;
    buf_free(&c.name);
}

void member_index_apply(struct key_index_edit *e, struct indexed_key *key, struct slice changes)
{
    struct cursor c = open_cursor(e, key, NULL);
    struct index_entry entry;

    for (struct member_change change; member_record_take(&changes, &change);) {
        struct slice name = name_of(&c, mergeable_hash(change.name), TAG_MEMBER, change.name);

        if (index_edit_seek(c.tree, name, &entry) && slice_equal(entry.name, name)) {
            index_edit_remove(c.tree);
            key->members--;
        }
        if (!change.removes) {
            put(&c, name, digest_of(&change), false);
            key->members++;
        }
    }
    buf_free(&c.name);
}
