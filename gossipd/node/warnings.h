/* Problems that only an operator can fix, as sentences for the log and for the status. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_NODE_WARNINGS_H
#define CLOCKWISE_GOSSIPD_NODE_WARNINGS_H

#include "base/log.h"
#include "conf/conf.h"

#define WARNING_TEXT  768
#define WARNING_PLACE (CONF_HOST + 8)
#define WARNINGS_KEPT 64

struct gossipd;

enum warning_kind {
    WARNING_SPLIT_BRAIN,
    WARNING_SETTINGS,
    WARNING_SEED,
    WARNING_DECLARED,
    WARNING_KINDS
};

typedef void warning_fn(void *arg, enum warning_kind kind, const char *text);

/* What has been logged lately. Starts zeroed. */
struct warnings {
    struct warning_logged {
        uint64_t hash; /* of the text */
        uint64_t logged_us;
    } logged[WARNINGS_KEPT];
    struct log_limit limit[WARNING_KINDS];
};

/* Call each() with every current problem. The text names the node and the cause, and says what to do. */
void warnings_each(struct gossipd *g, warning_fn *each, void *arg);

/* Log new problems, and repeat lasting ones every few minutes. */
void warnings_log(struct gossipd *g);

/* HOST:PORT, with brackets around an IPv6 address. */
void warnings_place(const char *host, uint16_t port, char out[WARNING_PLACE]);

#endif
