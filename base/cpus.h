/* Which CPUs a process may use, and which of them the disk interrupts. Nothing here blocks for longer than it takes to
 * read a few files of /proc and /sys. */
#ifndef CLOCKWISE_BASE_CPUS_H
#define CLOCKWISE_BASE_CPUS_H

#include <sys/types.h>

/* How many the calling process may use; at least 1. */
unsigned cpus_usable(void);

/* The CPU that takes nearly all interrupts of the disk with this file or folder. -1: none does, as with a disk that has
 * a queue for each, or it cannot be told. `root` is in front of /proc and /sys: "", but in tests. */
int cpus_of_disk(const char *root, const char *path);

/* Which CPU the index-th of several equal processes should have to itself: `first`, then the others that it may use,
 * in their order, and so round and round. `first` may be -1, or one that may not be used. -1: cannot be told. */
int cpus_share(int first, unsigned index);

/* The calling thread, and whatever it starts, stays on this CPU. Makes system calls only. Returns 0, or -1: errno. */
int cpus_stay(int cpu);

/* The one CPU that the calling thread may use. -1: it may use several. */
int cpus_only(void);

/* All threads of the calling process stay on this CPU, or may use those that another process may. Either waits until
 * those that run where they no longer may have been moved. Returns 0, or -1: some may be as they were. */
int cpus_all_stay(int cpu);
int cpus_all_like(pid_t other);

#endif
