/* How a node that waits to be joined fetches the users. The ring has three members, which are rows 1 to 3. */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#include "base/hash.h"
#include "gossipd/node/users_fetch.h"
#include "gossipd/node/users_text.h"

enum { MEMBERS = 3, WALL_MS = 1000000 };

static struct membership m;
static struct member_row rows[MEMBERS + 1];
static struct ring_view view;
static struct users_fetch f;
static uint64_t now_us, next_us;

static struct gossip sent; /* the last message */
static unsigned sent_to, sent_count;

static void on_stream(void *arg, const char *address, uint16_t port, const struct gossip *list,
                      unsigned count)
{
    (void)arg;
    (void)address;
    assert_int_equal(count, 1);
    sent = list[0];
    sent_to = port;
    sent_count++;
}

static unsigned on_send(void *arg, const char *address, uint16_t port, const struct gossip *list,
                        unsigned must, unsigned count)
{
    assert_int_equal(list[0].kind, GOSSIP_USERS_QUERY);
    on_stream(arg, address, port, list, count);
    return must;
}

/* In place of the index, which only the membership's own code can fill. */
static uint16_t buckets[1];

static int setup(void **state)
{
    (void)state;
    m = (struct membership){.row = rows,
                            .count = MEMBERS + 1,
                            .host = {.send = on_send, .stream = on_stream},
                            .ring = {.epoch = 1, .count = MEMBERS},
                            .bucket = {buckets, buckets, buckets}};
    for (unsigned i = 0; i <= MEMBERS; i++) {
        rows[i] = (struct member_row){
            .m = {.id = {{i + 1}}, .gossip_port = i, .protocol = PROTOCOL_OLDEST},
            .chain = {i < MEMBERS ? i + 1 : MEMBER_NO_ROW}};
        if (i > 0)
            m.ring.id[i - 1] = rows[i].m.id;
    }
    view = (struct ring_view){.epoch = 1, .self = RING_NO_OWNER};
    buf_free(&f.transfer.text);
    f = (struct users_fetch){0};
    now_us = next_us = 1;
    sent_count = 0;
    return 0;
}

static void step(void)
{
    next_us = users_fetch_step(&f, &m, &view, now_us);
}

static void step_later(void)
{
    now_us = next_us;
    step();
}

static void answer(uint64_t version, uint64_t age_ms)
{
    assert_int_equal(sent.kind, GOSSIP_USERS_QUERY);
    users_fetch_take_version(
        &f, &rows[sent_to].m.id,
        &(struct gossip_USERS_VERSION){sent.u.USERS_QUERY.sequence, version, age_ms}, now_us,
        WALL_MS + now_us / 1000);
    step();
}

static void send_page(struct gossip_USERS_PAGE page)
{
    assert_int_equal(sent.kind, GOSSIP_USERS_REQUEST);
    page.sequence = sent.u.USERS_REQUEST.sequence;
    users_fetch_take_page(&f, &rows[sent_to].m.id, &page, now_us);
    step();
}

/* Two bytes from the requested offset. */
static struct gossip_USERS_PAGE page_of(uint64_t version, const char *text)
{
    size_t len = strlen(text), offset = sent.u.USERS_REQUEST.offset;

    return (struct gossip_USERS_PAGE){
        .version = version,
        .hash = hash64(text, len),
        .bytes = len,
        .text = slice_of(text + offset, len - offset < 2 ? len - offset : 2)};
}

static void supply(uint64_t version, const char *text)
{
    while (f.stage == USERS_PAGING)
        send_page(page_of(version, text));
    assert_int_equal(f.stage, USERS_COMPLETE);
    assert_true(slice_equal(buf_slice(&f.transfer.text), slice_str(text)));
    users_fetch_stored(&f, true, now_us);
    step();
    assert_int_equal(f.version, version);
}

static void fetch_first_copy(void)
{
    step();
    answer(5, 0);
    supply(5, "first");
    step_later();
}

static void only_a_later_version_is_fetched(void **state)
{
    (void)state;
    fetch_first_copy();
    answer(4, 0);
    assert_int_equal(f.stage, USERS_QUERYING);
    assert_int_equal(f.confirmed_ms, WALL_MS);
    step_later();
    answer(5, 10);
    assert_int_equal(f.stage, USERS_QUERYING);
    assert_int_equal(f.confirmed_ms, WALL_MS + now_us / 1000 - 10);
    step_later();
    answer(6, 0);
    supply(6, "second");
}

static void an_unchanged_text_is_not_stored_again(void **state)
{
    (void)state;
    fetch_first_copy();
    answer(6, 0);
    send_page(page_of(6, "first"));
    assert_int_equal(f.stage, USERS_QUERYING);
    assert_int_equal(f.version, 6);
}

static void a_text_that_changes_between_pages_is_fetched_from_its_start(void **state)
{
    (void)state;
    step();
    answer(5, 0);
    send_page(page_of(5, "first"));
    supply(6, "second");
}

static void a_member_that_is_silent_or_loads_forever_is_left_for_the_next(void **state)
{
    (void)state;
    step();
    step_later();
    assert_int_equal(sent_to, 2);
    answer(5, 0);
    step_later();
    assert_int_equal(sent_to, 3);
    answer(5, 0);
    while (f.stage == USERS_PAGING) {
        send_page((struct gossip_USERS_PAGE){.loading = 1});
        step_later();
    }
    assert_int_equal(sent_to, 1);
    assert_true(f.is_expected);
}

static void a_page_that_contradicts_its_text_ends_the_transfer(void **state)
{
    const struct gossip_USERS_PAGE bad[] = {
        {.version = 5, .hash = 1, .bytes = 2, .text = slice_str("ab")},
        {.version = 5, .bytes = 1, .text = slice_str("ab")},
        {.version = 5, .bytes = 1},
        {.version = 5, .bytes = USERS_TEXT_MAX + 1, .text = slice_str("ab")},
        {.version = 4, .hash = hash64("ab", 2), .bytes = 2, .text = slice_str("ab")}};

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        step_later();
        answer(5, 0);
        send_page(bad[i]);
        assert_int_equal(f.stage, USERS_QUERYING);
        assert_int_equal(f.version, 0);
    }
}

static void no_copy_is_expected_once_all_members_have_declined(void **state)
{
    (void)state;
    step();
    for (unsigned i = 0; i < MEMBERS; i++) {
        assert_true(f.is_expected);
        answer(0, 0);
    }
    assert_false(f.is_expected);
    step_later();
    answer(5, 0);
    supply(5, "");
}

static void no_copy_is_expected_from_members_that_stay_silent(void **state)
{
    (void)state;
    step();
    assert_true(f.is_expected);
    while (now_us <= USERS_FETCH_GIVE_UP_US)
        step_later();
    assert_false(f.is_expected);
}

static void a_joined_node_queries_nobody(void **state)
{
    (void)state;
    view.self = 0;
    step_later();
    assert_int_equal(next_us, UINT64_MAX);
    assert_int_equal(sent_count, 0);
}

static void a_node_without_a_ring_expects_a_copy_once_another_has_one(void **state)
{
    (void)state;
    m.ring = (struct member_ring){0};
    view.epoch = 0;
    step();
    assert_false(f.is_expected);
    rows[2].ring_epoch = 1;
    step();
    assert_true(f.is_expected);
    assert_int_equal(sent_to, 2);
}

#define CASE(name) cmocka_unit_test_setup(name, setup)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CASE(only_a_later_version_is_fetched),
        CASE(an_unchanged_text_is_not_stored_again),
        CASE(a_text_that_changes_between_pages_is_fetched_from_its_start),
        CASE(a_member_that_is_silent_or_loads_forever_is_left_for_the_next),
        CASE(a_page_that_contradicts_its_text_ends_the_transfer),
        CASE(no_copy_is_expected_once_all_members_have_declined),
        CASE(no_copy_is_expected_from_members_that_stay_silent),
        CASE(a_joined_node_queries_nobody),
        CASE(a_node_without_a_ring_expects_a_copy_once_another_has_one),
    };

    return cmocka_run_group_tests_name("a waiting node fetches the users", tests, NULL, NULL);
}
