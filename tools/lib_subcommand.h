/* The subcommands of `clockwise` that live in folders of their own, and what they share. */
#ifndef CLOCKWISE_TOOLS_LIB_SUBCOMMAND_H
#define CLOCKWISE_TOOLS_LIB_SUBCOMMAND_H

#include "tools/lib_resp.h"

#include <getopt.h>

enum { STATUS_OK = 0, STATUS_FAILED = 1, STATUS_UNREACHABLE = 2, STATUS_USAGE = 64 };

/* The `val` of a subcommand's own options starts here. */
#define SUBCOMMAND_OPTION      1024
#define SUBCOMMAND_MAX_OPTIONS 24

struct subcommand_call {
    struct resp_client_conf node; /* from the connection options */
    bool json;
    char **args; /* the arguments after the subcommand's name, without options */
    unsigned count;
    unsigned literal_count; /* how many of them follow "--" */
};

struct subcommand {
    const char *name;
    const char *help;             /* printed by `clockwise NAME --help` */
    bool json;                    /* accepts --json */
    bool local;                   /* connects to no node, so it rejects the connection options */
    const struct option *options; /* its own long options, ended by a zero entry; may be NULL */
    /* Called for each of them. Returns 0, or the result of subcommand_usage(). */
    int (*option)(int val, const char *argument);
    /* Returns the exit status. */
    int (*run)(const struct subcommand_call *call);
};

#define X(name) extern const struct subcommand subcommand_##name;
#include "tools/lib_subcommand.def"
#undef X

/* Prints "clockwise: TEXT; see clockwise NAME --help" and returns STATUS_USAGE. */
int subcommand_usage(const char *name, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Does it have the unit M? To systemd and rclone that is a month, so the tools refuse it. */
bool subcommand_may_mean_months(const char *span);

/* These parse amounts as the configuration does (base/amount.h). A span needs its unit, and a duration without one is in seconds. */
bool subcommand_parse_span(const char *text, uint64_t *out_ms);
bool subcommand_parse_duration(const char *text, uint64_t *out_us);
bool subcommand_parse_bytes(const char *text, uint64_t *out);

/* Parses a decimal number from min to max. */
bool subcommand_parse_number(const char *text, uint64_t min, uint64_t max, uint64_t *out);

#endif
