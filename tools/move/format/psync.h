/* Parses what a Redis or Valkey sends to its replica (redis.io, "Redis replication"). Pure. It trusts no length. */
#ifndef CLOCKWISE_TOOLS_MOVE_FORMAT_PSYNC_H
#define CLOCKWISE_TOOLS_MOVE_FORMAT_PSYNC_H

#include "tools/move/format/source_position.h"

#define PSYNC_MARK_BYTES 40

enum psync_kind {
    PSYNC_ERROR,    /* text */
    PSYNC_CONTINUE, /* text is the replication ID, or empty if that has not changed */
    PSYNC_FULL,     /* text is the ID, and number the snapshot's offset */
    PSYNC_SIZED,    /* a snapshot of `number` bytes follows */
    PSYNC_MARKED    /* a snapshot follows, and then the text */
};

struct psync_line {
    enum psync_kind kind;
    struct slice text;
    uint64_t number;
};

/* These three remove something from *rest. They return 0, -ERR_AGAIN if it is incomplete, -ERR_FORMAT or -ERR_NOMEM. */

/* The reply to PSYNC, or the header of a snapshot. The newlines with which the primary shows that it is alive are removed in any case. */
int psync_take_line(struct slice *rest, struct psync_line *line);

/* One command. `words` becomes an array of at least one struct slice. */
int psync_take_command(struct slice *rest, struct buf *words);

/* What must be applied atomically: one command, or all from MULTI to EXEC. `words` has the last command. */
int psync_take_transaction(struct slice *rest, struct buf *words, struct slice *transaction);

/* `name` has the form "\nrole:". The result is empty if INFO lacks the field. */
struct slice psync_info_field(struct slice info, const char *name);

/* What a server's INFO says about the origin of its data. An ID is empty if INFO lacks it. */
struct psync_history {
    char run_id[POSITION_ID_BYTES + 1];
    bool is_primary;

    /* The history that it continues after a promotion, or after a restart from an RDB file. */
    char previous_id[POSITION_ID_BYTES + 1];
    int64_t branch_offset; /* of the first byte that it lacks of that one; -1: there is none */
};

struct psync_history psync_parse_history(struct slice info);

/* Is the snapshot that `full` announces sure to have every write up to `received`? `sender` describes the server when it sent
 * those writes, and is zeroed if that is unknown. */
bool psync_snapshot_covers(const struct psync_line *full, const struct psync_history *now,
                           const struct source_position *received,
                           const struct psync_history *sender);

enum psync_action {
    PSYNC_IGNORE,
    PSYNC_SELECT,
    PSYNC_FLUSHDB,
    PSYNC_FLUSHALL,
    PSYNC_FUNCTION,
    PSYNC_WRITE,  /* Clockwise has this command */
    PSYNC_STEPS,  /* it equals several commands; see psync_step() */
    PSYNC_REFUSED /* it cannot be followed */
};

#define PSYNC_NO_DATABASE UINT32_MAX

struct psync_command {
    struct slice *words;
    uint32_t count;

    /* Set by psync_classify(). */
    int line;              /* of a write, in the command table */
    uint32_t databases[2]; /* that it selects, or uses; the second may be PSYNC_NO_DATABASE */
    const char *why;       /* of a refusal */
    bool
        has_unknown_keys; /* it is refused only because an argument matches the pattern, and may be a key */
    const char *lacked; /* the command or option that was translated, because Clockwise lacks it */
};

#define PSYNC_STEP_WORDS 5

/* Says what to do with a command while the stream has selected this database. It may rewrite the words: it removes the options
 * that only a replica accepts, and the keys that do not match the pattern, which may be NULL. */
enum psync_action psync_classify(struct psync_command *command, uint32_t database,
                                 const char *match);

/* One of the commands that replace a PSYNC_STEPS. Returns its number of words, or 0 after the last. Classify it in turn. */
uint32_t psync_step(const struct psync_command *command, uint32_t index,
                    struct slice words[PSYNC_STEP_WORDS]);

#endif
