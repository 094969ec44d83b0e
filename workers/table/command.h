/* The table of commands (made from command.def), and how a command is found. Used by
 * workers; one thread. */
#ifndef CLOCKWISE_WORKERS_COMMAND_H
#define CLOCKWISE_WORKERS_COMMAND_H

#include "core/command/command_keys.h"

struct call;

/* At least as many as the table has, with subcommands. */
#define COMMAND_MOST 512

#define COMMAND_USES_DATA (CMD_READONLY | CMD_WRITE | CMD_DATA | CMD_SCRIPT | CMD_ENDS_MULTI)

enum call_result {
    CALL_DONE, /* replied, or owes a reply */
    CALL_AGAIN /* could not be taken now; nothing was replied; run it again later */
};

typedef enum call_result command_fn(struct call *call);

enum command_acl {
    ACL_SCRIPTING = 1 << 16,
    ACL_KEYSPACE = 1,
    ACL_STRING = 2,
    ACL_CONNECTION = 4,
    ACL_ADMIN = 8,
    ACL_DANGEROUS = 16,
    ACL_BITMAP = 32,
    ACL_TRANSACTION = 64,
    ACL_SET = 128,
    ACL_SORTEDSET = 256,
    ACL_LIST = 512,
    ACL_HASH = 1024,
    ACL_STREAM = 1 << 17,
    ACL_HYPERLOGLOG = 1 << 18,
    ACL_GEO = 1 << 19,
    ACL_BLOCKING = 2048
};

struct command {
    const char *name; /* small letters; "client|id" for a subcommand */
    command_fn *run;
    int arity;             /* with the name; negative: at least so many */
    uint64_t flags;        /* CMD_* */
    int first, last, step; /* keys, as in COMMAND */
    uint32_t key_flags;    /* KEY_* */
    uint32_t acl;          /* enum command_acl, beyond what the flags imply */
    const char *group, *since, *summary;
    const char *arguments; /* in the notation of command_args.h */
};

/* Call once before anything else here. */
void command_setup(void);

/* By name, any case; NULL if there is none. "client|id" finds a subcommand. */
const struct command *command_find(struct slice name);

/* The table, for COMMAND and documentation. */
const struct command *command_at(size_t index);
size_t command_count(void); /* with subcommands */
int command_line(const struct command *c);

/* Is it a subcommand ("client|id")? Has it subcommands? (COMMAND has, and runs without one too.) */
bool command_is_sub(const struct command *c);
bool command_is_container(const struct command *c);

/* The command of core/linearizable/data that runs it in a linearizable database, or NULL. */
struct data_command;
const struct data_command *command_data(const struct command *c);

/* Does the leader execute it in a linearizable database? */
static inline bool command_runs_at_leader(const struct command *c)
{
    return c->flags & (CMD_SCRIPT | CMD_DATA);
}

/* Can it change keys or stored scripts? */
static inline bool command_may_write(const struct command *c)
{
    return c->flags & CMD_WRITE || (c->flags & (CMD_SCRIPT | CMD_READONLY)) == CMD_SCRIPT;
}

/* Is it in the ACL category @read? As in Redis, EVAL_RO is not. Nor is an administrative command. */
static inline bool command_is_read(const struct command *c)
{
    return (c->flags & (CMD_READONLY | CMD_SCRIPT | CMD_ADMIN)) == CMD_READONLY &&
           !(c->acl & ACL_ADMIN);
}

/* Is it in @write? An administrative command is not, unless key patterns confine it, as they do PFDEBUG. */
static inline bool command_is_write(const struct command *c)
{
    return c->flags & CMD_WRITE && (!(c->flags & CMD_ADMIN) || c->first != 0);
}

/* Its name as a user writes it: "CLUSTER SLOTS". */
const char *command_title(const struct command *c, char title[COMMAND_NAME_SIZE]);

/* The argument that counts the keys after it, or 0. */
static inline uint32_t command_numkeys_at(const struct command *c)
{
    return command_keys_count_at(c->flags);
}

static inline bool command_names_keys(const struct command *c)
{
    return c->first != 0 || command_numkeys_at(c) != 0 || c->flags & CMD_READS_STREAMS;
}

/* Does it read or write the keys of a database? */
static inline bool command_uses_keys(const struct command *c)
{
    return command_names_keys(c) || c->flags & CMD_KEYSPACE;
}

/* command_keys.c. A key is the index of an argument. */

/* The key after `key`, or 0 if there is none. The first key comes after 0. */
uint32_t command_next_key(const struct command *c, uint32_t argc, const struct slice *argv,
                          uint32_t key);

/* The first pattern of SORT's BY or GET that can name any key, or 0. */
uint32_t command_key_pattern(const struct command *c, uint32_t argc, const struct slice *argv);

/* The KEY_* flags of one key of a command line. */
uint64_t command_key_flags(const struct command *c, uint32_t argc, const struct slice *argv,
                           uint32_t key);

/* The KEY_* flags that COMMAND shows for the first key, or for the rest. 0: the rest are like the first. */
uint64_t command_spec_flags(const struct command *c, bool rest);

/* The command that arguments name, of a container the subcommand; NULL if there is none. */
const struct command *command_lookup(uint32_t argc, const struct slice *argv);

/* Does the number of arguments suit the command? */
bool command_arity_ok(const struct command *c, uint32_t argc);

/* Every handler named in command.def. */
#define X(name, run, ...) command_fn run;
#include "core/command/command.def"
#undef X

#endif
