/* The copy-on-write B-tree of a backup's index. See index_tree.h. */
#include "tools/backup/archive/index_tree.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "store/fs/file.h"

enum {
    SPLIT_BYTES = 2 << 10, /* changes are scattered, so each costs a leaf */
    SPLIT_ENTRIES = 4,
    WRITE_BYTES = 128 << 10,
    CHILD_BYTES = 24,
};

/* Nodes have passed their checksum, so a malformed one is a bug. */
static struct index_entry take_entry(struct slice *rest)
{
    struct index_entry entry;

    ASSERT(varint_take_string(rest, &entry.name) && varint_take(rest, &entry.expiry_ms) &&
           varint_take_string(rest, &entry.value));
    return entry;
}

static struct index_node child_of(const struct index_entry *entry)
{
    const uint8_t *p = entry->value.data;

    ASSERT(entry->value.len == CHILD_BYTES);
    return (struct index_node){load_le64(p), load_le64(p + 8), load_le64(p + 16)};
}

static int read_node(int fd, struct index_node node, struct buf *out)
{
    size_t got;

    buf_clear(out);
    uint8_t *room = buf_reserve(out, node.bytes);

    if (room == NULL)
        return -ERR_NOMEM;
    if (file_read_at(fd, room, node.bytes, node.offset, &got) != 0 || got != node.bytes ||
        hash64(room, got) != node.checksum)
        return -ERR_CORRUPT;
    buf_filled(out, got);
    return 0;
}

/* Visits. */

static bool is_wanted(uint64_t expiry_ms, uint64_t expired_ms)
{
    return expired_ms == 0 || (expiry_ms != 0 && expiry_ms <= expired_ms);
}

int index_tree_visit(const struct index_tree *tree, int fd, uint64_t expired_ms,
                     index_visit_fn *each, void *arg)
{
    if (tree->height == 0 || !is_wanted(tree->expiry_ms, expired_ms))
        return 0;
    struct buf nodes[INDEX_TREE_LEVELS] = {0};
    struct slice ahead[INDEX_TREE_LEVELS] = {0};
    uint64_t level = tree->height - 1;
    int rc = read_node(fd, tree->root, &nodes[level]);

    ahead[level] = buf_slice(&nodes[level]);
    while (rc == 0 && level < tree->height) {
        if (ahead[level].len == 0) {
            level++;
            continue;
        }
        struct index_entry entry = take_entry(&ahead[level]);

        if (!is_wanted(entry.expiry_ms, expired_ms))
            continue;
        if (level == 0) {
            rc = each(arg, &entry);
        } else {
            rc = read_node(fd, child_of(&entry), &nodes[--level]);
            ahead[level] = buf_slice(&nodes[level]);
        }
    }
    for (level = 0; level < tree->height; level++)
        buf_free(&nodes[level]);
    return rc;
}

/* The new tree. */

static void write_out(struct index_edit *e)
{
    struct slice bytes = buf_slice(&e->unwritten);

    if (e->error == 0 && bytes.len > 0)
        e->error = file_write_at(e->fd, bytes.data, bytes.len, e->tree.file_bytes - bytes.len);
    buf_clear(&e->unwritten);
}

static void append_entry(struct index_edit *e, uint32_t level, const struct index_entry *entry)
{
    ASSERT(level < INDEX_TREE_LEVELS);
    struct index_level *l = &e->levels[level];
    uint8_t *start =
        buf_reserve(&l->behind, (size_t)3 * VARINT_MAX + entry->name.len + entry->value.len);

    if (start == NULL) {
        e->error = -ERR_NOMEM;
        return;
    }
    uint8_t *end = varint_store(varint_store_string(start, entry->name), entry->expiry_ms);

    buf_filled(&l->behind, (size_t)(varint_store_string(end, entry->value) - start));
    l->behind_count++;
}

/* Make a node of the first entries of a level, and add it to the level above. */
static void write_node(struct index_edit *e, uint32_t level, uint32_t count)
{
    struct index_level *l = &e->levels[level];
    struct slice node = buf_slice(&l->behind), rest = node;
    uint8_t child[CHILD_BYTES];
    struct index_entry parent = {.value = slice_of(child, sizeof child)};

    for (uint32_t i = 0; i < count; i++) {
        struct index_entry entry = take_entry(&rest);

        parent.name = entry.name;
        if (entry.expiry_ms != 0 && (parent.expiry_ms == 0 || entry.expiry_ms < parent.expiry_ms))
            parent.expiry_ms = entry.expiry_ms;
    }
    node.len -= rest.len;
    store_le64(store_le64(store_le64(child, e->tree.file_bytes), node.len),
               hash64(node.data, node.len));
    if (buf_append(&e->unwritten, node.data, node.len) != 0)
        e->error = -ERR_NOMEM;
    e->tree.file_bytes += node.len;
    e->tree.live_bytes += node.len;
    append_entry(e, level + 1, &parent);
    buf_consume(&l->behind, node.len);
    l->behind_count -= count;
    if (buf_len(&e->unwritten) >= WRITE_BYTES)
        write_out(e);
}

/* Add an entry, or above level 0 a whole subtree, to the new tree. */
static void push(struct index_edit *e, uint32_t level, const struct index_entry *entry)
{
    for (uint32_t below = 0; below < level; below++)
        if (e->levels[below].behind_count > 0)
            write_node(e, below, e->levels[below].behind_count);
    append_entry(e, level, entry);
    for (; buf_len(&e->levels[level].behind) >= SPLIT_BYTES &&
           e->levels[level].behind_count >= SPLIT_ENTRIES;
         level++)
        write_node(e, level, e->levels[level].behind_count / 2);
}

/* The cursor in the old tree. */

static void descend(struct index_edit *e, uint64_t level, struct index_node node)
{
    struct index_level *l = &e->levels[level];

    e->error = read_node(e->fd, node, &l->node);
    l->ahead = buf_slice(&l->node);
    e->tree.live_bytes -= node.bytes;
}

void index_edit_begin(struct index_edit *e, const struct index_tree *tree, int fd)
{
    ASSERT(tree->height < INDEX_TREE_LEVELS);
    *e = (struct index_edit){.fd = fd, .tree = *tree};
    if (tree->height > 0)
        descend(e, tree->height - 1, tree->root);
}

/* Without a name it moves to the end. */
static bool advance(struct index_edit *e, const struct slice *name, struct index_entry *entry)
{
    for (uint32_t level = 0; e->error == 0 && level < e->tree.height;) {
        struct slice rest = e->levels[level].ahead;

        if (rest.len == 0) {
            level++;
            continue;
        }
        *entry = take_entry(&rest);
        bool passes = name == NULL || slice_compare_short(entry->name, *name) < 0;

        if (!passes && level == 0)
            return true;
        e->levels[level].ahead = rest;
        if (passes)
            push(e, level, entry);
        else
            descend(e, --level, child_of(entry));
    }
    return false;
}

bool index_edit_seek(struct index_edit *e, struct slice name, struct index_entry *entry)
{
    return advance(e, &name, entry);
}

void index_edit_remove(struct index_edit *e)
{
    if (e->error == 0)
        take_entry(&e->levels[0].ahead);
}

void index_edit_insert(struct index_edit *e, const struct index_entry *entry)
{
    if (e->error == 0)
        push(e, 0, entry);
}

static uint64_t entries_from(const struct index_edit *e, uint32_t level)
{
    uint64_t count = 0;

    for (; level < INDEX_TREE_LEVELS; level++)
        count += e->levels[level].behind_count;
    return count;
}

int index_edit_finish(struct index_edit *e, struct index_tree *tree)
{
    struct index_entry root = {0};

    advance(e, NULL, &root);
    e->tree.height = e->tree.expiry_ms = 0;
    for (uint32_t level = 0; e->error == 0 && entries_from(e, level) > 0; level++) {
        struct index_level *l = &e->levels[level];
        struct slice entries = buf_slice(&l->behind);

        if (level > 0 && l->behind_count == 1 && entries_from(e, level) == 1) {
            root = take_entry(&entries);
            e->tree.root = child_of(&root);
            e->tree.height = level;
            e->tree.expiry_ms = root.expiry_ms;
        } else if (l->behind_count > 0) {
            write_node(e, level, l->behind_count);
        }
    }
    write_out(e);
    if (e->error == 0)
        *tree = e->tree;
    return e->error;
}

void index_edit_free(struct index_edit *e)
{
    for (struct index_level *l = e->levels; l < e->levels + INDEX_TREE_LEVELS; l++) {
        buf_free(&l->node);
        buf_free(&l->behind);
    }
    buf_free(&e->unwritten);
}

static int copy_entry(void *arg, const struct index_entry *entry)
{
    struct index_edit *e = arg;

    index_edit_insert(e, entry);
    return e->error;
}

int index_tree_copy(const struct index_tree *tree, int fd, int to_fd, struct index_tree *copy)
{
    struct index_edit e;

    index_edit_begin(&e, &(struct index_tree){0}, to_fd);
    int rc = index_tree_visit(tree, fd, 0, copy_entry, &e);

    rc = rc != 0 ? rc : index_edit_finish(&e, copy);
    index_edit_free(&e);
    return rc;
}
