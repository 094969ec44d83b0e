/* Copies the TTLs of hash fields from one server to another. */
#include "tools/move/copy.h"

bool fields_may_expire(const struct server *s, enum key_type type)
{
    return type == KEY_HASH && s->field_ttls;
}

void fields_request(struct server *s, struct slice key, const struct reply *elements)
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
        return number == -1 ? 0 : 1;
    if (__builtin_mul_overflow(number, command[1] == 'P' ? 1 : 1000, &ms) ||
        __builtin_add_overflow(ms, base_ms, &ms))
        return INT64_MAX;
    return ms > 0 ? ms : 1;
}

enum copy_result fields_read(struct copy *c, const struct key *key, const struct reply *elements)
{
    const struct reply *reply;
    enum copy_result result = copy_read(c, &c->source.lookup, &reply);

    buf_clear(&c->field_expiries);
    if (result == COPY_OK && reply->span != 1 + elements->number / 2)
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
        int64_t expiry_ms = expiry_at_target(c, reply[i].number);

        copy_append(c, &c->field_expiries, &expiry_ms, sizeof expiry_ms);
    }
    return c->stop[0] != 0 ? COPY_STOP : result;
}

void fields_stage(struct copy *c, const struct reply *elements)
{
    const int64_t *expiries = (const int64_t *)buf_head(&c->field_expiries);
    struct pipeline *p = &c->target.pipe;

    for (int64_t i = 0; i < elements->number / 2; i++) {
        struct slice field = elements[1 + 2 * i].text;

        ASSERT((size_t)i < buf_len(&c->field_expiries) / sizeof *expiries);
        if (expiries[i] == 1) {
            pipeline_command(p, 3, (const struct slice[]){slice_str("HDEL"), c->stage, field});
        } else if (expiries[i] != 0) {
            pipeline_begin(p, 6);
            pipeline_text(p, "HPEXPIREAT");
            pipeline_word(p, c->stage);
            pipeline_number(p, expiries[i]);
            pipeline_text(p, "FIELDS");
            pipeline_text(p, "1");
            pipeline_word(p, field);
        }
    }
}
