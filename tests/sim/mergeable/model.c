/* The explicit causal history of a mergeable key. See model.h. */
#include "tests/sim/mergeable/model.h"

#include "base/check.h"
#include "base/number.h"

#include <stdarg.h>

enum { ANY_MEMBER = MODEL_MEMBERS };

void model_print(char text[MODEL_TEXT], const char *format, ...)
{
    size_t used = strlen(text);
    va_list args;

    va_start(args, format);
    int added = vsnprintf(text + used, MODEL_TEXT - used, format, args);

    va_end(args);
    ASSERT(added >= 0 && used + (size_t)added < MODEL_TEXT);
}

void model_print_value(char text[MODEL_TEXT], int64_t value)
{
    if (value == MODEL_WORD)
        model_print(text, "word");
    else
        model_print(text, "%lld", (long long)value);
}

const char *model_name(enum mergeable_type type, unsigned member)
{
    static const char *const names[MODEL_MEMBERS] = {"a", "ab", "b", "c", "d", "e", "f", "g",
                                                     "h", "i",  "j", "k", "l", "m", "n", "o",
                                                     "p", "q",  "r", "s", "t", "u", "v", "w"};

    return type == MERGEABLE_STRING ? "" : names[member];
}

/* Reading. */

/* The first live add from this one on, or SIM_EVENTS. */
static unsigned next_live(const struct model *m, unsigned add)
{
    for (; add < SIM_EVENTS; add = (add | 63) + 1) {
        uint64_t live = (m->seen.w[add / 64] & ~m->removed.w[add / 64]) >> add % 64;

        if (live != 0)
            return add + (unsigned)__builtin_ctzll(live);
    }
    return SIM_EVENTS;
}

enum mergeable_type model_type(const struct model *m, const struct model_adds *adds)
{
    enum mergeable_type type = m->has_string ? MERGEABLE_STRING : MERGEABLE_NONE;
    uint64_t newest = m->has_string ? m->string_time : 0;

    for (unsigned i = next_live(m, 0); i < adds->count; i = next_live(m, i + 1)) {
        const struct model_add *add = &adds->add[i];

        if (add->write.time > newest || (add->write.time == newest && add->command.type > type)) {
            newest = add->write.time;
            type = add->command.type;
        }
    }
    return type;
}

static bool is_later(const struct mergeable_write *a, const struct mergeable_write *b)
{
    return a->time != b->time ? a->time > b->time : dot_compare(a->dot, b->dot) > 0;
}

static bool overrides(const struct model_command *c, int64_t value)
{
    return c->rule == MERGEABLE_REPLACES ||
           (c->rule == MERGEABLE_RAISES ? c->value > value : c->value < value);
}

/* The values of a member take effect in the order of their times, and its increments are added. */
bool model_value(const struct model *m, const struct model_adds *adds, enum mergeable_type type,
                 unsigned member, int64_t *value)
{
    const struct model_add *values[SIM_EVENTS];
    bool exists = type == MERGEABLE_STRING && member == 0 && m->has_string;
    unsigned count = 0;
    int64_t sum = 0;

    *value = exists ? m->string : 0;
    for (unsigned i = next_live(m, 0); i < adds->count; i = next_live(m, i + 1)) {
        const struct model_add *add = &adds->add[i];

        if (add->command.type != type || add->command.member != member)
            continue;
        exists = true;
        if (add->command.op == MODEL_INCREMENT) {
            sum += add->command.value;
            continue;
        }
        unsigned at = count++;

        for (; at > 0 && is_later(&values[at - 1]->write, &add->write); at--)
            values[at] = values[at - 1];
        values[at] = add;
    }
    for (unsigned i = 0; i < count; i++)
        if (i == 0 || overrides(&values[i]->command, *value))
            *value = values[i]->command.value;
    if (*value != MODEL_WORD)
        *value += sum;
    return exists;
}

void model_describe(const struct model *m, const struct model_adds *adds, uint64_t now_ms,
                    char text[MODEL_TEXT])
{
    enum mergeable_type type = model_has_expired(m, now_ms) ? MERGEABLE_NONE : model_type(m, adds);
    int64_t value;

    text[0] = 0;
    model_print(text, "type %d", type);
    if (type == MERGEABLE_NONE)
        return;
    model_print(text, " expiry %llu", (unsigned long long)m->expiry_ms);
    for (unsigned member = 0; member < MODEL_MEMBERS; member++) {
        if (!model_value(m, adds, type, member, &value))
            continue;
        model_print(text, " %s=", model_name(type, member));
        if (type != MERGEABLE_SET)
            model_print_value(text, value);
    }
}

/* Joining. */

/* Of two SETs with the same time, the greater text wins. A delete loses a tie. */
static bool string_wins(const struct model *m, const struct model *other)
{
    char ours[MODEL_TEXT] = "", theirs[MODEL_TEXT] = "";

    if (m->string_time != other->string_time)
        return m->string_time > other->string_time;
    if (m->has_string)
        model_print_value(ours, m->string);
    if (other->has_string)
        model_print_value(theirs, other->string);
    return strcmp(ours, theirs) > 0;
}

void model_join(struct model *m, const struct model *other)
{
    bits_join(&m->seen, &other->seen);
    bits_join(&m->removed, &other->removed);
    if (string_wins(other, m)) {
        m->has_string = other->has_string;
        m->string = other->string;
        m->string_time = other->string_time;
    }
    if (other->expiry_time > m->expiry_time ||
        (other->expiry_time == m->expiry_time && other->expiry_ms > m->expiry_ms)) {
        m->expiry_time = other->expiry_time;
        m->expiry_ms = other->expiry_ms;
    }
    if (other->created > m->created)
        m->created = other->created;
}

/* Writing. */

static void remove_adds(struct model *m, const struct model_adds *adds, enum mergeable_type type,
                        unsigned member)
{
    for (unsigned i = next_live(m, 0); i < adds->count; i = next_live(m, i + 1)) {
        const struct model_command *c = &adds->add[i].command;

        if (c->type != type || (member != ANY_MEMBER && c->member != member))
            continue;
        bits_add(&m->removed, i);
    }
}

static void keep_only(struct model *m, const struct model_adds *adds, enum mergeable_type kept)
{
    static const enum mergeable_type types[] = {MERGEABLE_STRING, MERGEABLE_SET, MERGEABLE_ZSET,
                                                MERGEABLE_HASH};

    for (size_t i = 0; i < sizeof types / sizeof types[0]; i++)
        if (types[i] != kept)
            remove_adds(m, adds, types[i], ANY_MEMBER);
    if (m->has_string && kept != MERGEABLE_STRING) {
        m->has_string = false;
        m->string_time++; /* the delete hides no SET that is later than the one it saw */
    }
}

void model_clear(struct model *m, const struct model_adds *adds)
{
    keep_only(m, adds, MERGEABLE_NONE);
}

void model_drop_hidden(struct model *m, const struct model_adds *adds)
{
    keep_only(m, adds, model_type(m, adds));
}

struct execution {
    struct model *m;
    struct model_adds *adds;
    const struct mergeable_write *write;
    bool transaction, changed;
    char *reply;
};

/* Every change discards the hidden types. */
static void change(struct execution *x)
{
    model_drop_hidden(x->m, x->adds);
    x->changed = true;
}

static void set_expiry(struct execution *x, uint64_t expiry_ms)
{
    x->m->expiry_time = x->write->time;
    x->m->expiry_ms = expiry_ms;
}

static void create(struct execution *x)
{
    change(x);
    if (model_type(x->m, x->adds) != MERGEABLE_NONE)
        return;
    x->m->created = max_u64(x->write->time, x->write->now_ms << 16);
    if (x->m->expiry_ms != 0)
        set_expiry(x, 0);
    else
        x->m->expiry_time = max_u64(x->m->expiry_time, x->m->string_time);
}

static void add(struct execution *x, const struct model_command *c)
{
    create(x);
    if (c->op == MODEL_ASSIGN)
        remove_adds(x->m, x->adds, c->type, c->member);
    ASSERT(x->adds->count < SIM_EVENTS);
    x->adds->add[x->adds->count] = (struct model_add){.command = *c, .write = *x->write};
    bits_add(&x->m->seen, x->adds->count++);
}

static void run_set(struct execution *x, const struct model_command *c)
{
    struct model *m = x->m;

    create(x);
    keep_only(m, x->adds, MERGEABLE_STRING);
    remove_adds(m, x->adds, MERGEABLE_STRING, ANY_MEMBER);
    m->has_string = true;
    m->string = c->value;
    m->string_time = x->write->time > m->string_time ? x->write->time : m->string_time + 1;
    set_expiry(x, c->expiry_ms);
    model_print(x->reply, "+OK\r\n");
}

static void run_on_key(struct execution *x, const struct model_command *c)
{
    bool deletes = c->op == MODEL_DEL || (c->expiry_ms != 0 && c->expiry_ms <= x->write->now_ms);
    bool applies = model_type(x->m, x->adds) != MERGEABLE_NONE &&
                   (deletes || c->expiry_ms != 0 || x->m->expiry_ms != 0);

    model_print(x->reply, ":%d\r\n", applies);
    if (!applies || (!deletes && x->transaction && c->expiry_ms == x->m->expiry_ms))
        return;
    change(x);
    if (deletes)
        model_clear(x->m, x->adds);
    else
        set_expiry(x, c->expiry_ms);
}

static void run_on_member(struct execution *x, const struct model_command *c)
{
    enum mergeable_type type = model_type(x->m, x->adds);
    char text[MODEL_TEXT] = "";
    int64_t value;
    bool exists = model_value(x->m, x->adds, c->type, c->member, &value);

    if (type != MERGEABLE_NONE && type != c->type) {
        model_print(x->reply, "-WRONGTYPE\r\n");
    } else if (c->op == MODEL_REMOVE) {
        if (exists) {
            change(x);
            remove_adds(x->m, x->adds, c->type, c->member);
        }
        model_print(x->reply, ":%d\r\n", exists);
    } else if (c->op == MODEL_ASSIGN) {
        if (!exists || overrides(c, value))
            add(x, c);
        model_print(x->reply, ":%d\r\n", !exists);
    } else if (value == MODEL_WORD) {
        model_print(x->reply, "-ERR\r\n");
    } else {
        add(x, c);
        model_print_value(text, value + c->value);
        if (c->type == MERGEABLE_ZSET)
            model_print(x->reply, "$%zu\r\n%s\r\n", strlen(text), text);
        else
            model_print(x->reply, ":%s\r\n", text);
    }
}

bool model_execute(struct model *m, struct model_adds *adds, const struct model_request *request,
                   const struct mergeable_write *write, char reply[MODEL_TEXT])
{
    struct execution x = {m, adds, write, request->count > 1, false, reply};

    reply[0] = 0;
    if (x.transaction)
        model_print(reply, "*%u\r\n", request->count);
    for (unsigned i = 0; i < request->count; i++) {
        const struct model_command *c = &request->command[i];

        if (c->op == MODEL_DEL || c->op == MODEL_EXPIRE)
            run_on_key(&x, c);
        else if (c->op == MODEL_ASSIGN && c->type == MERGEABLE_STRING)
            run_set(&x, c);
        else
            run_on_member(&x, c);
    }
    return x.changed;
}
