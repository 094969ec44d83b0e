/* Encodes, decodes and replays effects. Pure. Followers run only this file of core/linearizable/data. */
#include "core/linearizable/data/data_effects.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"

int data_effects_add(struct buf *effects, enum data_effect_kind kind, struct slice key,
                     const struct slice *parts, size_t count, struct data_effect *added)
{
    size_t len = 0;

    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX);
    ASSERT(kind == DATA_EFFECT_PUT || count == 0);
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
    if (kind == DATA_EFFECT_PUT)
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

int data_effects_next(struct slice *rest, struct data_effect *effect)
{
    if (rest->len == 0)
        return -ERR_NOTFOUND;
    const uint8_t *end = rest->data + rest->len;
    uint8_t kind = rest->data[0];

    if (kind != DATA_EFFECT_PUT && kind != DATA_EFFECT_DELETE)
        return -ERR_FORMAT;
    *effect = (struct data_effect){.kind = kind};
    const uint8_t *p = varint_load_string(rest->data + 1, end, &effect->row.key);
    if (p != NULL && kind == DATA_EFFECT_PUT)
        p = varint_load_string(p, end, &effect->row.value);
    if (p == NULL || effect->row.key.len == 0 || effect->row.key.len > DATA_ROW_KEY_MAX)
        return -ERR_FORMAT;
    *rest = slice_of(p, (size_t)(end - p));
    return 0;
}
