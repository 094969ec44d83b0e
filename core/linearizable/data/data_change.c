/* Records, stores, loads and trims the change stream. Pure. */
#include "core/linearizable/data/data_change.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_pin.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_wait.h"
#include "core/planted.h"

#define REFERENCE_BYTES    24
#define SEGMENT_KEY_BYTES  13
#define SEGMENT_PARTS_MAX  (1u << 16) /* more than one batch can have */
#define SEGMENT_PARTS_READ 16         /* the length of a longer segment is found by a search */
#define STUB_MARK          (1 << 2 | DATA_TOKEN_END)
#define SHARED_BYTES_MIN   32 /* of a string; more than its step in a recipe takes */

/* While a replica is short of space, the stream keeps this part of its retention, and at most so much. */
#define SHORT_SHARE 64
#define SHORT_BYTES (1u << 20)

#define SHARD_BYTES_MIN (1u << 20) /* of a shard's part of change_retention */

/* Beyond LIMIT_DATA_CHANGES there is this much room for the names of keys. */
#define NAMES_BYTES (110u << 20)

#define TOO_MANY_NAMES                                                                             \
    "ERR the transaction changes too many keys for the change stream; nothing was changed. "       \
    "Split it up, or set limits.change_retention to 0"

/* Of one transaction. A short argument is up to 6 times larger in a reply, which must fit LIMIT_GROUP_REPLY. */
#define ARGUMENTS_MAX LIMIT_ARGS

static const struct {
    const char *text;
    bool merges;
} ops[] = {
#define X(name, text, merges) {text, merges},
    DATA_OPS(X)
#undef X
};

const char *data_change_name(enum data_op op)
{
    ASSERT(op < DATA_OP_COUNT);
    return ops[op].text;
}

/* Recording. */

static size_t recorded_bytes(const struct data_txn *txn)
{
    return buf_len(txn->changes.out) - txn->changes.start;
}

static void add_token(struct data_txn *txn, enum data_token_kind kind, uint64_t length,
                      struct slice bytes)
{
    data_txn_grow(txn->changes.out, bytes.len);
    uint8_t *start = buf_reserve(txn->changes.out, VARINT_MAX + bytes.len);

    if (start == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    uint8_t *p = varint_store(start, length << 2 | kind);

    slice_copy(p, bytes);
    buf_filled(txn->changes.out, (size_t)(p - start) + bytes.len);
}

/* Has the current command made the last change, and to this key? */
static bool is_last(const struct data_txn *txn, struct hash128 id, enum data_op op)
{
    return txn->changes.revision == txn->state.revision && txn->changes.op == op &&
           hash128_equal(txn->changes.id, id);
}

void data_change_begin_named(struct data_txn *txn, struct hash128 id, struct slice name,
                             enum data_op op)
{
    struct data_changes *c = &txn->changes;

    if (!data_change_is_on(txn) || txn->error != 0)
        return;
    uint64_t revision = data_txn_revision(txn);

    if (c->overflowed && op > DATA_OP_FLUSHDB && op != DATA_OP_EVICTED)
        op = DATA_OP_RELOAD;
    if (ops[op].merges && is_last(txn, id, op))
        return;
    if (op == DATA_OP_RELOAD && c->overflowed && c->op == op && hash128_equal(c->id, id))
        return;
    uint8_t tail[1 + VARINT_MAX] = {(uint8_t)op};

    add_token(txn, DATA_TOKEN_CHANGE, name.len, name);
    c->op_at = buf_len(c->out);
    if (buf_append(c->out, tail, (size_t)(varint_store(tail + 1, revision) - tail)) != 0)
        data_txn_fail(txn, -ERR_NOMEM);
    if (recorded_bytes(txn) > LIMIT_DATA_CHANGES + NAMES_BYTES)
        data_script_fail(txn, -ERR_LIMIT, TOO_MANY_NAMES);
    c->id = id;
    c->op = (uint8_t)op;
    c->revision = revision;
}

void data_change_begin(struct data_txn *txn, struct data_key *key, enum data_op op)
{
    key->recorded = true;
    data_change_begin_named(txn, key->id, key->name, op);
}

/* Does the last change get one more argument of this length? If that is too much, the change becomes a reload. */
static bool admit_argument(struct data_txn *txn, size_t len)
{
    struct data_changes *c = &txn->changes;

    if (!data_change_is_on(txn) || txn->error != 0 || c->op == DATA_OP_RELOAD)
        return false;
    if (recorded_bytes(txn) + c->pinned_bytes + len <= LIMIT_DATA_CHANGES &&
        c->arguments < ARGUMENTS_MAX) {
        c->arguments++;
        return true;
    }
    c->overflowed = true;
    c->op = buf_head(c->out)[c->op_at] = DATA_OP_RELOAD;
    buf_truncate(c->out, c->op_at + 1 + varint_size(c->revision));
    return false;
}

void data_change_add(struct data_txn *txn, struct slice bytes)
{
    if (admit_argument(txn, bytes.len))
        add_token(txn, DATA_TOKEN_STRING, bytes.len, bytes);
}

void data_change_add_long(struct data_txn *txn, struct slice bytes)
{
    size_t at = bytes.len < DATA_CHUNK ? bytes.len : DATA_CHUNK;

    if (!admit_argument(txn, bytes.len))
        return;
    data_txn_grow(txn->changes.out, bytes.len);
    add_token(txn, DATA_TOKEN_STRING, bytes.len, slice_of(bytes.data, at));
    for (size_t len; at < bytes.len && data_txn_pause(txn); at += len) {
        len = bytes.len - at < DATA_CHUNK ? bytes.len - at : DATA_CHUNK;
        if (buf_append(txn->changes.out, bytes.data + at, len) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
    }
}

static void add_number(struct data_txn *txn, bool is_double, uint64_t bits)
{
    uint8_t bytes[8];

    store_le64(bytes, bits);
    if (admit_argument(txn, sizeof bytes))
        add_token(txn, DATA_TOKEN_NUMBER, is_double, slice_of(bytes, sizeof bytes));
}

void data_change_add_integer(struct data_txn *txn, int64_t number)
{
    add_number(txn, false, (uint64_t)number);
}

void data_change_add_score(struct data_txn *txn, double score)
{
    uint64_t bits;

    memcpy(&bits, &score, sizeof bits);
    add_number(txn, true, bits);
}

void data_change_set(struct data_txn *txn, struct data_key *key, struct slice value)
{
    data_change_begin(txn, key, DATA_OP_SET);
    data_change_add_long(txn, value);
    key->recorded_ms = 0;
    key->inline_changed = false;
}

/* The coordinator of a transaction across shards does not know the generation that the shard will choose. */
bool data_change_refer(struct data_txn *txn, struct data_key *key)
{
    const struct data_reference string = {txn->state.epoch, key->head.generation, key->head.size};
    uint8_t bytes[REFERENCE_BYTES];

    if (!data_head_has_only_extents(&key->head) || txn->keyspace->remote != NULL)
        return false;
    data_change_begin(txn, key, DATA_OP_SET);
    if (admit_argument(txn, string.size)) {
        store_le64(store_le64(store_le64(bytes, string.epoch), string.generation), string.size);
        add_token(txn, DATA_TOKEN_NUMBER, sizeof bytes, slice_of(bytes, sizeof bytes));
        txn->changes.pinned_bytes += (uint32_t)string.size;
        data_pin_add(txn, string);
    }
    key->recorded_ms = 0;
    key->inline_changed = false;
    return true;
}

void data_change_saved(struct data_txn *txn, struct data_key *key)
{
    uint64_t expiry_ms = key->head.expiry_ms;

    if (!data_change_is_on(txn))
        return;
    if (key->inline_changed)
        data_change_set(txn, key, slice_of(key->inline_value, key->inline_len));
    if (expiry_ms == key->recorded_ms) {
        if (!key->recorded)
            data_change_begin(txn, key, DATA_OP_TOUCH);
    } else if (expiry_ms == 0) {
        data_change_begin(txn, key, DATA_OP_PERSIST);
    } else {
        if (key->recorded && is_last(txn, key->id, DATA_OP_SET))
            data_change_add(txn, slice_str("pxat"));
        else
            data_change_begin(txn, key, DATA_OP_PEXPIREAT);
        data_change_add_integer(txn, (int64_t)expiry_ms);
    }
    key->recorded_ms = expiry_ms;
}

void data_change_copy(struct data_txn *txn, struct slice tokens)
{
    struct data_token token;

    while (data_change_is_on(txn) && data_change_take(&tokens, &token) &&
           data_txn_pause_after(txn, token.bytes.len)) {
        bool is_number = token.kind == DATA_TOKEN_NUMBER;

        if (token.kind == DATA_TOKEN_REFERENCE)
            data_txn_fail(txn, -ERR_FORMAT);
        else if (token.kind != DATA_TOKEN_END)
            add_token(txn, token.kind, is_number ? token.is_double : token.bytes.len, token.bytes);
        if (token.kind != DATA_TOKEN_CHANGE)
            continue;
        uint8_t tail[1 + VARINT_MAX] = {(uint8_t)token.op};
        uint8_t *end = varint_store(tail + 1, data_txn_revision(txn));

        if (buf_append(txn->changes.out, tail, (size_t)(end - tail)) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
    }
}

void data_change_open(struct data_txn *txn)
{
    const struct data_leader *leader = txn->keyspace->leader;
    struct data_state *state = &txn->state;

    if (leader == NULL)
        return;
    if (!state->coordinates) {
        state->coordinates = true;
        state->changes_floor = state->revision;
    }
    if (data_txn_settings(txn).change_retention > 0)
        txn->changes = (struct data_changes){.out = leader->changes,
                                             .start = buf_len(leader->changes),
                                             .renamed_left = LIMIT_DATA_RENAMED};
}

void data_change_close(struct data_txn *txn)
{
    uint8_t revision[8];

    if (!data_change_is_on(txn)) {
        txn->state.changes_floor = txn->state.revision;
    } else if (recorded_bytes(txn) > 0) {
        store_le64(revision, txn->state.revision);
        add_token(txn, DATA_TOKEN_END, 0, slice_of(revision, sizeof revision));
        txn->state.changes_bytes += recorded_bytes(txn);
    }
}

/* Reading. */

bool data_change_take(struct slice *rest, struct data_token *token)
{
    uint64_t head;

    if (rest->len == 0)
        return false;
    const uint8_t *end = rest->data + rest->len, *p = varint_load(rest->data, end, &head);

    if (p == NULL)
        return false;
    token->kind = (enum data_token_kind)(head & 3);
    token->is_double = head >> 2 != 0;
    uint64_t len = token->kind <= DATA_TOKEN_STRING ? head >> 2 : 8;

    if (head == (REFERENCE_BYTES << 2 | DATA_TOKEN_NUMBER)) {
        token->kind = DATA_TOKEN_REFERENCE;
        len = REFERENCE_BYTES;
    }
    if (len > (size_t)(end - p))
        return false;
    token->bytes = slice_of(p, len);
    p += len;
    if (token->kind == DATA_TOKEN_END)
        token->revision = load_le64(token->bytes.data);
    if (token->kind == DATA_TOKEN_CHANGE) {
        if (p == end || *p >= DATA_OP_COUNT)
            return false;
        token->op = (enum data_op) * p;
        if ((p = varint_load(p + 1, end, &token->revision)) == NULL)
            return false;
    }
    *rest = slice_of(p, (size_t)(end - p));
    return true;
}

/* Segments. */

static struct slice segment_key(struct data_row_key *key, uint64_t revision, uint64_t part)
{
    data_row_space(key, DATA_SPACE_CHANGES);
    data_row_add_number(key, revision, 8);
    return data_row_add_number(key, part, 4);
}

int data_change_store(const struct data_keyspace *keyspace, struct slice segment, size_t *at,
                      size_t most)
{
    struct data_row_key key;
    int rc = 0;

    for (size_t start = *at; *at < segment.len && *at - start < most && rc == 0;) {
        size_t len = segment.len - *at < DATA_CHUNK ? segment.len - *at : DATA_CHUNK;

        rc = keyspace->put(keyspace->context,
                           segment_key(&key, data_change_last(segment), *at / DATA_CHUNK),
                           slice_of(segment.data + *at, len));
        *at += len;
    }
    return rc;
}

int data_change_store_whole(const struct data_keyspace *keyspace, struct slice segment)
{
    struct data_row_key key;

    return keyspace->put(keyspace->context, segment_key(&key, data_change_last(segment), 0),
                         segment);
}

/* Find the string of a head row among the tokens up to its revision, and advance *tokens beyond it. An entry has its head rows in
 * the order of their changes, so one pass over the tokens serves all of them. */
static bool find_string(struct slice *tokens, struct data_row row, struct slice *string)
{
    struct data_token token;
    struct data_head head;
    struct slice name;

    if (row.value.len < SHARED_BYTES_MIN || row.key.len <= DATA_TABLE_PREFIX ||
        row.key.data[0] != DATA_SPACE_EPOCH ||
        row.key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_HEAD ||
        data_row_decode_head(row.value, &head, &name, string) != 0 || head.type != DATA_STRING ||
        string->len < SHARED_BYTES_MIN)
        return false;
    for (struct slice rest = *tokens; data_change_take(&rest, &token);) {
        if (token.kind == DATA_TOKEN_CHANGE && token.revision > head.revision)
            break;
        *tokens = rest;
        if (token.kind == DATA_TOKEN_STRING && slice_equal(token.bytes, *string))
            return true;
    }
    return false;
}

static int add_step(struct buf *steps, struct slice literal, size_t skipped, size_t copied)
{
    uint8_t *start = buf_reserve(steps, literal.len + (size_t)3 * VARINT_MAX);

    if (start == NULL)
        return -ERR_NOMEM;
    uint8_t *end = varint_store(varint_store(varint_store_string(start, literal), skipped), copied);

    buf_filled(steps, (size_t)(end - start));
    return 0;
}

int data_change_share(struct slice segment, struct buf *effects, size_t start)
{
    const uint8_t *source = buf_head(effects) + start, *taken = source, *written = segment.data;
    struct slice rest = slice_of(source, buf_len(effects) - start), tokens = segment, string;
    struct data_effect effect;
    struct buf steps = {0};
    int rc = 0;

    for (struct slice next = rest; rc == 0; rest = next) {
        ASSERT(data_effects_next_logged(&next, &effect) == 0);
        if (effect.kind == DATA_EFFECT_PUT && effect.row.key.data[0] == DATA_SPACE_CHANGES)
            break;
        if (effect.kind != DATA_EFFECT_PUT || !find_string(&tokens, effect.row, &string))
            continue;
        string.data -= COORD_BUG(GROUP_CHANGES_SHARE_SHIFTED);
        rc = add_step(&steps, slice_of(written, (size_t)(tokens.data - written) - string.len),
                      (size_t)(string.data - taken), string.len);
        written = tokens.data;
        taken = string.data + string.len;
    }
    if (rc == 0)
        rc = add_step(&steps, slice_of(written, segment.len - (size_t)(written - segment.data)), 0,
                      0);
    if (rc == 0) {
        size_t source_len = (size_t)(rest.data - source);
        uint8_t head[VARINT_MAX];
        const struct slice recipe[] = {
            slice_of(head, (size_t)(varint_store(head, source_len) - head)), buf_slice(&steps)};
        struct data_row_key key;

        ASSERT(effect.row.value.len == segment.len &&
               effect.row.value.data + segment.len == rest.data + rest.len);
        buf_truncate(effects, start + source_len);
        rc = data_effects_add(effects, DATA_EFFECT_SEGMENT,
                              segment_key(&key, data_change_last(segment), 0), recipe, 2, &effect);
    }
    buf_free(&steps);
    return rc;
}

uint64_t data_change_revision_of(struct slice key)
{
    return key.len == SEGMENT_KEY_BYTES && key.data[0] == DATA_SPACE_CHANGES &&
                   load_le32(key.data + 1 + 8) == 0
               ? load_be64(key.data + 1)
               : 0;
}

struct slice data_change_encode_stub(struct data_stub stub, uint8_t out[DATA_STUB_BYTES])
{
    out[0] = STUB_MARK;
    store_le64(store_le32(out + 1, stub.len), stub.index);
    return slice_of(out, DATA_STUB_BYTES);
}

bool data_change_decode_stub(struct data_row row, struct data_stub *out)
{
    if (row.value.len != DATA_STUB_BYTES || row.value.data[0] != STUB_MARK ||
        data_change_revision_of(row.key) == 0)
        return false;
    *out = (struct data_stub){load_le32(row.value.data + 1), load_le64(row.value.data + 1 + 4)};
    return true;
}

struct segment {
    uint64_t revision, parts, bytes;
    bool is_stub;
};

/* Move the cursor to the last part of a segment, without reading the others. All of those are full. */
static bool seek_last_part(struct data_txn *txn, struct slice prefix, struct data_row *row,
                           struct segment *s)
{
    struct data_row_key key;
    struct slice value;

    for (uint64_t step = SEGMENT_PARTS_MAX / 2; step > 0; step /= 2)
        if (data_txn_get(txn, segment_key(&key, s->revision, s->parts + step), &value)) {
            s->parts += step;
            s->bytes += step * DATA_CHUNK;
        }
    return data_txn_seek(txn, prefix, segment_key(&key, s->revision, s->parts), row);
}

/* Step over the segment that begins at *row, and append its bytes to `out` unless that is NULL. Returns
 * whether *row then holds the start of another. */
static bool pass_segment(struct data_txn *txn, struct data_row *row, struct segment *s,
                         struct buf *out)
{
    struct data_row_key space, key;
    struct slice prefix = data_row_space(&space, DATA_SPACE_CHANGES);
    struct data_stub stub = {0};
    bool more = true;

    *s = (struct segment){.revision = data_change_revision_of(row->key),
                          .is_stub = data_change_decode_stub(*row, &stub)};
    for (; more && slice_equal(row->key, segment_key(&key, s->revision, s->parts)); s->parts++) {
        if (out == NULL && s->parts == SEGMENT_PARTS_READ && !seek_last_part(txn, prefix, row, s))
            return false;
        if (out != NULL && buf_append(out, row->value.data, row->value.len) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
        s->bytes += s->is_stub ? stub.len : row->value.len;
        more = data_txn_next(txn, prefix, row);
    }
    if (s->bytes < 8 || s->revision > txn->state.revision)
        data_txn_fail(txn, -ERR_CORRUPT);
    return more && txn->error == 0;
}

bool data_change_load(struct data_txn *txn, uint64_t revision, struct buf *out, uint64_t *lost)
{
    struct data_row_key space, from;
    struct data_row row;
    struct segment s;

    buf_clear(out);
    if (!data_txn_seek(txn, data_row_space(&space, DATA_SPACE_CHANGES),
                       segment_key(&from, revision + 1, 0), &row))
        return false;
    pass_segment(txn, &row, &s, out);
    if (s.is_stub) {
        buf_clear(out);
        if (!data_txn_get(txn, segment_key(&from, s.revision, 0), &row.value)) {
            *lost = txn->error == 0 && !COORD_BUG(GROUP_CHANGES_SKIP_LOST) ? s.revision : 0;
            return false;
        }
        if (buf_append(out, row.value.data, row.value.len) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
    }
    if (txn->error == 0 && data_change_last(slice_of(buf_head(out), buf_len(out))) != s.revision)
        data_txn_fail(txn, -ERR_CORRUPT);
    return txn->error == 0;
}

bool data_change_trim_through(struct data_txn *txn, uint32_t most, uint64_t revision)
{
    bool is_short = txn->keyspace->leader != NULL && txn->keyspace->leader->space >= SPACE_SHORT;
    uint64_t retention = data_txn_settings(txn).change_retention, rows = 0;
    struct data_state *state = &txn->state;
    struct segment old[LIMIT_DATA_STEP];
    struct data_pin_list pins = {0};
    struct data_row_key key, next;
    struct data_row row;
    size_t count = 0;

    ASSERT(most <= LIMIT_DATA_STEP);
    if (retention > SHARD_BYTES_MIN)
        retention = retention >> state->shard_bits > SHARD_BYTES_MIN
                        ? retention >> state->shard_bits
                        : SHARD_BYTES_MIN;
    /* The change stream holds the deleted values, so deletes would free no space. */
    if (is_short)
        retention = retention / SHORT_SHARE < SHORT_BYTES ? retention / SHORT_SHARE : SHORT_BYTES;
    if (is_short && txn->keyspace->leader->space == SPACE_EXHAUSTED)
        retention = 0;
    if (state->changes_bytes <= retention && state->changes_floor >= revision)
        return false;
    struct slice prefix = data_row_space(&key, DATA_SPACE_CHANGES);

    /* A delete would move the cursor, so the segments are listed first. */
    for (bool more = data_txn_seek(txn, prefix, prefix, &row); more && rows < most; count++) {
        more = pass_segment(txn, &row, &old[count], NULL);
        uint64_t bytes = old[count].bytes, pins_before = data_pin_count(&pins);

        if (data_pin_collect(txn, &pins, old[count].revision, &bytes) && more)
            more = data_txn_seek(txn, prefix, segment_key(&next, old[count].revision + 1, 0), &row);
        /* Stored counts can be too low, which only lengthens the stream. The count must not reach 0 before the last segment
         * goes, because the pins of the others would no longer hold. */
        state->changes_bytes = max_u64(state->changes_bytes, bytes + more);
        /* The retention is a minimum. While space is short, it is a maximum. */
        if (txn->error != 0 || (old[count].revision > revision &&
                                (is_short ? state->changes_bytes <= retention
                                          : state->changes_bytes - bytes < retention)))
            break;
        state->changes_bytes -= bytes;
        txn->reclaimed_bytes += old[count].bytes;
        rows +=
            (old[count].bytes + DATA_CHUNK - 1) / DATA_CHUNK + data_pin_count(&pins) - pins_before;
    }
    for (size_t i = 0; i < count; i++) {
        for (uint64_t part = 0; part < old[i].parts; part++)
            data_txn_delete(txn, segment_key(&key, old[i].revision, part));
        if (old[i].revision > state->changes_floor && !COORD_BUG(GROUP_TRIM_KEEPS_FLOOR))
            state->changes_floor = old[i].revision;
    }
    data_pin_release(txn, &pins, count > 0 ? old[count - 1].revision : 0);
    return rows >= most;
}
