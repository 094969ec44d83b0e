/* An outage of the whole disk, such as a lost path to a network volume: every read fails, but no data is damaged.
 *
 * A failed read normally counts as damage, and the file is set aside. During an outage that would discard every file of the node.
 * So the reader first probes other data, with reads that bypass the page cache. A file system without O_DIRECT shows no outage. */
#ifndef CLOCKWISE_STORE_OUTAGE_H
#define CLOCKWISE_STORE_OUTAGE_H

/* Does the disk fail to read the first page of this file? Blocks. Async-signal-safe. */
bool outage_probe(const char *path);

/* Until this call, the functions below see no outage. Call it before any thread starts. */
void outage_watch(const char *data_dir);

/* Blocks for two reads at most. Async-signal-safe. */
bool outage_is_in_progress(void);

/* Call it after a failed system call. After EIO, it blocks until there is no outage. If it returns false, errno is
 * unchanged, and the failure is the file's own. *has_retried is false before the first attempt. */
bool outage_should_retry(bool *has_retried);

#endif
