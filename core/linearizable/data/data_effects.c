/* Encodes, decodes and replays effects. Pure. Followers run only this file of core/linearizable/data. */
#include "core/linearizable/data/data_effects.h"

#include "base/check.h"
#include "base/err.h"
#include "base/row_batch.h"
#include "base/varint.h"

int data_effects_add(struct buf *effects, enum data_effect_kind kind, struct slice key,
                     const struct slice *parts, size_t count, struct data_effect *added)
{
    size_t len = 0;

    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX);
    ASSERT(kind != DATA_EFFECT_DELETE || count == 0);
    for (size_t i = 0; i < count; i++)
        len += parts[i].len;
    uint8_t *start = buf_reserve(effects, 1 + VARINT_MAX + key.len + VARINT_MAX + len);
    if (start == NULL)
        return -ERR_NOMEM;

    start[0] = (uint8_t)kind;
    uint8_t *p = varint_store(start + 1, key.len);
    *added = (struct data_effect){.kind = kind, .row.key = slice_of(p, key.len)};
    memcpy(p, key.data, key.len);
    p += key.len;
    if (kind != DATA_EFFECT_DELETE)
        p = varint_store(p, len);
    added->row.value = slice_of(p, len);
    for (size_t i = 0; i < count; i++) {
        if (parts[i].len > 0)
            memcpy(p, parts[i].data, parts[i].len);
        p += parts[i].len;
    }
    buf_filled(effects, (size_t)(p - start));
    return 0;
}

int data_effects_append(void *buf, const struct data_effect *effect)
{
    return data_effects_add(buf, effect->kind, effect->row.key, &effect->row.value,
                            effect->kind != DATA_EFFECT_DELETE, &(struct data_effect){0});
}

int data_effects_next_logged(struct slice *rest, struct data_effect *effect)
{
    if (rest->len == 0)
        return -ERR_NOTFOUND;
    const uint8_t *end = rest->data + rest->len;
    uint8_t kind = rest->data[0];

    if (kind < DATA_EFFECT_PUT || kind > DATA_EFFECT_SEGMENT)
        return -ERR_FORMAT;
    *effect = (struct data_effect){.kind = kind};
    const uint8_t *p = varint_load_string(rest->data + 1, end, &effect->row.key);
    if (p != NULL && kind != DATA_EFFECT_DELETE)
        p = varint_load_string(p, end, &effect->row.value);
    if (p == NULL || effect->row.key.len == 0 || effect->row.key.len > DATA_ROW_KEY_MAX)
        return -ERR_FORMAT;
    if (kind == DATA_EFFECT_DELETE_SPAN && (effect->row.value.len > DATA_ROW_KEY_MAX ||
                                            slice_compare(effect->row.key, effect->row.value) >= 0))
        return -ERR_FORMAT;
    *rest = slice_of(p, (size_t)(end - p));
    return 0;
}

int data_effects_next(struct slice *rest, struct data_effect *effect)
{
    return rest->len > 0 && rest->data[0] >= DATA_EFFECT_BATCH
               ? -ERR_FORMAT
               : data_effects_next_logged(rest, effect);
}

int data_effects_open_batch(const struct data_effect *effect, struct row_batch *rows)
{
    return effect->row.value.len <= UINT32_MAX && row_batch_open(rows, effect->row.value) == 0 &&
                   rows->rows > 0 && slice_equal(rows->first, effect->row.key)
               ? 0
               : -ERR_FORMAT;
}

int data_effects_assemble(struct slice effects, const struct data_effect *segment, struct buf *out,
                          size_t *len)
{
    const uint8_t *record = segment->row.key.data - varint_size(segment->row.key.len) - 1;
    struct slice recipe = segment->row.value, literal, copied;
    uint64_t source_len, skipped, taken;

    ASSERT(record >= effects.data && *record == DATA_EFFECT_SEGMENT);
    if (!varint_take(&recipe, &source_len) || source_len > (size_t)(record - effects.data))
        return -ERR_FORMAT;
    if (out != NULL)
        buf_clear(out);
    *len = 0;
    for (struct slice source = slice_of(record - source_len, source_len); recipe.len > 0;) {
        if (!varint_take_string(&recipe, &literal) || !varint_take(&recipe, &skipped) ||
            !varint_take(&recipe, &taken) || !slice_take(&source, skipped, &copied) ||
            !slice_take(&source, taken, &copied))
            return -ERR_FORMAT;
        *len += literal.len + copied.len;
        if (out != NULL && (buf_append(out, literal.data, literal.len) != 0 ||
                            buf_append(out, copied.data, copied.len) != 0))
            return -ERR_NOMEM;
    }
    return *len > 0 ? 0 : -ERR_FORMAT;
}

int data_effects_expand(struct slice effects,
                        int (*each)(void *arg, const struct data_effect *effect), void *arg)
{
    struct data_effect effect, put = {.kind = DATA_EFFECT_PUT};
    struct stored_value stored;
    struct row_batch rows;
    struct buf plain = {0};
    int rc = 0;

    for (struct slice rest = effects;
         rc == 0 && rest.len > 0 && (rc = data_effects_next_logged(&rest, &effect)) == 0;) {
        bool is_batch = effect.kind == DATA_EFFECT_BATCH;

        if (effect.kind == DATA_EFFECT_SEGMENT) {
            if ((rc = data_effects_assemble(effects, &effect, &plain, &(size_t){0})) != 0)
                break;
            effect = (struct data_effect){DATA_EFFECT_PUT, {effect.row.key, buf_slice(&plain)}};
        }
        rc = is_batch ? data_effects_open_batch(&effect, &rows) : each(arg, &effect);
        while (is_batch && rc == 0 && row_batch_next(&rows, &put.row.key, &stored)) {
            rc = stored_value_expand(&stored, &plain, &put.row.value);
            rc = rc == 0 ? each(arg, &put) : rc == -ERR_NOMEM ? rc : -ERR_FORMAT;
        }
    }
    buf_free(&plain);
    return rc;
}
