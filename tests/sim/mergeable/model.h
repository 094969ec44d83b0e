/* What a counter, hash, set or sorted set is worth, from its explicit causal history. The model has no version vectors,
 * no runs and no pruning: it keeps every add and increment for ever, and the set of those that a removal has seen.
 * It follows the section "Mergeable types" of docs/consistency.md. */
#ifndef CLOCKWISE_TESTS_SIM_MERGEABLE_MODEL_H
#define CLOCKWISE_TESTS_SIM_MERGEABLE_MODEL_H

#include "core/available/object/mergeable.h"
#include "tests/sim/sim.h"

enum { MODEL_MEMBERS = 24, MODEL_COMMANDS = 3, MODEL_TEXT = 512 };

/* Values are integers. This one stands for a string that is no number. */
#define MODEL_WORD INT64_MIN

enum model_op { MODEL_INCREMENT, MODEL_ASSIGN, MODEL_REMOVE, MODEL_DEL, MODEL_EXPIRE };

struct model_command {
    enum model_op op;
    enum mergeable_type type;
    unsigned member; /* 0 for a string */
    int64_t value;
    uint64_t expiry_ms;             /* of SET and MODEL_EXPIRE; 0: none, or PERSIST */
    enum mergeable_score_rule rule; /* of ZADD */
};

/* One command, or a transaction. */
struct model_request {
    unsigned count;
    struct model_command command[MODEL_COMMANDS];
};

/* One increment, or one write of a member. */
struct model_add {
    struct model_command command;
    struct mergeable_write write;
    unsigned event; /* of the key */
};

/* All adds of one key. */
struct model_adds {
    unsigned count;
    struct model_add add[SIM_EVENTS];
};

/* What a writer or a reader knows. All zero is the empty history. */
struct model {
    struct bits seen, removed; /* adds */
    bool has_string;
    int64_t string; /* of the latest SET */
    uint64_t string_time;
    uint64_t expiry_ms, expiry_time;
    uint64_t created;
};

static inline bool model_is_live(const struct model *m, unsigned add)
{
    return bits_has(&m->seen, add) && !bits_has(&m->removed, add);
}

static inline bool model_has_expired(const struct model *m, uint64_t now_ms)
{
    return m->expiry_ms != 0 && m->expiry_ms <= now_ms;
}

enum mergeable_type model_type(const struct model *m, const struct model_adds *adds);

/* False if the member does not exist. */
bool model_value(const struct model *m, const struct model_adds *adds, enum mergeable_type type,
                 unsigned member, int64_t *value);

void model_join(struct model *m, const struct model *other);

/* Remove everything that the history has seen. */
void model_clear(struct model *m, const struct model_adds *adds);

/* Remove all but the visible type. */
void model_drop_hidden(struct model *m, const struct model_adds *adds);

/* Run a request and write Redis's reply; of an error, only the first word. Returns whether it changed anything. */
bool model_execute(struct model *m, struct model_adds *adds, const struct model_request *request,
                   const struct mergeable_write *write, char reply[MODEL_TEXT]);

/* The type, the expiry and the members, in the words of wire_describe(). */
void model_describe(const struct model *m, const struct model_adds *adds, uint64_t now_ms,
                    char text[MODEL_TEXT]);

/* Append to a text. */
void model_print(char text[MODEL_TEXT], const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* A member's name, and a value as clients write it. */
const char *model_name(enum mergeable_type type, unsigned member);
void model_print_value(char text[MODEL_TEXT], int64_t value);

#endif
