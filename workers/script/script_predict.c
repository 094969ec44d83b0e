/* Samples of the replies that a script has got. See script_predict.h. */
#include "workers/script/script_predict.h"

#include "base/hash.h"
#include "base/number.h"

#include <ctype.h>

enum {
    SHAPE_ARGUMENTS = 2, /* a key and a field */
    SHAPE_BYTES = 128,   /* of each */
    SAMPLE_BYTES = 128 << 10,
    COMMAND_SAMPLES = 8 /* so that keys of ever new shapes leave room for the other commands */
};

/* Hash the words that have no digit: "user:17:name" and "user:5f3a:name" have the same shape. */
static uint64_t add_shape(uint64_t shape, struct slice text)
{
    size_t len = min_u64(text.len, SHAPE_BYTES);

    for (size_t start = 0, end; start < len; start = end + 1) {
        bool has_digit = false;

        for (end = start; end < len && isalnum(text.data[end]); end++)
            has_digit |= isdigit(text.data[end]) != 0;
        if (!has_digit)
            shape = hash64_seed(text.data + start, end - start, shape);
    }
    return shape;
}

static uint64_t shape_of(uint32_t argc, const struct slice *argv)
{
    uint64_t shape = argc;

    for (uint32_t i = 1; i < argc && i <= SHAPE_ARGUMENTS; i++)
        shape = add_shape(shape, argv[i]);
    return shape;
}

/* The command's sample of this shape, or else its last one, or else p->count. *others counts those that were passed. */
static uint32_t find_sample(const struct script_predictor *p, const void *command, uint64_t shape,
                            uint32_t *others)
{
    uint32_t last = p->count;

    for (uint32_t i = 0; i < p->count; i++) {
        if (p->samples[i].command != command)
            continue;
        if (p->samples[i].shape == shape)
            return i;
        last = i;
        ++*others;
    }
    return last;
}

void script_predict_learn(struct script_predictor *p, const void *command, uint32_t argc,
                          const struct slice *argv, const struct resp_out *reply)
{
    struct slice bytes = buf_slice(&reply->buf);

    if (bytes.len == 0 || bytes.len != resp_len(reply) || bytes.len > SAMPLE_BYTES ||
        reply->failed || bytes.data[0] == '-')
        return;
    uint64_t shape = shape_of(argc, argv);
    uint32_t others = 0, i = find_sample(p, command, shape, &others);

    if (i < p->count && p->samples[i].shape != shape && others < COMMAND_SAMPLES)
        i = p->count;
    if (i == SCRIPT_PREDICT_SAMPLES)
        return;
    struct script_sample *sample = &p->samples[i];

    p->count += i == p->count;
    sample->command = command;
    sample->shape = shape;
    buf_clear(&sample->reply);
    (void)buf_append(&sample->reply, bytes.data, bytes.len); /* it stays empty without memory */
}

void script_predict_reply(const struct script_predictor *p, const void *command, uint32_t argc,
                          const struct slice *argv, struct resp_out *reply)
{
    uint32_t i = find_sample(p, command, shape_of(argc, argv), &(uint32_t){0});

    if (i < p->count && buf_len(&p->samples[i].reply) > 0) {
        resp_clear(reply);
        resp_raw(reply, buf_head(&p->samples[i].reply), buf_len(&p->samples[i].reply));
    } else if (resp_len(reply) == 0) {
        resp_null(reply);
    }
}

void script_predict_clear(struct script_predictor *p)
{
    while (p->count > 0)
        buf_free(&p->samples[--p->count].reply);
}
