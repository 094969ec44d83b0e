/* A look at commands before they are run. See lookahead.h. */
#include "workers/client/lookahead.h"

#include "workers/client/command.h"
#include "workers/resp/resp_parse.h"

size_t lookahead_add(struct lookahead *l, struct slice input)
{
    const struct command *command = NULL;
    struct slice name = {0};
    size_t at = 0;

    while (at < input.len && !lookahead_is_full(l)) {
        struct slice words[2];
        size_t len = resp_parse_peek(slice_of(input.data + at, input.len - at), words);

        if (len == 0)
            break;
        if (slice_compare_short(words[0], name) != 0) /* a pipeline mostly repeats one command */
            command = command_find(words[0]);
        name = words[0];
        if (command != NULL && command->first == 1)
            l->keys[l->count++] = words[1];
        l->commands++;
        at += len;
    }
    return at;
}

void lookahead_prefetch(struct lookahead *l, const struct engine *engine)
{
    if (l->count > 0 && engine->prefetch != NULL)
        engine->prefetch(engine->arg, l->keys, l->count);
    l->commands = l->count = 0;
}
