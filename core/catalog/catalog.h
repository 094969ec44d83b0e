/* One replica of the catalog: the state that belongs to the whole cluster. It is a state-based CRDT. A script is
 * immutable and named by its SHA-1, and its timestamps merge by maximum. All else is in registers (catalog_register.h).
 * So replicas may exchange their records in any order, and any number of times. See docs/internals/catalog.md. Pure.
 *
 * Each change takes the next *position* of the replica's log, which keeps only the latest change of each script and register.
 *
 *   batch    cutoffs, then scripts, names, registers and offers; if it reaches the head, then the order (catalog_order.h)
 *   cutoffs  0x01, `evicted`, and `flushed` of 16 databases
 *   script   0x02, a reference, the length of the text, the text
 *   name     0x03, a reference
 *   loaders  0x06, a mask, a timestamp for each of its bits, then the script or name that they belong to. Bit 16 stands for
 *            unknown databases. A script or name without this record was loaded in unknown databases, if at all.
 *   reference  SHA-1(20), then added(8), loaded(8) and used(8), little-endian
 *
 * All other numbers are varints. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_H

#include "base/buf.h"
#include "core/limits.h"

#define CATALOG_NAME_BYTES      20
#define CATALOG_REFERENCE_BYTES 44
#define CATALOG_ALL_DATABASES   ((1u << LIMIT_DATABASES) - 1)

#define CATALOG_TEXT_MAX LIMIT_VALUE

/* A loaded script stays until each database in which it was loaded has been flushed. It counts with its text and this
 * overhead. */
#define CATALOG_LOADED_BYTES    ((size_t)64 << 20)
#define CATALOG_LOADED_OVERHEAD 512

/* Each database may have this much of loaded scripts, even if the others have used up CATALOG_LOADED_BYTES. */
#define CATALOG_LOADED_SHARE ((size_t)4 << 20)

/* A backup may hold all the shares too. */
#define CATALOG_RESTORED_BYTES (CATALOG_LOADED_BYTES + LIMIT_DATABASES * CATALOG_LOADED_SHARE)

/* Any other script is cached, and the least recently used ones are evicted. The overhead bounds their number. */
#define CATALOG_CACHED_BYTES    ((size_t)32 << 20)
#define CATALOG_CACHED_OVERHEAD 4096

struct catalog;

struct catalog_name {
    uint8_t b[CATALOG_NAME_BYTES];
};

/* The timestamps are microseconds of a hybrid logical clock. */
struct catalog_reference {
    struct catalog_name name;
    uint64_t added;  /* by SCRIPT LOAD or EVAL; a later flush removes the script */
    uint64_t loaded; /* by SCRIPT LOAD, or 0 */
    uint64_t used;   /* it orders the evictions, and never undoes a flush */
};

/* Valid until the catalog changes. */
struct catalog_script {
    struct catalog_reference reference;
    struct slice text;
};

/* `seed` is secret, because clients choose the texts. changed(arg), unless NULL, follows each change, and must not use the
 * catalog. NULL without memory. */
struct catalog *catalog_new(uint64_t seed, void (*changed)(void *arg), void *arg);
void catalog_free(struct catalog *c);

/* NULL if this replica lacks the script. A script that is found may still be flushed in some databases. */
const struct catalog_script *catalog_find(const struct catalog *c, const struct catalog_name *name);
const struct catalog_script *catalog_find_text(const struct catalog *c, struct slice text);

/* Is a script with these timestamps neither evicted, nor flushed in this database? This replica need not have it. A
 * reference names no loaders, so a loaded script that this replica lacks may have been evicted nevertheless. */
bool catalog_is_live(const struct catalog *c, const struct catalog_reference *r, uint32_t database);

/* A bit for each database that has ever been flushed. */
uint32_t catalog_flushed_databases(const struct catalog *c);

size_t catalog_loaded_bytes(const struct catalog *c);

/* The bytes of a batch with all records, roughly. */
size_t catalog_encoded_bytes(const struct catalog *c);

enum catalog_origin {
    CATALOG_LOADED,   /* in an unknown database, so it stays until all have been flushed */
    CATALOG_RESTORED, /* the same, up to CATALOG_RESTORED_BYTES */
    CATALOG_CACHED,
    CATALOG_FROM_ROW /* a database stores it; it is cached, and older than any flush */
};

/* Add a script, or renew its timestamps. -ERR_NOMEM; -ERR_LIMIT beyond CATALOG_TEXT_MAX or CATALOG_LOADED_BYTES. */
int catalog_add(struct catalog *c, const struct catalog_name *name, struct slice text,
                enum catalog_origin origin, uint64_t wall_ms);

/* The same for a script that is loaded in this database. Beyond CATALOG_LOADED_BYTES, the database still has its share. */
int catalog_load(struct catalog *c, const struct catalog_name *name, struct slice text,
                 uint32_t database, uint64_t wall_ms);

/* Note a use. That is a change only if many scripts have been cached since the last one. `script` stays valid. */
void catalog_touch(struct catalog *c, const struct catalog_script *script, uint64_t wall_ms);

/* Remove all scripts from the databases whose bits are set. */
void catalog_flush(struct catalog *c, uint32_t databases, uint64_t wall_ms);

/* The log. */

/* The position of the latest change; 0 if there has been none. */
uint64_t catalog_head(const struct catalog *c);

/* Which scripts and registers of a batch carry their texts. The others are only named. */
struct catalog_texts {
    bool all;
    uint64_t new_after; /* else those that were new to this replica at a later position, */
    bool only_local;    /* and with this, only if they came from this node */
};

/* Append a batch of the changes after *position, and advance that. It ends once its scripts have `bytes`, with or without
 * their texts. 0 or -ERR_NOMEM. */
int catalog_encode(const struct catalog *c, uint64_t *position, struct catalog_texts texts,
                   size_t bytes, struct buf *out);

enum catalog_source {
    CATALOG_FROM_LOCAL = 1, /* its new scripts were added on this node */
    CATALOG_FROM_BYSTANDER =
        2,                /* the sender takes no part in the order, so its stamps are ignored */
    CATALOG_FROM_GAP = 4, /* this replica lacks an earlier batch of the sender */
    CATALOG_FROM_DISK = 8 /* it may have this node's vote */
};

/* Merge a batch, which may be garbage. `source` has bits of enum catalog_source. The records before an error are kept.
 * -ERR_NOTFOUND: it names a script or register whose text this replica lacks; -ERR_FORMAT; -ERR_NOMEM. */
int catalog_merge(struct catalog *c, struct slice batch, uint32_t source);

struct slice catalog_pack_reference(const struct catalog_reference *r,
                                    uint8_t bytes[CATALOG_REFERENCE_BYTES]);
bool catalog_unpack_reference(struct slice bytes, struct catalog_reference *r);

#endif
