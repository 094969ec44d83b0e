/* Decodes the elements that a server has sent into the items that an RDB file would yield. */
#include "tools/move/copy/copy.h"
#include "tools/move/format/rdb_file.h"

#include <stdckdint.h>

bool items_may_expire(const struct server *s, enum key_type type)
{
    return type == KEY_HASH && s->field_ttls;
}

void items_request_ttls(struct server *s, struct slice key, const struct reply *elements)
{
    struct pipeline *p = &s->lookup;
    int64_t fields = elements->number / 2;

    pipeline_begin(p, 4 + (size_t)fields);
    pipeline_text(p, s->field_ttl_command);
    pipeline_word(p, key);
    pipeline_text(p, "FIELDS");
    pipeline_number(p, fields);
    for (int64_t i = 0; i < fields; i++)
        pipeline_word(p, elements[1 + 2 * i].text);
}

/* From the reply of HPEXPIRETIME, HPTTL, HEXPIRETIME or HTTL. A field that is gone gets a time that has passed. */
static int64_t expiry_at_target(const struct copy *c, int64_t number)
{
    const char *command = c->source.field_ttl_command;
    int64_t base_ms =
                strstr(command, "TTL") != NULL ? server_now_ms(&c->target) : copy_clock_shift(c),
            ms;

    if (number < 0)
        return number == -1 ? 0 : COPY_GONE_MS;
    if (ckd_mul(&ms, number, command[1] == 'P' ? 1 : 1000) || ckd_add(&ms, ms, base_ms))
        return INT64_MAX;
    return ms > 0 ? ms : COPY_GONE_MS;
}

static enum copy_result read_ttls(struct copy *c, const struct key *key)
{
    struct item *items = (struct item *)buf_head(&c->items);
    const struct reply *reply;
    enum copy_result result = copy_read(c, &c->source.lookup, &reply);

    if (result == COPY_OK && reply->span != 1 + buf_len(&c->items) / sizeof *items)
        return copy_fail(c, COPY_CHANGED, "the hash was deleted");
    for (uint32_t i = 1; result == COPY_OK && i < reply->span; i++) {
        if (reply[i].number >= 0 && c->target.available)
            return copy_fail(
                c, COPY_REJECTED,
                "the hash has fields with TTLs, which database 0 lacks; use --db 1 or higher");
        if (reply[i].number >= 0 && !c->target.knows_field_ttls)
            return copy_fail(c, COPY_REJECTED,
                             "the hash has fields with TTLs, which the target does not support");
        if (reply[i].number >= 0)
            result = write_learn_clock(c, key);
        items[i - 1].expiry_ms = (uint64_t)expiry_at_target(c, reply[i].number);
    }
    return result;
}

enum copy_result items_read(struct copy *c, struct key *key, const struct reply *elements)
{
    unsigned words = copy_commands[key->type].words;

    buf_clear(&c->items);
    for (const struct reply *at = elements + 1; at < reply_next(elements); at += words) {
        struct item item = {.member = at->text, .value = words == 2 ? at[1].text : slice_str("")};

        if (key->type == KEY_ZSET && !number_parse_double(item.value, &item.score))
            return copy_fail(c, COPY_REJECTED, "the source sent an unexpected reply");
        key->bytes += item.member.len + item.value.len;
        copy_append(c, &c->items, &item, sizeof item);
    }
    enum copy_result result = items_may_expire(&c->source, key->type) && elements->number > 0
                                  ? read_ttls(c, key)
                                  : COPY_OK;

    return c->stop[0] != 0 ? COPY_STOP : result;
}
