/* DATA_DIR/ring: the members and the ring as gossipd last knew them. gossipd writes the file. gossipd
 * and the supervisor read it when they start.
 *
 *   offset size field
 *   0      8    "CWRING1\n"
 *   8      8    hash64 of everything behind, little-endian
 *   16          messages of core/proto/gossip.def: NEWS of each member, this node first, then RING, STEPS
 *               and STAGED */
#ifndef CLOCKWISE_STORE_RING_FILE_H
#define CLOCKWISE_STORE_RING_FILE_H

#include "base/buf.h"

#define RING_FILE "ring"

/* Beside it: a file that gossipd leaves when it stops the node because of a split brain, and the
 * directory into which the supervisor moves the files of an empty standalone ring. */
#define RING_FILE_SPLIT_BRAIN "split-brain"
#define RING_FILE_STANDALONE  "standalone"

/* A file that gossipd leaves when the node has left the ring and handed off its data, and the directory into which
 * --reset-if-left moves that node's files. */
#define RING_FILE_LEFT   "left"
#define RING_FILE_FORMER "former"

/* Start the content in an empty buffer (-ERR_NOMEM), append the messages, then seal it. */
int ring_file_begin(struct buf *content);
void ring_file_seal(struct buf *content);

/* Read and verify the file. *messages points into `content`, which the caller frees in any case.
 * -ERR_NOTFOUND, -ERR_CORRUPT, or an error of the file system. Blocks. */
int ring_file_load(const char *data_dir, struct buf *content, struct slice *messages);

#endif
