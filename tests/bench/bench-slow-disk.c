/* A disk whose every read takes a fixed time, however many are in flight. It serves one file through FUSE,
 * for a loop device with direct I/O (tests/load/cold.py). So the programs under test use an ordinary file
 * system on a block device, and their page faults really wait. Mounting needs root.
 *
 * usage: bench-slow-disk BACKING_FILE MOUNT_FILE READ_US
 *
 * For each line on its standard input it prints the reads since the previous line, and how many were in
 * flight on average and at most. It exits at the end of that input. These lines also make a range of bytes bad:
 *
 *   fail FROM TO   Its reads fail.
 *   hang FROM TO   Its reads hang. The next "fail" or "hang" makes those fail that hang by then.
 *   heal           All reads succeed, including those that hang. */
#include "base/check.h"
#include "base/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

enum { TRANSFER_BYTES = 1 << 20, QUEUE = 1024, CACHE_S = 3600 };

struct waiting_read {
    uint64_t unique, offset, due_us;
    uint32_t len;
};

static int fuse_fd, backing_fd;
static uint64_t read_us, disk_bytes;
static struct waiting_read queue[QUEUE];
static uint32_t head, tail;
static struct {
    uint64_t since_us, reads;
    uint32_t most;
} period;
static struct {
    uint64_t from, to;
    bool hangs;
    uint32_t hung_count;
    struct waiting_read hung[QUEUE];
} fault;

static void reply(uint64_t unique, int error, void *data, size_t len)
{
    struct fuse_out_header header = {(uint32_t)(sizeof header + len), -error, unique};
    const struct iovec parts[] = {{&header, sizeof header}, {data, len}};

    ASSERT(writev(fuse_fd, parts, 2) >= 0 || errno == ENOENT);
}

static void reply_init(uint64_t unique)
{
    struct fuse_init_out out = {.major = FUSE_KERNEL_VERSION,
                                .minor = 28,
                                .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES |
                                         FUSE_MAX_PAGES,
                                .max_background = QUEUE / 2,
                                .congestion_threshold = QUEUE / 2,
                                .max_write = TRANSFER_BYTES,
                                .max_pages = TRANSFER_BYTES / 4096};

    reply(unique, 0, &out, sizeof out);
}

static void reply_attributes(uint64_t unique)
{
    struct fuse_attr_out out = {
        .attr_valid = CACHE_S,
        .attr = {.ino = FUSE_ROOT_ID, .size = disk_bytes, .mode = S_IFREG | 0600, .nlink = 1}};

    reply(unique, 0, &out, sizeof out);
}

static void start_read(uint64_t unique, const struct fuse_read_in *in)
{
    ASSERT(tail - head < QUEUE && in->size <= TRANSFER_BYTES);
    queue[tail++ % QUEUE] =
        (struct waiting_read){unique, in->offset, clock_mono_us() + read_us, in->size};
    period.reads++;
    if (tail - head > period.most)
        period.most = tail - head;
}

static void finish_read(const struct waiting_read *r, bool fails)
{
    static uint8_t data[TRANSFER_BYTES];
    ssize_t got = fails ? -1 : pread(backing_fd, data, r->len, (off_t)r->offset);

    reply(r->unique, got < 0 ? EIO : 0, data, got < 0 ? 0 : (size_t)got);
}

static void finish_due_reads(void)
{
    for (; head != tail && queue[head % QUEUE].due_us <= clock_mono_us(); head++) {
        const struct waiting_read *r = &queue[head % QUEUE];
        bool is_bad = r->offset < fault.to && r->offset + r->len > fault.from;

        if (is_bad && fault.hangs && fault.hung_count < QUEUE)
            fault.hung[fault.hung_count++] = *r;
        else
            finish_read(r, is_bad);
    }
}

static void change_fault(char *line)
{
    bool heals = strncmp(line, "heal", 4) == 0, hangs = strncmp(line, "hang", 4) == 0;

    if (!heals && !hangs && strncmp(line, "fail", 4) != 0)
        return;
    while (fault.hung_count > 0)
        finish_read(&fault.hung[--fault.hung_count], !heals);
    fault.hangs = hangs;
    fault.from = strtoull(line + 4, &line, 10);
    fault.to = heals ? 0 : strtoull(line, NULL, 10);
}

static void write_through(uint64_t unique, const struct fuse_write_in *in)
{
    struct fuse_write_out out = {.size = in->size};
    bool ok = pwrite(backing_fd, in + 1, in->size, (off_t)in->offset) == (ssize_t)in->size;

    reply(unique, ok ? 0 : EIO, &out, ok ? sizeof out : 0);
}

/* False when the file is no longer mounted. */
static bool serve_request(void)
{
    static uint64_t request[(TRANSFER_BYTES + FUSE_MIN_READ_BUFFER) / 8];
    const struct fuse_in_header *in = (const void *)request;

    if (read(fuse_fd, request, sizeof request) < 0)
        return errno != ENODEV;
    switch (in->opcode) {
    case FUSE_INIT:
        reply_init(in->unique);
        break;
    case FUSE_GETATTR:
    case FUSE_SETATTR:
        reply_attributes(in->unique);
        break;
    case FUSE_OPEN:
        reply(in->unique, 0, &(struct fuse_open_out){0}, sizeof(struct fuse_open_out));
        break;
    case FUSE_READ:
        start_read(in->unique, (const void *)(in + 1));
        break;
    case FUSE_WRITE:
        write_through(in->unique, (const void *)(in + 1));
        break;
    case FUSE_FSYNC:
    case FUSE_FLUSH:
    case FUSE_RELEASE:
        reply(in->unique, 0, NULL, 0);
        break;
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        break;
    default:
        reply(in->unique, ENOSYS, NULL, 0);
    }
    return true;
}

/* The mean follows from Little's law. Time by which a reply is late does not count. */
static bool report(void)
{
    uint64_t now_us = clock_mono_us();
    char line[64] = "";

    if (read(STDIN_FILENO, line, sizeof line - 1) <= 0)
        return false;
    change_fault(line);
    printf("{\"reads\": %llu, \"in_flight\": %.2f, \"most\": %u}\n",
           (unsigned long long)period.reads,
           (double)(period.reads * read_us) / (double)(now_us - period.since_us + 1), period.most);
    fflush(stdout);
    memset(&period, 0, sizeof period);
    period.since_us = now_us;
    return true;
}

static void serve(void)
{
    struct pollfd fds[] = {{fuse_fd, POLLIN, 0}, {STDIN_FILENO, POLLIN, 0}};

    for (;;) {
        uint64_t now_us = clock_mono_us(), due_us = queue[head % QUEUE].due_us;
        uint64_t wait_us = due_us > now_us ? due_us - now_us : 0;
        const struct timespec wait = {(time_t)(wait_us / 1000000),
                                      (long)(wait_us % 1000000) * 1000};

        if (ppoll(fds, 2, head != tail ? &wait : NULL, NULL) < 0)
            continue;
        if ((fds[0].revents != 0 && !serve_request()) || (fds[1].revents != 0 && !report()))
            return;
        finish_due_reads();
    }
}

int main(int argc, char **argv)
{
    char options[128];

    if (argc != 4) {
        fputs("usage: bench-slow-disk BACKING_FILE MOUNT_FILE READ_US\n", stderr);
        return 2;
    }
    read_us = strtoull(argv[3], NULL, 10);
    backing_fd = open(argv[1], O_RDWR | O_CLOEXEC);
    fuse_fd = open("/dev/fuse", O_RDWR | O_NONBLOCK | O_CLOEXEC);
    snprintf(options, sizeof options, "fd=%d,rootmode=%o,user_id=%u,group_id=%u", fuse_fd, S_IFREG,
             getuid(), getgid());
    if (backing_fd < 0 || fuse_fd < 0 || mount("slow-disk", argv[2], "fuse", 0, options) != 0) {
        perror("bench-slow-disk: cannot mount the file through /dev/fuse");
        return 1;
    }
    disk_bytes = (uint64_t)lseek(backing_fd, 0, SEEK_END);
    prctl(PR_SET_TIMERSLACK, 1);
    serve();
    umount2(argv[2], MNT_DETACH);
    return 0;
}
