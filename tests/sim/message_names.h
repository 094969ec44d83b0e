/* The names of messages, for traces. */
#ifndef CLOCKWISE_TESTS_SIM_MESSAGE_NAMES_H
#define CLOCKWISE_TESTS_SIM_MESSAGE_NAMES_H

#include "core/proto/msg.h"
#include "core/proto/repair.h"

static inline const char *msg_name(int kind)
{
    switch (kind) {
#define MESSAGE(name, number, text)                                                                \
    case number:                                                                                   \
        return #name;
#include "core/proto/msg.def"
    }
    return "?";
}

static inline const char *repair_name(int kind)
{
    switch (kind) {
#define MESSAGE(name, number, text)                                                                \
    case number:                                                                                   \
        return #name;
#include "core/proto/repair.def"
    }
    return "?";
}

#endif
