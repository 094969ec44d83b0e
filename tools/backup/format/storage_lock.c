/* The writer's lock. See storage_lock.h.
 *
 * A lease's name says all about it, so one listing is enough: TIME-MACHINE-OWNER-HOSTNAME. Its owner also binds an
 * abstract socket, which shows a successor on the same machine at once whether it has been killed. */
#include "tools/backup/format/storage_lock.h"

#include "base/clock.h"
#include "base/hash.h"
#include "base/paths.h"
#include "base/rand.h"
#include "base/text.h"
#include "tools/backup/format/storage_retry.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define LOCK_FILE ".lock"
#define LOST      "this backup has lost its lock on the archive"

/* The difference between the last two allows for clock skew, and for a write in flight. */
#define RENEW_MS   25000
#define TRUSTED_MS 80000
#define EXPIRY_MS  120000
#define RETRY_MS   2000 /* after a failed renewal */

struct storage_lock {
    struct storage *storage;
    int fd; /* the locked file, or the socket */

    uint64_t machine, owner;
    _Atomic uint64_t renewed_ms;
    _Atomic bool is_lost; /* another writer has come while the lease had lapsed */
    struct storage_file lease;
    bool leaves_lease; /* as a sign for an earlier writer, whose lease could not be deleted */
    int stop_fd;
    bool has_thread;
    pthread_t thread;
};

/* Abstract sockets belong to a network namespace. */
static uint64_t identify_machine(void)
{
    char boot[64];
    struct stat st;

    if (paths_read_text(AT_FDCWD, "/proc/sys/kernel/random/boot_id", boot, sizeof boot) <= 0 ||
        stat("/proc/self/ns/net", &st) != 0)
        return rand_id();
    return hash64_seed(boot, strlen(boot), st.st_ino);
}

static int bind_socket(uint64_t owner)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    snprintf(address.sun_path + 1, sizeof address.sun_path - 1, "clockwise-archive-%" PRIu64,
             owner);
    if (fd < 0 || bind(fd, (struct sockaddr *)&address, sizeof address) == 0)
        return fd;
    close(fd);
    return -1;
}

static bool has_exited(uint64_t owner)
{
    int fd = bind_socket(owner);

    if (fd >= 0)
        close(fd);
    return fd >= 0;
}

/* The same store for another thread, with one attempt for each call. */
static struct storage without_retries(const struct storage_lock *lock)
{
    return (struct storage){.path = lock->storage->path,
                            .remote = lock->storage->remote,
                            .retry_for_us = 1,
                            .has_listed = true};
}

/* A lease that cannot be deleted expires. */
static void delete_lease(const struct storage_lock *lock, struct storage_file lease)
{
    struct storage s = without_retries(lock);

    storage_delete(&(struct storage_folder){&s, STORAGE_LOCK_FOLDER, &lease, .count = 1});
}

static bool put_lease(struct storage_lock *lock, struct storage *s, uint64_t now_ms,
                      struct storage_file *lease)
{
    char host[256] = "";

    gethostname(host, sizeof host - 1);
    snprintf(lease->name, sizeof lease->name, "%" PRIu64 "-%" PRIu64 "-%" PRIu64 "-%.32s", now_ms,
             lock->machine, lock->owner, host);
    lease->obsolete = storage_put_unique(s, STORAGE_LOCK_FOLDER, lease->name, slice_str(""));
    return lease->obsolete;
}

static bool is_trusted(struct storage_lock *lock)
{
    return clock_wall_ms() < lock->renewed_ms + TRUSTED_MS;
}

/* With a new lease stored. Another writer deletes the old lease before it changes anything, or else leaves its own behind. */
static bool was_undisturbed(struct storage_lock *lock, struct storage *s)
{
    struct storage_folder leases;
    char own[32];
    bool listed = storage_list(s, STORAGE_LOCK_FOLDER, &leases);
    bool disturbed = listed && storage_find(&leases, lock->lease.name) == NULL;

    snprintf(own, sizeof own, "-%" PRIu64 "-", lock->owner);
    for (size_t i = 0; listed && i < leases.count; i++)
        disturbed |= strstr(leases.files[i].name, own) == NULL;
    storage_folder_free(&leases);
    lock->is_lost = disturbed;
    return listed && !disturbed;
}

static void *renew(void *arg)
{
    struct storage_lock *lock = arg;
    struct storage s = without_retries(lock);
    struct pollfd stop = {.fd = lock->stop_fd, .events = POLLIN};

    for (bool renewed = is_trusted(lock);
         !lock->is_lost && poll(&stop, 1, renewed ? RENEW_MS : RETRY_MS) <= 0;) {
        struct storage_file fresh = {0}, old = lock->lease;
        uint64_t now_ms = clock_wall_ms();

        renewed = now_ms != lock->renewed_ms && put_lease(lock, &s, now_ms, &fresh) &&
                  (is_trusted(lock) || was_undisturbed(lock, &s));
        if (renewed) {
            lock->lease = fresh;
            lock->renewed_ms = now_ms;
        }
        delete_lease(lock, renewed ? old : fresh);
    }
    return NULL;
}

/* After an outage of the store, wait for the thread to renew the lease. */
static bool await_lease(struct storage_lock *lock, struct storage *s)
{
    struct storage_retry retry = storage_retry_begin(s);

    retry.result = RCLONE_FAILED;
    snprintf(retry.why, sizeof retry.why, "cannot renew the lock");
    while (!lock->is_lost && !is_trusted(lock) && storage_retry_pause(&retry))
        continue;
    return (!lock->is_lost && is_trusted(lock)) || storage_fail(s, "", "", LOST);
}

/* Fails if this is the live lease of another writer, and marks a dead one as obsolete. */
static bool check_lease(struct storage_lock *lock, struct storage_file *file)
{
    struct slice rest = slice_str(file->name);
    uint64_t time_ms, machine, owner, now_ms = clock_wall_ms();

    if (!text_parse_u64(text_take_until(&rest, '-'), &time_ms) ||
        !text_parse_u64(text_take_until(&rest, '-'), &machine) ||
        !text_parse_u64(text_take_until(&rest, '-'), &owner) || owner == lock->owner)
        return true;
    file->obsolete =
        now_ms >= time_ms + EXPIRY_MS || (machine == lock->machine && has_exited(owner));
    return file->obsolete ||
           storage_fail(lock->storage, "", "",
                        "another backup is writing to this archive, on host %.*s. If it has "
                        "stopped, its lock expires in %" PRIu64 " s",
                        (int)rest.len, (const char *)rest.data,
                        (time_ms + EXPIRY_MS - now_ms) / 1000 + 1);
}

static bool lock_remote(struct storage_lock *lock)
{
    struct storage *s = lock->storage;
    struct storage_folder leases = {0};

    lock->machine = identify_machine();
    lock->owner = rand_id();
    lock->renewed_ms = clock_wall_ms();
    if ((lock->fd = bind_socket(lock->owner)) < 0 || (lock->stop_fd = eventfd(0, EFD_CLOEXEC)) < 0)
        return storage_fail(s, "", "", "cannot lock it: %s", strerror(errno));
    bool ok = put_lease(lock, s, lock->renewed_ms, &lock->lease) &&
              storage_list(s, STORAGE_LOCK_FOLDER, &leases);

    for (size_t i = 0; ok && i < leases.count; i++)
        ok = check_lease(lock, &leases.files[i]);
    /* A store that forbids deletes still takes new points. */
    lock->leaves_lease = ok && !storage_delete(&leases);
    storage_folder_free(&leases);
    if (!ok)
        return false;
    int error = pthread_create(&lock->thread, NULL, renew, lock);

    lock->has_thread = error == 0;
    s->lock = lock;
    s->may_change = await_lease;
    return error == 0 || storage_fail(s, "", "", "cannot lock it: %s", strerror(error));
}

static bool lock_local(struct storage_lock *lock)
{
    struct storage *s = lock->storage;

    int dir = open(s->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    /* NFS locks only a file that is open for writing. */
    lock->fd =
        dir >= 0 ? openat(dir, LOCK_FILE, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600) : -1;
    const int error = lock->fd >= 0 && flock(lock->fd, LOCK_EX | LOCK_NB) == 0 ? 0 : errno;

    if (dir >= 0)
        close(dir);
    if (error == 0)
        return true;
    if (error == EWOULDBLOCK)
        return storage_fail(s, "", "", "another backup is writing to this archive");
    return storage_fail(s, "", "", "cannot lock it: %s", strerror(error));
}

struct storage_lock *storage_lock_acquire(struct storage *s)
{
    struct storage_lock *lock = calloc(1, sizeof *lock);

    if (lock == NULL) {
        storage_fail(s, "", "", "out of memory");
        return NULL;
    }
    lock->storage = s;
    lock->fd = lock->stop_fd = -1;
    if (s->remote != NULL ? lock_remote(lock) : lock_local(lock))
        return lock;
    storage_lock_release(lock);
    return NULL;
}

/* Somebody may have deleted, moved or unmounted the directory. */
static bool is_in_place(const struct storage_lock *lock)
{
    int dir = open(lock->storage->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct stat held, found;

    if (dir < 0)
        return false;
    bool same = fstat(lock->fd, &held) == 0 && fstatat(dir, LOCK_FILE, &found, 0) == 0 &&
                held.st_dev == found.st_dev && held.st_ino == found.st_ino;

    close(dir);
    return same;
}

bool storage_lock_check(struct storage_lock *lock)
{
    if (lock->storage->remote != NULL)
        return await_lease(lock, lock->storage);
    return is_in_place(lock) || storage_fail(lock->storage, "", "", LOST);
}

void storage_lock_release(struct storage_lock *lock)
{
    if (lock == NULL)
        return;
    if (lock->has_thread) {
        eventfd_write(lock->stop_fd, 1);
        pthread_join(lock->thread, NULL);
    }
    if (lock->storage->lock == lock)
        lock->storage->lock = NULL;
    if (!lock->leaves_lease)
        delete_lease(lock, lock->lease);
    if (lock->stop_fd >= 0)
        close(lock->stop_fd);
    if (lock->fd >= 0)
        close(lock->fd);
    free(lock);
}
