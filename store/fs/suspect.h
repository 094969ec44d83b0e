/* Vnodes of which a process has died. LMDB trusts its files: a damaged page can make it touch what is not
 * there. So whoever dies while writing a vnode, or of a bad memory access inside the map of any, leaves
 * a note, and the next start sets that vnode aside instead of dying of it again. A damaged page may lead
 * out of its own map into a neighbour's: so to blame is the vnode that was being written or that was read
 * last, whosever map it was. It may lead out of all maps as well, as bugs of ours do: then the vnode that was
 * read last is set aside only if its file is found to be damaged.
 *
 * DATA_DIR/journal/<worker>/suspects: partitions, 4 bytes each, little-endian, the highest bit set
 * where it is to be looked at first. DATA_DIR/suspects: likewise,
 * from antientropyd, which reads them only: the worker is asked to look at those.
 * Each note is followed by its complement. Older releases write none, and skip it as an unknown partition. */
#ifndef CLOCKWISE_STORE_SUSPECT_H
#define CLOCKWISE_STORE_SUSPECT_H

#include <stddef.h>
#include <stdint.h>

#define SUSPECT_NONE UINT32_MAX

/* SUSPECT_GROUP + g stands for the rows of group g (store/group/). Such a note becomes the empty file
 * DATA_DIR/groups/<g>/suspect, and the rows are verified before they are used again. */
#define SUSPECT_GROUP (1u << 20)

struct vnode_conf;

/* Move the vnodes noted in this journal folder to quarantine, adding their number to *count, forget the
 * notes, and take notes there from now on (the process must have called check_install_handlers()).
 * Before any vnode is opened. Blocks. -ERR_IO, -ERR_DISKFULL. */
int suspect_take(const char *journal_dir, const struct vnode_conf *conf, uint64_t *count);

enum { SUSPECTS = 64 /* notes that are read; more are not needed: each is followed by a start */ };

/* For a process that only reads vnodes: which ones did processes before it die of? Forgets the notes in
 * DATA_DIR/suspects and takes notes there from now on. Their number; 0 also if they cannot be read. */
size_t suspect_hear(const char *data_dir, uint32_t partitions[SUSPECTS]);

/* This thread begins to write or to open the vnode of this partition; SUSPECT_NONE: it has ended. Returns
 * what it was at before. */
uint32_t suspect_working(uint32_t partition);
/* This thread reads the vnode of this partition, and what it was given may lie there until it reads another. */
void suspect_reading(uint32_t partition);

/* What the functions above take for the LMDB environment in this folder. */
uint32_t suspect_of_folder(const char *path);

/* Note a partition. Async-signal-safe. */
void suspect_note(uint32_t partition);

#endif
