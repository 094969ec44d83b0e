/* The format of session tokens. */
#include "core/linearizable/follower/group_token.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static struct group_token token, decoded;
static char text[GROUP_TOKEN_TEXT];

static void the_largest_token_survives_its_text(void **state)
{
    (void)state;
    token = (struct group_token){UINT64_MAX, LIMIT_DATABASES - 1, LIMIT_SHARD_BITS, {{0}}};
    for (uint32_t shard = 0; shard < LIMIT_SHARDS; shard++)
        token.seen[shard] = (struct group_position){UINT64_MAX - shard, UINT64_MAX};
    assert_true(group_token_decode(group_token_encode(&token, text), &decoded));
    assert_true(decoded.founding == token.founding && decoded.database == token.database &&
                decoded.bits == token.bits);
    assert_memory_equal(decoded.seen, token.seen, sizeof token.seen);
}

static void a_shard_that_was_not_seen_takes_no_room(void **state)
{
    (void)state;
    token = (struct group_token){7, 1, LIMIT_SHARD_BITS, {[200] = {1, 1000}}};
    struct slice encoded = group_token_encode(&token, text);

    memset(&decoded, 0xff, sizeof decoded);
    assert_true(encoded.len < 40 && group_token_decode(encoded, &decoded));
    assert_memory_equal(decoded.seen, token.seen, sizeof token.seen);
}

static void every_changed_or_shortened_token_is_refused(void **state)
{
    (void)state;
    token = (struct group_token){7, 1, 1, {{1, 1000}, {2, 5}}};
    struct slice encoded = group_token_encode(&token, text);

    for (size_t at = 0; at < encoded.len; at++) {
        char kept = text[at];

        assert_false(group_token_decode(slice_of(text, at), &decoded));
        for (int other = 0; other < 256; other++) {
            text[at] = (char)other;
            assert_int_equal(group_token_decode(encoded, &decoded), text[at] == kept);
        }
        text[at] = kept;
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_largest_token_survives_its_text),
        cmocka_unit_test(a_shard_that_was_not_seen_takes_no_room),
        cmocka_unit_test(every_changed_or_shortened_token_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
