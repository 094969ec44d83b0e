/* Reads the RDB file of a Redis or Valkey. It trusts no length. Its memory depends on the longest string and on the pending
 * entries of one stream, but not on the number of keys or elements.
 *
 *   rdb_open.c   copies a pipe or a gzipped file into a spool file
 *   rdb_input.c  finds where numbers, strings and whole values end, without decoding them
 *   rdb_file.c   the header, the records and the checksum
 *   rdb_module.c finds the search indexes in the data of modules
 *   rdb_value.c  cuts a value into small DUMP payloads, and decodes them as RESTORE does
 *
 * The first failure is kept. Later reads give zeros and empty strings. */
#ifndef CLOCKWISE_TOOLS_MOVE_FORMAT_RDB_FILE_H
#define CLOCKWISE_TOOLS_MOVE_FORMAT_RDB_FILE_H

#include "core/linearizable/collection/item.h"
#include "core/linearizable/stream/rdb_stream.h"
#include "tools/move/format/key_type.h"

#define RDB_FUNCTIONS UINT32_MAX /* the database of a record that is a function library */

/* The most that a value may weigh to be decoded, or sent, as one payload. */
#define RDB_SMALL_BYTES ((size_t)256 << 10)

enum opcode {
    OP_KEY_METADATA = 243, /* in Valkey: an import of slots */
    OP_SLOT_SIZES,
    OP_FUNCTION,
    OP_MODULE = 247,
    OP_IDLE,
    OP_FREQUENCY,
    OP_AUXILIARY,
    OP_SIZES,
    OP_EXPIRY_MS,
    OP_EXPIRY_SECONDS,
    OP_SELECT,
    OP_END
};

#define REDIS_EXPIRING_HASH 24

/* Valkey has its own types from this one on. */
#define VALKEY_EXPIRING_HASH 22

/* A key, or a function library, whose code counts as its name. */
struct rdb_record {
    uint32_t database;
    uint8_t encoding;   /* RDB's type byte */
    enum key_type type; /* KEY_TYPES: Clockwise lacks it */
    const char *shape;  /* of the value; see rdb_input_skip() */
    int64_t expires_ms; /* 0: never */
    uint64_t name_at, value_at, end;
    uint64_t weight; /* at least the bytes of the value without compression */
};

/* Consecutive records of one database. */
struct rdb_section {
    uint32_t database;
    uint64_t records, start, end;
};

struct rdb_file {
    /* Set by the caller, who owns the descriptor. */
    int fd;
    uint64_t size;
    bool (*proceed)(void *arg); /* optional; runs before each read, and false fails that */
    void *proceed_arg;
    bool may_have_commands; /* after the snapshot, as in an append-only file */

    bool failed;
    char why[512];

    /* Set by rdb_file_check(). */
    uint8_t version;
    bool is_aof_base;         /* other files have the writes that came after it */
    uint32_t stream_database; /* that the replication stream has selected */
    uint64_t commands_at;     /* the size if there are none */
    struct buf sections;      /* struct rdb_section[] */
    struct buf indexes;       /* the names of search indexes, for varint_take_string() */
    uint64_t unnamed_indexes;
    bool is_checked;

    /* Private. */
    uint64_t at;       /* the next byte */
    uint64_t unpacked; /* bytes of all compressed strings that were skipped */
    struct buf window;
    uint64_t window_at;
    struct buf name, value;
};

/* Initialize it as {.database = N}. */
struct rdb_cursor {
    uint32_t database;
    size_t section;
    uint64_t at;
};

/* ---- rdb_open.c ---- */

/* Sets f->fd and f->size from an input, whose descriptor it takes over. A negative one fails with errno. */
bool rdb_open(struct rdb_file *f, int fd, const char *spool_directory);

/* Creates a file without a name. Returns its descriptor, or -1 with errno. */
int rdb_open_spool(const char *directory);

/* Appends to such a file, which it creates if *fd is -1. Reports a failure to `f`. */
bool rdb_open_append(struct rdb_file *f, const char *directory, int *fd, struct slice bytes);

/* ---- rdb_file.c ---- */

/* Decodes the whole file, and verifies its checksum. Call it first. */
bool rdb_file_check(struct rdb_file *f);
void rdb_file_free(struct rdb_file *f);

const struct rdb_section *rdb_file_sections(const struct rdb_file *f, size_t *count);

/* The next record of the cursor's database. False at the end, or after a failure. */
bool rdb_file_next(struct rdb_file *f, struct rdb_cursor *cursor, struct rdb_record *record);

/* The result is valid until the next call. */
struct slice rdb_file_name(struct rdb_file *f, const struct rdb_record *record);

/* ---- rdb_value.c ---- */

#define RDB_RUN_BYTES ((uint64_t)32 << 10) /* a collection with less weight has only one part */

/* Gets the parts of a value in order. Each callback is optional. */
struct rdb_visitor {
    void *arg;
    void (*string)(void *arg, struct slice value);
    void (*items)(void *arg, const struct item *items, size_t count);

    /* A stream begins as the DUMP payload of an empty stream with its groups and pending entries. */
    void (*groups)(void *arg, struct slice payload);
    rdb_stream_entry_fn *entry;
    void (*counters)(void *arg, struct stream_id last, struct stream_id max_deleted,
                     uint64_t added);

    bool is_available; /* the limit of an element is that of the available database */
};

/* Returns false if the file has failed, or if an element exceeds Clockwise's limit. */
bool rdb_value_visit(struct rdb_file *f, const struct rdb_record *record,
                     const struct rdb_visitor *visitor);

/* The whole value: a string's bytes, or else a DUMP payload. It is valid until the next value is read. */
struct slice rdb_value_read(struct rdb_file *f, const struct rdb_record *record);

/* The name of a type that Clockwise lacks. */
const char *rdb_value_foreign_type(struct rdb_file *f, const struct rdb_record *record,
                                   char name[10]);

/* ---- rdb_module.c: these read at f->at, and advance it ---- */

/* The name of a module's type, with which its data begins. */
const char *rdb_module_read_name(struct rdb_file *f, char name[10]);

/* What follows OP_MODULE. */
void rdb_module_read(struct rdb_file *f);

/* ---- rdb_input.c ---- */

/* Returns false. */
bool rdb_input_fail(struct rdb_file *f, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
bool rdb_input_damaged(struct rdb_file *f, uint64_t at, const char *what);

/* The bytes of a range, until the next read. */
struct slice rdb_input_range(struct rdb_file *f, uint64_t start, uint64_t end);

/* These read at f->at, and advance it. */
uint64_t rdb_input_little_endian(struct rdb_file *f, size_t bytes);
uint64_t rdb_input_number(struct rdb_file *f);
struct slice rdb_input_string(struct rdb_file *f, struct buf *out);

/* Skips what `shape` describes, up to its end or to a closing bracket.
 *
 *   n      a number         t  a score as text     1 to 8  so many bytes
 *   s      a string         m  a module's data     a       an array of Redis 8.8
 *   (...)  a number, and the content so many times */
void rdb_input_skip(struct rdb_file *f, const char *shape);

/* It grows by the weight of what is skipped. */
static inline uint64_t rdb_input_weight(const struct rdb_file *f)
{
    return f->at + f->unpacked;
}

#endif
