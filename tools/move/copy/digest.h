/* Digests of keys, for --verify. A digest does not depend on the encoding, on the order of a scan, or on the size of a page. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_DIGEST_H
#define CLOCKWISE_TOOLS_MOVE_COPY_DIGEST_H

#include "tools/move/copy/copy.h"
#include "tools/move/format/rdb_file.h"

struct digest {
    struct slice name; /* set by the caller, who zeroes the rest */

    enum copy_result result; /* COPY_GONE: there is no such key */
    enum key_type type;      /* KEY_TYPES: one that Clockwise lacks */
    int64_t expires_ms;      /* by the server's clock; 0: never */
    uint64_t elements, value;
    uint64_t expiring_fields, field_times;
    uint64_t groups; /* of a server's stream, with their pending entries */

    /* Private. */
    char cursor[64];
    bool complete, awaits_fields;
    struct buf fields; /* uint64_t[]: the hashes of the last page's fields */
};

/* Reads these keys with pipelined commands, in pages of so many elements. c->why has the reason of the last failure. */
void digest_read(struct copy *c, struct server *s, struct digest *digests, size_t count,
                 int64_t page);

/* The digest of a key in a file, without the fields that have expired at the target. */
void digest_decode(struct copy *c, struct rdb_file *file, const struct rdb_record *record,
                   struct digest *digest);

#endif
