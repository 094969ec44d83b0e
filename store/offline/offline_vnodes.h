/* Reads the available database 0 of a stopped node, and changes no file. For tools. All functions block.
 *
 * The journals lie over the vnodes, as after a recovery. Memory holds only an index of them, with 40 bytes for each object and 64
 * for each collection page. */
#ifndef CLOCKWISE_STORE_OFFLINE_OFFLINE_VNODES_H
#define CLOCKWISE_STORE_OFFLINE_OFFLINE_VNODES_H

#include "core/available/object/object.h"
#include "store/offline/offline_damage.h"
#include "store/row/page_key.h"

struct offline_vnodes;

/* Index the journals. `data_dir` is borrowed. Close *out in either case. -ERR_CORRUPT: a journal has lost records, and
 * the others can be read. -ERR_VERSION, and errors of the system. */
int offline_vnodes_open(const char *data_dir, struct offline_vnodes **out);
void offline_vnodes_close(struct offline_vnodes *v);

/* The ring's number of partitions according to the vnodes, or 0 if none can be read. */
uint32_t offline_vnodes_partitions(const char *data_dir);

/* Returns false to end the scan. */
typedef bool offline_vnodes_fn(void *arg, const struct object *object);

/* Pass each object of a partition to `each`, in the order of the ring, tombstones included.
 * -ERR_NOTFOUND  the node has no such vnode
 * -ERR_NOTWHOLE  it was read, but is a fallback or out of sync
 * -ERR_CORRUPT   damaged rows or a damaged file were skipped, and the rest was read
 * -ERR_AGAIN     `each` has ended the scan
 * -ERR_VERSION, and errors of the system */
int offline_vnodes_scan(struct offline_vnodes *v, uint32_t partition, offline_vnodes_fn *each,
                        void *arg);

/* As store_page_get(). *out is valid until the next call here. A scan's callback may call it, and its object stays valid. It keeps one
 * file open, so read partition by partition. -ERR_NOTFOUND; -ERR_CORRUPT: the page or the file's structure is damaged, which a
 * salvage may correct; -ERR_VERSION, and errors of the system. */
int offline_vnodes_page_get(struct offline_vnodes *v, uint32_t partition,
                            const struct position *pos, const uint8_t id[PAGE_KEY_ID],
                            struct slice *out);

/* What the last scan has found, in the file and in the journal. `found` is set only for the file. */
const struct offline_damage *offline_vnodes_damage(const struct offline_vnodes *v);

/* Have the journals lost records whose keys are unknown? */
bool offline_vnodes_lost_writes(const struct offline_vnodes *v);

#endif
