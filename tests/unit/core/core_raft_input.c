/* Bad input from a peer gets an error or is ignored. It never reaches an assertion. */
#include "tests/unit/kit/raft_kit.h"

#include "base/rand.h"

#define A (&kit.nodes[0])
#define B (&kit.nodes[1])

#define DAMAGE_RUNS 3000

static struct raft_msg heartbeat_for_b(void)
{
    struct raft_msg m;

    assert_true(raft_heartbeat(A->raft, &B->id, &m));
    return m;
}

static void messages_for_another_group_or_voter_change_nothing(void **state)
{
    struct raft_msg good = heartbeat_for_b(), m;
    uint64_t term = good.u.HEARTBEAT.term++;

    (void)state;
    m = good, m.u.HEARTBEAT.group++;
    assert_int_equal(raft_receive(B->raft, &A->id, &m), -ERR_DENIED);
    m = good, m.u.HEARTBEAT.database++;
    assert_int_equal(raft_receive(B->raft, &A->id, &m), -ERR_DENIED);
    m = good, m.u.HEARTBEAT.founding++;
    assert_int_equal(raft_receive(B->raft, &A->id, &m), -ERR_DENIED);
    m = good, m.kind = 200;
    assert_int_equal(raft_receive(B->raft, &A->id, &m), -ERR_FORMAT);
    assert_int_equal(kit.letters, 0);
    m = good, m.u.HEARTBEAT.to = 999;
    assert_int_equal(raft_receive(B->raft, &A->id, &m), -ERR_STALE);
    assert_int_equal(kit.letters, 1);
    assert_int_equal(kit.mail[0].msg.kind, RAFT_MSG_IDENTITY);
    assert_int_equal(kit_status(B).vote.term, term);
}

static void an_append_cannot_replace_a_committed_entry(void **state)
{
    struct raft_msg m = heartbeat_for_b();
    struct raft_header header = raft_msg_header(&m);
    struct raft_entry entry = {.term = ++header.term, .kind = RAFT_ENTRY_EMPTY};
    uint8_t bytes[RAFT_ENTRY_OVERHEAD];

    (void)state;
    m = (struct raft_msg){RAFT_MSG_APPEND, .u.APPEND = {.prev_index = 1, .prev_term = 1}};
    m.u.APPEND.entries = slice_of(bytes, raft_entry_encode(&entry, bytes));
    raft_msg_set_header(&m, &header);
    assert_int_equal(raft_msg_check(&m), 0);
    assert_int_equal(raft_receive(B->raft, &A->id, &m), -ERR_FORMAT);
    assert_int_equal(kit_status(B).last_term, header.term - 1);
}

static void encodings_that_are_cut_short_are_refused(void **state)
{
    struct raft_config config = kit_bootstrapped(0).base.config, decoded;
    uint8_t data[RAFT_CONFIG_BYTES], bytes[sizeof data + RAFT_ENTRY_OVERHEAD];
    struct raft_entry entry = {
        1, 1, 5, RAFT_ENTRY_CONFIG, {data, raft_config_encode(&config, data)}};
    struct slice whole = slice_of(bytes, raft_entry_encode(&entry, bytes)), in;

    (void)state;
    for (size_t len = 0; len < entry.data.len; len++)
        assert_int_equal(raft_config_decode(slice_of(data, len), &decoded), -ERR_FORMAT);
    for (size_t len = 0; len < whole.len; len++) {
        in = slice_of(bytes, len);
        assert_int_equal(raft_entry_decode(&in, 1, &entry), -ERR_FORMAT);
    }
    in = whole;
    assert_int_equal(raft_entry_decode(&in, 2, &entry), -ERR_FORMAT);
    assert_int_equal(raft_entry_decode(&in, 1, &entry), 0);
    assert_int_equal(in.len, 0);
    assert_int_equal(raft_config_decode(entry.data, &decoded), 0);
    assert_int_equal(decoded.members[2].voter, 103);
}

static struct rand dice;
static uint64_t refused, accepted, kinds_seen;

/* Small changes pass the stateless checks most often, and so reach the handlers. */
static uint64_t damaged_number(uint64_t number)
{
    const uint64_t choices[] = {
        0, 1, number + 1, number - 1, number + 3, number - 3, RAFT_NUMBER_LIMIT - 1, UINT64_MAX};

    return choices[rand_below(&dice, sizeof choices / sizeof *choices)];
}

static void damage(struct kit_letter *letter)
{
    struct raft_msg *m = &letter->msg;
    struct slice *payload = kit_payload(m);

    kinds_seen |= UINT64_C(1) << m->kind;
    if (rand_below(&dice, 8) != 0)
        return;
    if (payload != NULL && payload->len > 0 && rand_below(&dice, 3) == 0) {
        uint8_t *byte = &letter->bytes[rand_below(&dice, payload->len)];

        *byte = (uint8_t)damaged_number(*byte);
    }
    switch (m->kind) {
#define MESSAGE(name, number, text)                                                                \
    case number: {                                                                                 \
        struct raft_msg_##name *body = &m->u.name;
#define U64(field)                                                                                 \
    if (rand_below(&dice, 10) == 0)                                                                \
        body->field = damaged_number(body->field);
#define U8(field) body->field ^= rand_below(&dice, 10) == 0;
#define END(name)                                                                                  \
    break;                                                                                         \
    }
#include "core/linearizable/raft/raft_msg.def"
    }
    int err = raft_receive(letter->to->raft, &letter->from->id, m);

    assert_true(err == 0 || err == -ERR_FORMAT || err == -ERR_DENIED || err == -ERR_STALE);
    *(err == 0 ? &accepted : &refused) += 1;
}

static void act(struct kit_node *n, struct kit_node *other)
{
    const struct node_id ids[] = {other->id, n->id};
    struct raft_status s = kit_status(n);
    const struct raft_entry *applied = &n->log[s.applied % KIT_LOG];
    struct raft_ticket ticket;
    struct raft_msg heartbeat;

    if (raft_heartbeat(n->raft, &other->id, &heartbeat))
        kit_send(n, &other->id, &heartbeat);
    if (rand_below(&dice, 2) == 0)
        raft_propose(n->raft, slice_str("value"), &ticket);
    switch (rand_below(&dice, 30)) {
    case 0:
        raft_state_damaged(n->raft);
        break;
    case 1:
        raft_transfer(n->raft, &other->id);
        break;
    case 2:
        for (int i = 0; i < KIT_NODES; i++)
            raft_want(kit.nodes[i].raft, ids, 2);
        break;
    case 3:
    case 4:
        raft_compact(n->raft, &(struct raft_point){s.applied, applied->term, applied->time_ms});
        break;
    case 5:
        other->cut_off = true;
        break;
    default:
        n->cut_off = false;
        raft_read(n->raft, &ticket);
    }
}

/* Every raft_receive() and raft_flush() checks the replica's invariants. */
static void damaged_messages_of_every_kind_break_no_invariant(void **state)
{
    for (uint64_t seed = 1; seed <= DAMAGE_RUNS; seed++) {
        kit_stop(state);
        kit_start(state);
        rand_seed(&dice, seed);
        kit.intercept = damage;
        for (int step = 0; step < 80; step++) {
            uint64_t i = rand_below(&dice, KIT_NODES), k = i + 1 + rand_below(&dice, KIT_NODES - 1);

            act(&kit.nodes[i], &kit.nodes[k % KIT_NODES]);
            kit.now_ms += rand_below(&dice, 40);
            kit_exchange(2);
        }
    }
#define MESSAGE(name, number, text) assert_true(kinds_seen >> number & 1);
#include "core/linearizable/raft/raft_msg.def"
    assert_true(accepted > DAMAGE_RUNS && refused > DAMAGE_RUNS);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, kit_start, kit_stop)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(messages_for_another_group_or_voter_change_nothing),
        TEST(an_append_cannot_replace_a_committed_entry),
        TEST(encodings_that_are_cut_short_are_refused),
        TEST(damaged_messages_of_every_kind_break_no_invariant),
    };

    return cmocka_run_group_tests_name("Raft and bad input", tests, NULL, NULL);
}
