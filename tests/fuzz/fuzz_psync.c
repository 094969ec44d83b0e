/* Fuzz target: what a primary sends to its replica, and the stored position of an import. */
#include "base/err.h"
#include "core/command/command_keys.h"
#include "tools/move/format/psync.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void classify_steps(const struct psync_command *c)
{
    struct slice words[PSYNC_STEP_WORDS];
    struct psync_command step = {.words = words};

    for (uint32_t i = 0; (step.count = psync_step(c, i, words)) > 0; i++)
        ASSERT(psync_classify(&step, 0, NULL) == PSYNC_WRITE);
}

static void classify_all(struct slice transaction, struct buf *words, const char *match)
{
    while (transaction.len > 0) {
        ASSERT(psync_take_command(&transaction, words) == 0);
        struct psync_command c = {.words = (struct slice *)buf_head(words),
                                  .count = (uint32_t)(buf_len(words) / sizeof(struct slice))};
        enum psync_action action = psync_classify(&c, 0, match);

        ASSERT(c.count > 0 && (action == PSYNC_REFUSED) == (c.why != NULL));
        ASSERT(action != PSYNC_WRITE || command_keys_next(c.line, c.count, c.words, 0) != 0);
        if (action == PSYNC_STEPS)
            classify_steps(&c);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice rest = slice_of(data, size), transaction;
    struct source_position positions[2];
    struct psync_line line;
    struct buf words = {0};

    psync_parse_history(rest);
    source_position_decode(rest, 2, &(struct position_header){0}, positions);
    while (psync_take_line(&rest, &line) == 0)
        ASSERT(line.kind == PSYNC_ERROR || line.text.len <= POSITION_ID_BYTES);
    for (rest = slice_of(data, size); psync_take_transaction(&rest, &words, &transaction) == 0;) {
        struct slice part = slice_of(transaction.data, size % transaction.len);

        ASSERT(psync_take_transaction(&part, &words, &(struct slice){0}) == -ERR_AGAIN);
        classify_all(transaction, &words, NULL);
        classify_all(transaction, &words, "a*");
    }
    buf_free(&words);
    return 0;
}
