/* The counted B+ tree against an array, and the invariants of its rows. */
#include "core/linearizable/collection/collection_row.h"
#include "core/linearizable/collection/rank_row.h"
#include "tests/unit/kit/data_test_kit.h"

#define GENERATION 1
#define MOST_ITEMS 12000

static struct rank_tree tree;
static bool scored;
static uint64_t model[MOST_ITEMS], last_item;

/* A reader of the node format that shares no code with the tree. */
struct walk {
    uint64_t rank, nodes;
};

static uint64_t take_number(struct slice *rest)
{
    uint64_t number = 0;
    const uint8_t *after = varint_load(rest->data, rest->data + rest->len, &number);

    assert_non_null(after);
    *rest = slice_of(after, rest->len - (size_t)(after - rest->data));
    return number;
}

static uint64_t take_id(struct slice *rest, uint64_t previous)
{
    uint64_t zigzag = take_number(rest);

    return zigzag % 2 == 0 ? previous + zigzag / 2 : previous - zigzag / 2 - 1;
}

/* If it is not NULL, the tree is ordered by these scores, and then by id. */
static const double *scores;

/* Neighbours differ in few bits or in all. Some scores are not known. */
static double score_of(uint64_t item)
{
    if (scores != NULL)
        return scores[item];
    return item % 97 == 0 ? RANK_NO_SCORE : item % 89 == 0 ? -1 / (double)item : (double)item;
}

/* Check the score of entry i against its first item. */
static void check_score(struct slice row, uint64_t len, uint64_t i, uint64_t item)
{
    size_t width = row.data[row.len - 1];
    const uint8_t *base = row.data + row.len - 10 - len * width;
    uint64_t bits = 0;
    double score = score_of(item);

    memcpy(&bits, base + 8 + i * width, width);
    bits = load_le64(base) ^ bits << row.data[row.len - 2];
    assert_memory_equal(&bits, &score, sizeof bits);
}

static void walk_node(struct walk *walk, uint64_t node, uint64_t level)
{
    uint64_t most = level == 0 ? RANK_TREE_LEAF : RANK_TREE_BRANCH, id = 0, first = 0;
    struct data_row_key key;
    bool exists;
    size_t at =
        memory_find(&db.follower,
                    collection_row_key(&key, &db.txn, GENERATION, COLLECTION_NODE, node), &exists);

    assert_true(exists);
    uint8_t len;
    struct slice row = db.follower.rows[at].value, rest = rank_tree_strip_scores(row, &len);

    assert_int_equal(row.data[0], len + (scored ? 0x80 : 0));
    assert_in_range(len, node != tree.root.node ? most / 4 : level > 0 ? 2 : 1, most);
    walk->nodes++;
    for (uint64_t i = 0; i < len; i++) {
        uint64_t start = walk->rank;

        if (scored)
            check_score(row, len, i, model[start]);
        id = take_id(&rest, id);
        if (level == 0) {
            assert_int_equal(id, model[walk->rank++]);
            continue;
        }
        if (tree.searchable) {
            first = take_id(&rest, first);
            assert_int_equal(first, model[start]);
        }
        walk_node(walk, id, level - 1);
        if (i + 1 < len)
            assert_int_equal(take_number(&rest), walk->rank - start);
    }
    assert_int_equal(rest.len, 0);
}

static void reopen(void)
{
    rank_tree_open(&tree, database_begin(&db), GENERATION, tree.searchable, tree.root);
    tree.scored = scored;
}

static void start(bool searchable, bool with_scores)
{
    scored = with_scores;
    tree = (struct rank_tree){.searchable = searchable};
    last_item = 0;
    scores = NULL;
    reopen();
}

static void commit_and_verify(void)
{
    struct walk walk = {0};

    rank_tree_flush(&tree);
    assert_int_equal(database_end(&db), 0);
    walk_node(&walk, tree.root.node, tree.root.height - 1);
    assert_int_equal(walk.rank, tree.root.size);
    assert_int_equal(walk.nodes, rows_in(DATA_TABLE_ELEMENT));
}

static void insert(uint64_t rank)
{
    memmove(model + rank + 1, model + rank, (tree.root.size - rank) * sizeof *model);
    model[rank] = ++last_item;
    rank_tree_insert(&tree, rank, last_item, score_of(last_item));
}

static void remove_at(uint64_t rank, uint64_t count)
{
    assert_int_equal(rank_tree_at(&tree, rank), model[rank]);
    memmove(model + rank, model + rank + count, (tree.root.size - rank - count) * sizeof *model);
    rank_tree_remove(&tree, rank, count);
}

enum place { AT_START, AT_END, IN_MIDDLE, ANYWHERE, PLACES };

static uint64_t choose_rank(struct rand *rand, enum place place, uint64_t ranks)
{
    const uint64_t choices[] = {0, ranks - 1, ranks / 2, rand_below(rand, ranks)};

    return choices[place];
}

/* Mostly insert or mostly remove until the tree has `size` items, in transactions of any length. */
static void resize(struct rand *rand, uint64_t size, enum place place)
{
    while (tree.root.size != size) {
        bool grows = (tree.root.size < size) == (rand_below(rand, 8) > 0);

        if (tree.root.size < 2 || (grows && tree.root.size < MOST_ITEMS))
            insert(choose_rank(rand, place, tree.root.size + 1));
        else
            remove_at(choose_rank(rand, place, tree.root.size), 1);
        if (rand_below(rand, tree.root.size / 16 + 2) == 0) {
            commit_and_verify();
            reopen();
        }
    }
}

static void grow_and_shrink(bool searchable, bool with_scores)
{
    struct rand rand;

    rand_seed(&rand, searchable);
    start(searchable, with_scores);
    for (unsigned i = 0; i < PLACES; i++) {
        resize(&rand, 8000, i);
        assert_in_range(tree.root.height, 3, 4);
        resize(&rand, 1, (i + 1 + searchable) % PLACES);
        assert_int_equal(tree.root.height, 1);
    }
    commit_and_verify();
}

static void the_tree_of_a_list_stays_balanced_and_counted(void **state)
{
    (void)state;
    grow_and_shrink(false, false);
}

static void a_searchable_tree_also_keeps_the_first_item_of_each_child(void **state)
{
    (void)state;
    grow_and_shrink(true, false);
}

static void a_scored_tree_also_keeps_the_score_of_that_item(void **state)
{
    (void)state;
    grow_and_shrink(true, true);
}

static void a_range_of_any_length_is_removed(void **state)
{
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    start(true, true);
    for (unsigned round = 0; round < 60; round++) {
        while (tree.root.size < 2000)
            insert(choose_rank(&rand, round % PLACES, tree.root.size + 1));
        uint64_t count = 1 + rand_below(&rand, round % 3 == 0 ? 70 : tree.root.size - 1);

        remove_at(choose_rank(&rand, round / PLACES % PLACES, tree.root.size - count + 1), count);
        commit_and_verify();
        reopen();
    }
    remove_at(0, tree.root.size);
    assert_int_equal(database_end(&db), 0);
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);
}

static bool is_below(void *context, struct rank_entry *entry)
{
    return entry->first < *(uint64_t *)context;
}

static void a_search_finds_every_boundary(void **state)
{
    (void)state;
    start(true, false);
    assert_int_equal(rank_tree_search(&tree, RANK_NO_SCORE, is_below, &(uint64_t){1}), 0);
    for (uint64_t rank = 0; rank < MOST_ITEMS; rank++)
        insert(rank);
    assert_int_equal(tree.root.height, 4);
    for (uint64_t item = 1; item <= MOST_ITEMS + 1; item++)
        assert_int_equal(rank_tree_search(&tree, RANK_NO_SCORE, is_below, &item), item - 1);
    commit_and_verify();
}

static void an_append_that_splits_nothing_writes_only_its_leaf(void **state)
{
    struct data_effect effect;

    (void)state;
    start(true, false);
    do
        insert(tree.root.size);
    while (tree.root.height < 3);
    commit_and_verify();
    reopen();
    insert(tree.root.size);
    rank_tree_flush(&tree);
    struct slice effects = database_effects(&db);
    assert_int_equal(data_effects_next(&effects, &effect), 0);
    assert_int_equal(effects.len, 0);
    commit_and_verify();
}

/* A run of transactions that share nodes. */

static struct data_shared_state shared;
static const struct data_settings without_changes;
static struct data_leader leader = {0};

/* The effects of a run lack the shared rows, so the follower gets a copy of the leader's. */
static void verify_rows(void)
{
    struct walk walk = {0};

    memory_free(&db.follower);
    memory_init(&db.follower, 0);
    for (size_t i = 0; i < db.leader.count; i++)
        memory_set(&db.follower, db.leader.rows[i].key, &db.leader.rows[i].value);
    walk_node(&walk, tree.root.node, tree.root.height - 1);
    assert_int_equal(walk.rank, tree.root.size);
    assert_int_equal(walk.nodes, rows_in(DATA_TABLE_ELEMENT));
}

static void start_run(bool searchable, bool with_scores)
{
    db.leader.keyspace.shared = &shared;
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &without_changes;
    shared = (struct data_shared_state){0};
    start(searchable, with_scores);
    while (tree.root.size < 3000)
        insert(tree.root.size);
    data_txn_save_state(&db.txn);
    rank_tree_flush(&tree);
    assert_int_equal(database_end(&db), 0);
}

static void end_run(void)
{
    assert_int_equal(data_store_shared_state(&db.leader.keyspace), 0);
    verify_rows();
    shared = (struct data_shared_state){0};
}

static void change_or_undo(struct rand *rand, bool grows)
{
    static uint64_t model_before[MOST_ITEMS];
    struct data_shared_state savepoint;

    data_shared_savepoint(&shared, &savepoint);
    struct rank_root root = tree.root;
    enum place place = rand_below(rand, PLACES);
    bool keep = rand_below(rand, 3) > 0;
    struct data_row row;

    memcpy(model_before, model, root.size * sizeof *model);
    reopen();
    for (uint64_t n = rand_below(rand, 10) == 0 ? 60 : 2; n > 0; n--) {
        if (tree.root.size < 2 || grows == (rand_below(rand, 8) > 0))
            insert(choose_rank(rand, place, tree.root.size + 1));
        else
            remove_at(choose_rank(rand, place, tree.root.size), 1);
    }
    rank_tree_flush(&tree);
    if (rand_below(rand, 40) == 0) {
        assert_true(data_txn_seek(&db.txn, slice_str(""), slice_str("\1"), &row));
        verify_rows();
    }
    assert_int_equal(data_end(&db.txn), 0);
    memory_settle(&db.leader, keep);
    if (keep)
        return;
    shared = savepoint;
    tree.root = root;
    memcpy(model, model_before, root.size * sizeof *model);
}

static void shared_nodes_follow_undos_and_are_stored_before_a_seek_and_at_the_end(void **state)
{
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    start_run(true, true);
    for (unsigned round = 0; round < 4; round++) {
        while (round % 2 == 0 ? tree.root.size < 8000 : tree.root.size > 10) {
            change_or_undo(&rand, round % 2 == 0);
            if (rand_below(&rand, 100) == 0)
                end_run();
        }
    }
    end_run();
    free(leader.slots);
    leader.slots = NULL;
}

static void the_pushes_of_a_run_read_and_write_their_path_once(void **state)
{
    (void)state;
    start_run(false, false);
    end_run();
    uint64_t calls = db.leader.calls;

    for (unsigned i = 0; i < 200; i++) {
        data_shared_savepoint(&shared, &(struct data_shared_state){0});
        reopen();
        insert(0);
        rank_tree_flush(&tree);
        assert_int_equal(database_end(&db), 0);
    }
    assert_int_equal(tree.root.height, 3);
    assert_in_range(db.leader.calls - calls, 3, 60); /* each leaf that splits takes a few */
    end_run();
    free(leader.slots);
    leader.slots = NULL;
}

/* Edits of rows. */

#define EDITED_ITEMS 8000

static bool sorts_before(void *context, struct rank_entry *entry)
{
    uint64_t item = *(uint64_t *)context;

    return scores[entry->first] != scores[item] ? scores[entry->first] < scores[item]
                                                : entry->first < item;
}

/* Returns whether rank_tree_edit() has done it. */
static bool edit(int added, uint64_t item)
{
    uint64_t rank = 0;

    for (uint64_t step = 1 << 14; step > 0; step /= 2)
        if (rank + step <= tree.root.size &&
            sorts_before(&item, &(struct rank_entry){.first = model[rank + step - 1]}))
            rank += step;
    memmove(model + rank + (added > 0), model + rank + (added < 0),
            (tree.root.size - rank) * sizeof *model);
    if (added > 0)
        model[rank] = item;
    if (rank_tree_edit(&tree,
                       &(struct rank_edit){added, item, scores[item], sorts_before, &item, NULL}))
        return true;
    if (added > 0)
        rank_tree_insert(&tree, rank, item, scores[item]);
    else
        rank_tree_remove(&tree, rank, 1);
    return false;
}

/* Fill a tree, and move its items among so many scores. Returns the percentage of edits. */
static unsigned move_items(uint64_t distinct, double divisor)
{
    static double table[EDITED_ITEMS + 1];
    unsigned edits = 0;
    struct rand rand;

    rand_seed(&rand, distinct);
    start_run(true, true);
    reopen();
    remove_at(0, tree.root.size);
    scores = table;
    for (uint64_t i = 1; i <= (uint64_t)2 * EDITED_ITEMS; i++) {
        uint64_t item = i <= EDITED_ITEMS ? i : 1 + rand_below(&rand, EDITED_ITEMS);

        if (i > EDITED_ITEMS)
            edits += edit(-1, item);
        table[item] = ((double)rand_below(&rand, distinct) - (double)distinct / 4) / divisor;
        edits += edit(1, item);
        uint64_t rank = rand_below(&rand, tree.root.size);

        if (rand_below(&rand, 4) == 0)
            assert_int_equal(rank_tree_at(&tree, rank), model[rank]);
        if (i % 5 != 0)
            continue;
        rank_tree_flush(&tree);
        assert_int_equal(database_end(&db), 0);
        if (i % 200 == 0)
            end_run();
        data_shared_savepoint(&shared, &(struct data_shared_state){0});
        reopen();
    }
    assert_int_equal(tree.root.height, 4);
    remove_at(0, tree.root.size);
    assert_int_equal(database_end(&db), 0);
    free(leader.slots);
    leader.slots = NULL;
    return 100 * edits / (3 * EDITED_ITEMS);
}

static void most_scattered_changes_edit_rows_and_give_the_same_tree(void **state)
{
    (void)state;
    assert_in_range(move_items(EDITED_ITEMS, 1), 50, 95);
    assert_in_range(move_items((uint64_t)1 << 50, 7), 50, 95);
    assert_in_range(move_items(EDITED_ITEMS / 5, 1), 10, 95);
    assert_int_equal(move_items(1, 1), 0);
}

/* Assertions and the sanitizers judge the damaged rows. */
static void an_edit_stays_within_a_damaged_row(void **state)
{
    struct rank_node node = {.len = RANK_TREE_BRANCH};
    unsigned refused = 0;
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    for (unsigned round = 0; round < 50000; round++) {
        uint64_t level = round % 2, damage = round / 2 % 4;
        struct rank_row row;

        for (uint32_t i = 0; i < node.len; i++)
            node.entries[i] =
                (struct rank_entry){rand_next(&rand) >> rand_below(&rand, 64) | 1, 1, 9, 32 + i};
        row.len = rank_row_encode(&node, level, true, true, row.bytes).len;
        for (uint64_t i = 0; i < damage; i++)
            row.bytes[rand_below(&rand, row.len)] = (uint8_t)rand_next(&rand);
        struct rank_entry at = node.entries[1 + rand_below(&rand, node.len - 1)];
        struct rank_edit change = {rand_below(&rand, 2) ? 1 : -1,
                                   at.id,
                                   at.score + (double)level / 2,
                                   is_below,
                                   &at.id,
                                   NULL};
        bool done = level == 0 ? rank_row_edit_leaf(&row, &change, node.len)
                               : rank_row_edit_branch(&row, &change, &at);

        assert_true(done || damage > 0);
        refused += !done;
    }
    assert_true(refused > 1000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(the_tree_of_a_list_stays_balanced_and_counted),
        DATA_TEST(a_searchable_tree_also_keeps_the_first_item_of_each_child),
        DATA_TEST(a_scored_tree_also_keeps_the_score_of_that_item),
        DATA_TEST(a_range_of_any_length_is_removed),
        DATA_TEST(a_search_finds_every_boundary),
        DATA_TEST(an_append_that_splits_nothing_writes_only_its_leaf),
        DATA_TEST(shared_nodes_follow_undos_and_are_stored_before_a_seek_and_at_the_end),
        DATA_TEST(the_pushes_of_a_run_read_and_write_their_path_once),
        DATA_TEST(most_scattered_changes_edit_rows_and_give_the_same_tree),
        DATA_TEST(an_edit_stays_within_a_damaged_row),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
