/* core/available/large without a coordinator: the Makefile links no object of core/available/coord. Two replicas hold one set. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>

#include "core/available/large/large_command.h"
#include "core/available/large/large_impl.h"
#include "core/linearizable/data/data_request.h"
#include "tests/messages.h"

enum { PAGES = 4096, MEMBERS = 600, REQUEST = 7, WALL_MS = 1000000 };

struct replica {
    struct large *large;
    struct ring_view view;
    struct hlc hlc;
    uint64_t lsn, dots;
    struct buf object;
    struct object own;
    struct stored_page {
        struct page_id id;
        struct buf bytes;
    } pages[PAGES];
    uint32_t page_count, fetched;
    uint32_t notices[LARGE_PROBE + 1];
    bool request_ended, garbles, cut_off, has_purged;
    struct msg sent; /* its last unanswered request for pages */
    uint8_t *sent_bytes;
};

static struct replica replicas[2], *const a = &replicas[0], *const b = &replicas[1];
static struct ring_index ring;
static struct slice key;
static struct position pos;
static uint64_t now_us;

/* The host. */

static struct stored_page *find_page(struct replica *r, const uint8_t *id)
{
    for (uint32_t i = 0; i < r->page_count; i++)
        if (memcmp(r->pages[i].id.b, id, PAGE_ID_BYTES) == 0)
            return &r->pages[i];
    return NULL;
}

static int get_page(void *arg, uint32_t partition, const struct position *at, const uint8_t *id,
                    struct slice *bytes)
{
    const struct stored_page *page = find_page(arg, id);

    (void)partition, (void)at;
    if (page == NULL)
        return -ERR_NOTFOUND;
    *bytes = buf_slice(&page->bytes);
    return 0;
}

static int remove_page(void *arg, uint32_t partition, const struct position *at, const uint8_t *id)
{
    struct replica *r = arg;
    struct stored_page *page = find_page(r, id);

    (void)partition, (void)at;
    if (page != NULL) {
        buf_free(&page->bytes);
        *page = r->pages[--r->page_count];
    }
    return 0;
}

static int put_page(void *arg, uint32_t partition, const struct position *at, const uint8_t *id,
                    struct slice bytes)
{
    struct replica *r = arg;

    remove_page(r, partition, at, id);
    assert_true(r->page_count < PAGES);
    r->pages[r->page_count] = (struct stored_page){.id = *(const struct page_id *)id};
    return buf_append(&r->pages[r->page_count++].bytes, bytes.data, bytes.len);
}

/* It reports one leaf for each of so many purged keys. */
static uint32_t purged_keys;

static int scan_purged(void *arg, uint32_t partition, const uint8_t *from, uint32_t max,
                       uint8_t (*keys)[COORD_PAGE_KEY], uint32_t *count, uint8_t *next)
{
    (void)partition, (void)max;
    *next = 0;
    *count = arg == b && purged_keys > 0;
    purged_keys -= *count;
    memcpy(keys[0], from, COORD_PAGE_KEY);
    position_next((struct position *)keys[0]);
    keys[0][POSITION_BYTES] = PAGE_MEMBERS;
    return 1;
}

static int load(void *arg, uint32_t partition, const struct position *at, struct slice *object,
                uint64_t *lsn)
{
    (void)partition, (void)at;
    *lsn = 0;
    *object = buf_slice(&((struct replica *)arg)->object);
    return object->len > 0 ? 0 : -ERR_NOTFOUND;
}

static int store(void *arg, uint32_t partition, const struct position *at, struct slice object,
                 bool shrinks, uint64_t *lsn)
{
    struct replica *r = arg;

    (void)partition, (void)at, (void)shrinks;
    *lsn = 0;
    buf_clear(&r->object);
    return buf_append(&r->object, object.data, object.len);
}

static bool is_reachable(void *arg, uint16_t member, uint16_t worker)
{
    (void)member, (void)worker;
    return !((struct replica *)arg)->cut_off;
}

static int send_message(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct replica *r = arg;
    struct slice *slices[MESSAGE_SLICES];

    (void)member, (void)worker;
    assert_int_equal(m->kind, MSG_FETCH_PAGES);
    r->sent = *m;
    unsigned count = msg_slices(&r->sent, slices);

    free(r->sent_bytes);
    r->sent_bytes = malloc(slices_bytes(slices, count) + 1);
    slices_move(slices, count, r->sent_bytes);
    return 0;
}

/* The hooks. */

static struct object *own(struct replica *r)
{
    object_empty(&r->own, key);
    if (buf_len(&r->object) > 0)
        assert_int_equal(object_open(&r->own, buf_slice(&r->object)), 0);
    return &r->own;
}

static int replace(struct replica *r, struct slice object)
{
    int rc = large_admit(r->large, &pos, own(r), object);

    return rc != 0 ? rc : store(r, 0, &pos, object, false, &r->lsn);
}

/* Only one replica writes, so its object is the result of each merge. */
static int merge(void *arg, uint32_t partition, const struct position *at, struct slice object,
                 struct slice *changed)
{
    (void)partition, (void)at;
    if (((struct replica *)arg)->has_purged)
        return 1;
    *changed = object;
    return replace(arg, object);
}

static bool notify(void *arg, uint64_t request, enum large_notice notice)
{
    struct replica *r = arg;

    assert_int_equal(request, REQUEST);
    r->notices[notice]++;
    return !r->request_ended;
}

static enum standing standing(void *arg, uint32_t partition, uint64_t *horizon_ms)
{
    (void)arg, (void)partition;
    *horizon_ms = 0;
    return STANDING_WHOLE;
}

static int execute(void *arg, uint32_t partition, struct update_key *k,
                   struct large_command *command)
{
    int rc = update_execute(k, 1, command->request, true, WALL_MS, 0, &command->reply);

    (void)arg, (void)partition;
    return rc != 0 ? rc : object_mergeable_store(&k->state, 0, &command->value, &command->sibling);
}

/* The driver. */

static void answer_pull(struct replica *r, struct replica *source)
{
    const struct msg_FETCH_PAGES *m = &r->sent.u.FETCH_PAGES;
    struct msg_PAGES answer = {.request = m->request, .position = slice_of(pos.b, sizeof pos.b)};
    struct buf pages = {0};

    answer.status = (uint32_t)-large_serve(source->large, r->view.self, m, &pages, &answer);
    r->fetched += (uint32_t)(m->ids.len / PAGE_ID_BYTES);
    if (source->garbles && buf_len(&pages) > 0)
        buf_head(&pages)[buf_len(&pages) - 1] ^= 1;
    free(r->sent_bytes);
    r->sent_bytes = NULL;
    if (answer.request != 0)
        large_pull_take(r->large, &answer);
    buf_free(&pages);
}

static void run(unsigned ticks)
{
    for (unsigned i = 0; i < 2 * ticks; i++) {
        struct replica *r = &replicas[i % 2];

        large_set_time(r->large, ++now_us, WALL_MS);
        if (large_due_us(r->large) <= now_us)
            large_tick(r->large);
        if (r->sent_bytes != NULL)
            answer_pull(r, r == a ? b : a);
    }
}

static void settle(void)
{
    run(5000);
}

static void enqueue(struct replica *r, int rc, enum wait_reason reason)
{
    assert_int_equal(rc, reason);
    assert_true(large_enqueue(r->large, reason, REQUEST));
    memset(r->notices, 0, sizeof r->notices);
}

static void await(struct replica *r, int rc, enum wait_reason reason)
{
    enqueue(r, rc, reason);
    settle();
    assert_int_equal(r->notices[LARGE_RESUME], 1);
}

/* Valid until the next call. */
static struct slice request_of(const char *command, unsigned first, unsigned count)
{
    static char names[MEMBERS][96];
    static struct buf request;
    struct slice argv[2 + MEMBERS] = {slice_str(command), key};

    for (unsigned i = 0; i < count; i++)
        argv[2 + i] =
            slice_of(names[i], (size_t)snprintf(names[i], sizeof names[i], "%080u", first + i));
    buf_clear(&request);
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_EXEC, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, 2 + count, argv), 0);
    return buf_slice(&request);
}

static int start_long_update(struct slice request)
{
    struct page_store pages = large_store(a->large, &pos);
    struct update_key k = {.name = key};
    int rc = large_load_state(a->large, &pages, own(a), true, &k.state);

    a->dots++;
    k.state.write = (struct mergeable_write){{1, a->dots}, a->dots, WALL_MS};
    rc = rc != 0 ? rc : large_command_begin(&k, request);
    rc = large_command_fail(a->large, &pos, own(a), &k, request, rc);
    mergeable_free(&k.state);
    return rc;
}

static void write_sibling(struct object_write w)
{
    struct buf object = {0};

    w.dot = (struct dot){1, a->dots};
    w.time = a->dots;
    w.sibling_limit = LIMIT_SIBLINGS;
    assert_int_equal(object_put(own(a), &w, &object, NULL), 0);
    assert_int_equal(replace(a, buf_slice(&object)), 0);
    buf_free(&object);
}

static void add_members(unsigned first, unsigned count)
{
    struct slice request = request_of("sadd", first, count);

    await(a, start_long_update(request), WAIT_OWN_COMMAND);
    const struct large_command *done = large_command_result(a->large, &pos, request, own(a), 1);

    ASSERT(done != NULL && done->status == 0);
    write_sibling(done->sibling);
}

static void delete_key(void)
{
    a->dots++;
    write_sibling((struct object_write){.tombstone = true});
    settle();
}

static int pull(void)
{
    assert_int_equal(replace(b, buf_slice(&a->object)), LARGE_LACKS_PAGES);
    return large_pull(b->large, &pos, own(a), 0, LARGE_BACKGROUND_PATIENCE_US);
}

static void expect_member(struct replica *r, unsigned member)
{
    struct msg_QUERY query = {.key = key, .commands = request_of("sismember", member, 1)};
    struct resp_out reply = {0};

    assert_int_equal(large_command_query(r->large, &pos, own(r), &query, &reply), 0);
    assert_true(slice_equal(buf_slice(&reply.buf), slice_str("*1\r\n:1\r\n")));
    resp_free(&reply);
}

static void open_replica(struct replica *r, uint16_t self)
{
    struct coord_host host = {.arg = r,
                              .send = send_message,
                              .reachable = is_reachable,
                              .load_at = load,
                              .store = store,
                              .page_get = get_page,
                              .page_put = put_page,
                              .page_scan = scan_purged,
                              .page_remove = remove_page};
    struct large_hooks hooks = {
        .arg = r, .notify = notify, .standing = standing, .merge = merge, .update = execute};

    memset(r, 0, sizeof *r);
    r->view = (struct ring_view){.epoch = 1,
                                 .q_bits = 1,
                                 .n = 2,
                                 .member_count = 2,
                                 .self = self,
                                 .owner = {0, 1},
                                 .next = {0, 1}};
    for (uint8_t i = 0; i < 2; i++)
        r->view.members[i] = (struct member){.workers = 1, .id.b = {1, i}};
    ring_index_build(&r->view, 2, &ring);
    r->large = large_init(malloc(large_size()), &host, &hooks, self);
    large_set_env(r->large, &(struct large_env){.view = &r->view,
                                                .index = &ring,
                                                .hlc = &r->hlc,
                                                .last_lsn = &r->lsn,
                                                .requests = 8,
                                                .timeout_ms = 1000,
                                                .leaf_bytes = 128});
}

static int set_up(void **state)
{
    (void)state;
    key = slice_str("set");
    pos = position_of(key);
    open_replica(a, 0);
    open_replica(b, 1);
    run(1);
    add_members(0, MEMBERS);
    settle();
    assert_true(a->page_count > 100);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    for (struct replica *r = a; r <= b; r++) {
        large_close(r->large);
        free(r->large);
        free(r->sent_bytes);
        buf_free(&r->object);
        for (uint32_t i = 0; i < r->page_count; i++)
            buf_free(&r->pages[i].bytes);
    }
    return 0;
}

static void a_write_waits_until_the_edits_are_applied(void **state)
{
    (void)state;
    add_members(MEMBERS, 20);
    await(a, start_long_update(request_of("srem", 0, 20)), WAIT_REWRITE);
    expect_member(a, MEMBERS + 19);
}

static void a_replica_pulls_only_the_pages_that_it_lacks(void **state)
{
    (void)state;
    await(b, pull(), WAIT_PULL);
    assert_int_equal(b->page_count, a->page_count);
    add_members(MEMBERS, 20);
    settle();
    b->fetched = 0;
    await(b, pull(), WAIT_PULL);
    assert_in_range(b->fetched, 1, a->page_count / 4);
    assert_int_equal(b->page_count, a->page_count);
    expect_member(b, MEMBERS + 19);
}

static unsigned start_shipped_pulls(void)
{
    struct position at = pos;
    unsigned count = 0;

    while (large_pull_for_merge(b->large, &at, own(a), 0, MERGE_SHIPPED) == WAIT_PULL)
        count += position_next(&at);
    return count;
}

static void a_wide_remote_window_admits_more_pulls_and_leaves_room_for_clients(void **state)
{
    struct position other = position_of(slice_str("other"));

    (void)state;
    assert_int_equal(start_shipped_pulls(), 64);
    b->large->windows[true].bytes = 8u << 20;
    assert_in_range(start_shipped_pulls(), 1000, 2000);
    assert_int_equal(large_pull_for_merge(b->large, &other, own(a), 0, 0), WAIT_PULL);
}

static void a_garbled_page_fails_the_pull_and_is_not_stored(void **state)
{
    (void)state;
    a->garbles = true;
    await(b, pull(), WAIT_PULL);
    assert_int_equal(large_pull_outlook(b->large, &pos), LARGE_HAS_FAILED);
    assert_int_equal(b->page_count + buf_len(&b->object), 0);
}

static void a_repair_fetches_the_page_that_the_disk_has_damaged(void **state)
{
    (void)state;
    await(b, pull(), WAIT_PULL);
    buf_head(&a->pages[0].bytes)[1] ^= 1;
    assert_true(large_repair_pages(a->large, &pos));
    settle();
    assert_int_equal(a->fetched, 1);
    for (unsigned member = 0; member < MEMBERS; member++)
        expect_member(a, member);
}

static uint32_t lost_keys_after_next_repair(void)
{
    struct slice name = key;

    now_us += 11000000;
    settle();
    uint32_t count = large_lost_keys(a->large, &name, 1);

    assert_true(slice_equal(name, key));
    return count;
}

static void the_pulled_pages_of_a_purged_key_stay_for_a_waiting_write(void **state)
{
    (void)state;
    b->has_purged = true;
    await(b, pull(), WAIT_PULL);
    assert_int_equal(replace(b, buf_slice(&a->object)), 0);
    expect_member(b, MEMBERS - 1);
}

static void the_pulled_pages_of_a_purged_key_go_after_the_timeout(void **state)
{
    (void)state;
    b->has_purged = true;
    await(b, pull(), WAIT_PULL);
    now_us += 1000000;
    settle();
    assert_int_equal(b->page_count, 0);
}

static void a_key_is_lost_only_while_no_replica_has_its_page(void **state)
{
    (void)state;
    await(b, pull(), WAIT_PULL);
    struct stored_page *copy = b->pages;

    while (!page_id_equal(&copy->id, &a->pages[0].id))
        copy++;
    copy->id.b[1] ^= 1;
    a->pages[0].id.b[1] ^= 1;
    a->cut_off = true;
    assert_true(large_repair_pages(a->large, &pos));
    assert_int_equal(lost_keys_after_next_repair(), 0);
    a->cut_off = false;
    assert_int_equal(lost_keys_after_next_repair(), 1);
    a->cut_off = true;
    assert_int_equal(lost_keys_after_next_repair(), 1);
    a->cut_off = false;
    copy->id.b[1] ^= 1;
    assert_int_equal(lost_keys_after_next_repair(), 0);
}

static void deleting_a_lost_key_ends_its_report_at_once(void **state)
{
    (void)state;
    a->pages[0].id.b[1] ^= 1;
    assert_true(large_repair_pages(a->large, &pos));
    assert_int_equal(lost_keys_after_next_repair(), 1);
    delete_key();
    assert_int_equal(large_lost_keys(a->large, NULL, 0), 0);
}

static void the_pages_of_a_deleted_key_stay_until_its_pin_ends(void **state)
{
    uint32_t pages = a->page_count;

    (void)state;
    assert_int_equal(large_pin_object(a->large, &pos, 1, buf_slice(&a->object), now_us), 0);
    delete_key();
    assert_int_equal(a->page_count, pages);
    large_pin_renew(a->large, &pos, 1, 0, now_us);
    settle();
    assert_int_equal(a->page_count, 0);
}

static void a_long_update_holds_other_writes_until_its_request_ends(void **state)
{
    (void)state;
    enqueue(a, start_long_update(request_of("srem", 0, MEMBERS)), WAIT_OWN_COMMAND);
    run(2);
    a->request_ended = true;
    await(a, large_admit(a->large, &pos, own(a), buf_slice(&a->object)), WAIT_LONG_UPDATE);
    assert_false(large_has_updates(a->large));
    expect_member(a, 0);
}

static void requests_wake_when_their_vnode_is_deleted(void **state)
{
    (void)state;
    enqueue(b, pull(), WAIT_PULL);
    enqueue(a, start_long_update(request_of("srem", 0, MEMBERS)), WAIT_OWN_COMMAND);
    run(2);
    large_drop_vnode(a->large, position_partition(&pos, 1));
    large_drop_vnode(b->large, position_partition(&pos, 1));
    run(1);
    assert_int_equal(a->notices[LARGE_ABORTED], 1);
    assert_int_equal(b->notices[LARGE_RESUME], 1);
}

static void requests_wake_when_the_worker_no_longer_owns_their_key(void **state)
{
    (void)state;
    enqueue(b, pull(), WAIT_PULL);
    b->view.self = RING_NO_OWNER;
    run(1);
    assert_int_equal(b->notices[LARGE_ABORTED], 1);
}

static void the_scrub_keeps_up_with_many_small_purged_keys(void **state)
{
    (void)state;
    for (unsigned pass = 0; pass < 3; pass++) {
        purged_keys = 10000;
        for (unsigned ms = 0; ms < 60000 && purged_keys > 0; ms++, now_us += 1000)
            run(1);
        assert_int_equal(purged_keys, 0);
        now_us += 100000;
        settle();
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_write_waits_until_the_edits_are_applied),
        TEST(a_replica_pulls_only_the_pages_that_it_lacks),
        TEST(a_wide_remote_window_admits_more_pulls_and_leaves_room_for_clients),
        TEST(a_garbled_page_fails_the_pull_and_is_not_stored),
        TEST(a_repair_fetches_the_page_that_the_disk_has_damaged),
        TEST(the_pulled_pages_of_a_purged_key_stay_for_a_waiting_write),
        TEST(the_pulled_pages_of_a_purged_key_go_after_the_timeout),
        TEST(a_key_is_lost_only_while_no_replica_has_its_page),
        TEST(deleting_a_lost_key_ends_its_report_at_once),
        TEST(the_pages_of_a_deleted_key_stay_until_its_pin_ends),
        TEST(a_long_update_holds_other_writes_until_its_request_ends),
        TEST(requests_wake_when_their_vnode_is_deleted),
        TEST(requests_wake_when_the_worker_no_longer_owns_their_key),
        TEST(the_scrub_keeps_up_with_many_small_purged_keys),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
