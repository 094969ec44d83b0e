/* A look at commands before they are run. See lookahead.h. */
#include "workers/client/lookahead.h"

#include "workers/resp/resp_parse.h"
#include "workers/table/command.h"

size_t lookahead_add(struct lookahead *l, struct slice input)
{
    size_t at = 0;

    while (at < input.len && !lookahead_is_full(l)) {
        struct slice words[2];
        size_t len = resp_parse_peek(slice_of(input.data + at, input.len - at), words);

        if (len == 0)
            break;
        if (slice_compare_short(words[0], l->name) != 0) { /* clients mostly repeat one command */
            const struct command *command = command_find(words[0]);

            l->name = words[0];
            l->has_key = command != NULL && command->first == 1;
        }
        if (l->has_key)
            l->keys[l->count++] = words[1];
        l->commands++;
        at += len;
    }
    return at;
}

void lookahead_prefetch(struct lookahead *l, const struct engine *engine)
{
    if (l->count > 0)
        engine->prefetch(engine->arg, l->keys, l->count);
    l->commands = l->count = 0;
    l->name = slice_of(NULL, 0);
    l->has_key = false;
}
