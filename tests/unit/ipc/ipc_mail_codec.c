/* Messages as they are in memory: every kind comes back whole; what is cut or claims too much is refused. */
#include "base/err.h"
#include "base/rand.h"
#include "ipc/mail_codec.h"
#include "ipc/msg_codec.h"
#include "tests/messages.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static const uint32_t kinds[] = {
#define MESSAGE(name, number, text) number,
#include "core/proto/msg.def"
};

/* Numbers of all sizes, and bytes of 0 to 15 in each field. */
static void make(struct msg *m, uint32_t kind, struct rand *r, const uint8_t *from)
{
    struct slice *list[MESSAGE_SLICES];

    for (size_t i = 0; i < sizeof m->u; i++)
        ((uint8_t *)&m->u)[i] = (uint8_t)rand_next(r);
    m->kind = kind;
    for (unsigned i = 0, count = msg_slices(m, list); i < count; i++)
        *list[i] = slice_of(from + i, rand_below(r, 16));
}

/* As msgpack has it, which knows nothing of the gaps between fields. */
static void pack(const struct msg *m, struct buf *out)
{
    buf_clear(out);
    assert_int_equal(msg_codec_encode(m, out), 0);
}

static void test_all_kinds(void **state)
{
    uint8_t bytes[64], mail[1024];
    struct buf a = {0}, b = {0};
    struct rand r;
    struct msg m, back;

    (void)state;
    rand_seed(&r, 1);
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)rand_next(&r);
    for (size_t i = 0; i < 20 * sizeof kinds / sizeof kinds[0]; i++) {
        make(&m, kinds[i / 20], &r, bytes);
        size_t size = mail_codec_size(&m);

        assert_true(size < sizeof mail);
        memset(mail, 0xee, sizeof mail);
        for (size_t room = 0; room < size; room++) {
            assert_int_equal(mail_codec_encode(&m, mail, room), 0);
            assert_int_equal(mail[room], 0xee);
        }
        assert_int_equal(mail_codec_encode(&m, mail, size), size);
        assert_int_equal(mail[size], 0xee);
        assert_int_equal(mail_codec_decode(slice_of(mail, size), &back), 0);
        pack(&m, &a);
        pack(&back, &b);
        assert_int_equal(buf_len(&a), buf_len(&b));
        assert_memory_equal(buf_head(&a), buf_head(&b), buf_len(&a));
        for (size_t cut = 0; cut < size; cut++)
            assert_int_equal(mail_codec_decode(slice_of(mail, cut), &back), -ERR_FORMAT);
        assert_int_equal(mail_codec_decode(slice_of(mail, size + 1), &back), -ERR_FORMAT);
    }
    buf_free(&a);
    buf_free(&b);
}

static void test_lies(void **state)
{
    uint8_t mail[256];
    struct msg m = {.kind = MSG_SHOW, .u.SHOW = {.request = 1, .key = slice_str("key")}}, back;
    uint32_t number = 9999;
    size_t size = mail_codec_size(&m), len = SIZE_MAX;

    (void)state;
    mail_codec_encode(&m, mail, size);
    memcpy(mail + sizeof number + offsetof(struct msg_SHOW, key.len), &len, sizeof len);
    assert_int_equal(mail_codec_decode(slice_of(mail, size), &back), -ERR_FORMAT);
    mail_codec_encode(&m, mail, size);
    memcpy(mail, &number, sizeof number);
    assert_int_equal(mail_codec_decode(slice_of(mail, size), &back), -ERR_FORMAT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_all_kinds),
        cmocka_unit_test(test_lies),
    };

    return cmocka_run_group_tests_name("mail for a sibling is what was sent, or nothing", tests,
                                       NULL, NULL);
}
