/* Encodings of log entries and configurations.
 *
 *   entry          kind (1 byte), then term, time and length of the data as varints, then the data
 *   configuration  era (8), index (8), count (1), then node (16), voter id (8), learner (1) of each
 *
 * Fixed-size numbers are little-endian. */
#include "core/linearizable/raft/raft_format.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"

#define CONFIG_HEAD_BYTES 17
#define MEMBER_BYTES      (NODE_ID_BYTES + 9)

static_assert(RAFT_ENTRY_OVERHEAD >= 1 + 3 * VARINT_MAX, "an entry's head fits");
/* NOLINTNEXTLINE(misc-redundant-expression) */
static_assert(RAFT_CONFIG_BYTES == CONFIG_HEAD_BYTES + LIMIT_RAFT_MEMBERS * MEMBER_BYTES,
              "the largest configuration fits");

size_t raft_entry_encode(const struct raft_entry *entry, uint8_t *out)
{
    uint8_t *p = out;

    ASSERT(entry->kind >= RAFT_ENTRY_DATA && entry->kind <= RAFT_ENTRY_CONFIG);
    ASSERT(entry->term > 0);
    *p++ = (uint8_t)entry->kind;
    p = varint_store(p, entry->term);
    p = varint_store(p, entry->time_ms);
    p = varint_store(p, entry->data.len);
    slice_copy(p, entry->data);
    return (size_t)(p - out) + entry->data.len;
}

static bool content_valid(const struct raft_entry *entry)
{
    struct raft_config config;

    switch (entry->kind) {
    case RAFT_ENTRY_DATA:
        return entry->data.len <= LIMIT_RAFT_ENTRY;
    case RAFT_ENTRY_EMPTY:
        return entry->data.len == 0;
    case RAFT_ENTRY_CONFIG:
        return raft_config_decode(entry->data, &config) == 0 && config.index == entry->index;
    }
    return false;
}

int raft_entry_decode(struct slice *in, uint64_t index, struct raft_entry *out)
{
    if (in->len == 0)
        return -ERR_FORMAT;
    const uint8_t *p = in->data, *end = p + in->len;
    uint64_t len;

    out->index = index;
    out->kind = *p++;
    if ((p = varint_load(p, end, &out->term)) == NULL ||
        (p = varint_load(p, end, &out->time_ms)) == NULL ||
        (p = varint_load(p, end, &len)) == NULL || len > (uint64_t)(end - p))
        return -ERR_FORMAT;
    out->data = slice_of(p, len);
    if (out->term == 0 || out->term >= RAFT_NUMBER_LIMIT || !content_valid(out))
        return -ERR_FORMAT;
    *in = slice_of(p + len, (size_t)(end - p) - len);
    return 0;
}

bool raft_config_valid(const struct raft_config *config)
{
    if (config->count > LIMIT_RAFT_MEMBERS || raft_era_number(config->era) == 0 ||
        config->index == 0 || config->index >= RAFT_NUMBER_LIMIT)
        return false;
    for (uint32_t i = 0; i < config->count; i++) {
        const struct raft_member *m = &config->members[i];

        if (m->voter == 0 || node_id_is_zero(&m->node))
            return false;
        for (uint32_t k = 0; k < i; k++)
            if (config->members[k].voter == m->voter ||
                node_id_equal(&config->members[k].node, &m->node))
                return false;
    }
    return raft_config_voters(config) > 0;
}

size_t raft_config_encode(const struct raft_config *config, uint8_t out[RAFT_CONFIG_BYTES])
{
    ASSERT(raft_config_valid(config));
    uint8_t *p = store_le64(store_le64(out, config->era), config->index);

    *p++ = (uint8_t)config->count;
    for (uint32_t i = 0; i < config->count; i++) {
        memcpy(p, config->members[i].node.b, NODE_ID_BYTES);
        p = store_le64(p + NODE_ID_BYTES, config->members[i].voter);
        *p++ = config->members[i].learner;
    }
    ASSERT(p <= out + RAFT_CONFIG_BYTES);
    return (size_t)(p - out);
}

int raft_config_decode(struct slice in, struct raft_config *out)
{
    if (in.len < CONFIG_HEAD_BYTES)
        return -ERR_FORMAT;
    *out = (struct raft_config){
        .era = load_le64(in.data), .index = load_le64(in.data + 8), .count = in.data[16]};
    if (out->count > LIMIT_RAFT_MEMBERS ||
        in.len != CONFIG_HEAD_BYTES + (size_t)out->count * MEMBER_BYTES)
        return -ERR_FORMAT;
    const uint8_t *p = in.data + CONFIG_HEAD_BYTES;

    for (uint32_t i = 0; i < out->count; i++, p += MEMBER_BYTES) {
        if (p[MEMBER_BYTES - 1] > 1)
            return -ERR_FORMAT;
        memcpy(out->members[i].node.b, p, NODE_ID_BYTES);
        out->members[i].voter = load_le64(p + NODE_ID_BYTES);
        out->members[i].learner = p[MEMBER_BYTES - 1];
    }
    return raft_config_valid(out) ? 0 : -ERR_FORMAT;
}

const struct raft_member *raft_config_find(const struct raft_config *config,
                                           const struct node_id *node)
{
    ASSERT(config->count <= LIMIT_RAFT_MEMBERS);
    for (uint32_t i = 0; i < config->count; i++)
        if (node_id_equal(&config->members[i].node, node))
            return &config->members[i];
    return NULL;
}

uint32_t raft_config_voters(const struct raft_config *config)
{
    uint32_t voters = 0;

    ASSERT(config->count <= LIMIT_RAFT_MEMBERS);
    for (uint32_t i = 0; i < config->count; i++)
        voters += !config->members[i].learner;
    return voters;
}

size_t raft_checkpoint_encode(const struct raft_checkpoint *c, uint8_t out[RAFT_CHECKPOINT_BYTES])
{
    uint8_t *p = store_le64(store_le64(out, c->era), c->voter);

    ASSERT(c->cursor.len > 0 && c->cursor.len <= RAFT_CURSOR_BYTES);
    p = store_le64(store_le64(store_le64(p, c->start.index), c->start.term), c->start.time_ms);
    p = store_le64(p, c->complete);
    memcpy(store_le32(store_le64(p, c->bytes), c->restarts), c->cursor.data, c->cursor.len);
    return RAFT_CHECKPOINT_HEAD + c->cursor.len;
}

int raft_checkpoint_decode(struct slice bytes, struct raft_checkpoint *out)
{
    const uint8_t *p = bytes.data;

    if (bytes.len <= RAFT_CHECKPOINT_HEAD || bytes.len > RAFT_CHECKPOINT_BYTES)
        return -ERR_FORMAT;
    *out = (struct raft_checkpoint){
        .era = load_le64(p),
        .voter = load_le64(p + 8),
        .start = {load_le64(p + 16), load_le64(p + 24), load_le64(p + 32)},
        .complete = load_le64(p + 40),
        .bytes = load_le64(p + 48),
        .restarts = load_le32(p + 56),
        .cursor = slice_of(p + RAFT_CHECKPOINT_HEAD, bytes.len - RAFT_CHECKPOINT_HEAD)};
    return out->start.index > 0 && out->bytes < RAFT_NUMBER_LIMIT ? 0 : -ERR_FORMAT;
}
