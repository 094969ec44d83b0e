/* Predicts the reply of a script's command whose rows are not in memory.
 *
 * A script that has missed a page will be undone, but it runs on to find the other pages that it needs. Most scripts would raise an
 * error at an unexpected nil. So they get the last real reply to a similar command, which is usually that of their loop's previous
 * iteration. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_PREDICT_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_PREDICT_H

#include "base/resp_reply.h"

#define SCRIPT_PREDICT_SAMPLES 32

/* All zero at first. It must not outlive its request, because the next user may not read the same keys. */
struct script_predictor {
    uint32_t count;
    struct script_sample {
        const void *command;
        uint64_t shape; /* a hash of the arguments, without their numbers and IDs */
        struct buf reply;
    } samples[SCRIPT_PREDICT_SAMPLES];
};

/* `command` only identifies the command. Errors and long replies are not kept. */
void script_predict_learn(struct script_predictor *p, const void *command, uint32_t argc,
                          const struct slice *argv, const struct resp_out *reply);

/* Replace the reply with a prediction. Without one it stays, or becomes nil if it is empty. */
void script_predict_reply(const struct script_predictor *p, const void *command, uint32_t argc,
                          const struct slice *argv, struct resp_out *reply);

void script_predict_clear(struct script_predictor *p);

#endif
