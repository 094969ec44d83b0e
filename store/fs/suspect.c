/* Vnodes of which a process has died. Runs in a worker, in its last moments also in a signal handler. */
#include "store/fs/suspect.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "store/fs/file.h"
#include "store/fs/outage.h"
#include "store/vnode/vnode.h"

/* In a note: the process may have died of something else. The file tells. */
#define UNSURE (1u << 31)
/* Instead of a partition: the address lies in a lock file. */
#define LOCK_FILE (SUSPECT_NONE - 1)

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

static int notes_fd = -1; /* of the process: it has one store */
static thread_local volatile uint32_t working = SUSPECT_NONE, read_last = SUSPECT_NONE;

uint32_t suspect_working(uint32_t partition)
{
    uint32_t before = working;

    working = partition;
    return before;
}

/* The folder of an environment is named by its partition, with ".new" behind it while it is made. The rows of
 * a group are in <group>/rows-<id>. */
uint32_t suspect_of_folder(const char *path)
{
    const char *name = strrchr(path, '/');

    if (name != NULL && strcmp(name + 1, FILE_COPY_FOLDER) == 0)
        name = memrchr(path, '/', (size_t)(name - path));
    if (name != NULL && strncmp(name, "/rows-", 6) == 0) {
        const char *group = memrchr(path, '/', (size_t)(name - path));

        return SUSPECT_GROUP + (uint32_t)strtoul(group == NULL ? path : group + 1, NULL, 10);
    }
    return name == NULL ? SUSPECT_NONE : (uint32_t)strtoul(name + 1, NULL, 10);
}

void suspect_reading(uint32_t partition)
{
    read_last = partition;
}

void suspect_note(uint32_t partition)
{
    if (partition == SUSPECT_NONE || notes_fd < 0)
        return;
    const uint32_t note[] = {partition, ~partition};
    ssize_t ignored = write(notes_fd, note, sizeof note);
    (void)ignored;
}

/* One line of /proc/self/maps: FROM-TO ... /PATH/vnodes/PARTITION/data.mdb */
struct line {
    uintptr_t number[2];
    int numbers; /* how many are complete */
    uint32_t partition;
    size_t matched; /* characters of "/vnodes/" */
    bool digits;    /* of the partition are being read */
    uint64_t tail;  /* the last eight characters, the last one in the highest byte */
};

/* The partition of the line that ends here, if the address lies in it. */
static uint32_t partition_at(const struct line *l, uintptr_t address)
{
    if (l->numbers != 2 || address < l->number[0] || address >= l->number[1])
        return SUSPECT_NONE;
    return memcmp(&l->tail, "lock.mdb", sizeof l->tail) == 0 ? LOCK_FILE : l->partition;
}

static void take_number(struct line *l, char c)
{
    if (c == '-' || c == ' ')
        l->numbers++;
    else
        l->number[l->numbers] =
            l->number[l->numbers] << 4 | (uintptr_t)(c <= '9' ? c - '0' : c - 'a' + 10);
}

static void take_character(struct line *l, char c)
{
    static const char folder[] = "/vnodes/";

    l->tail = l->tail >> 8 | (uint64_t)(uint8_t)c << 56;
    if (l->numbers < 2) {
        take_number(l, c);
    } else if (l->digits && c >= '0' && c <= '9') {
        l->partition = (l->partition == SUSPECT_NONE ? 0 : l->partition * 10) + (uint32_t)(c - '0');
    } else {
        l->digits = false;
        l->matched = c == folder[l->matched] ? l->matched + 1 : c == folder[0];
        if (folder[l->matched] == 0) {
            l->digits = true;
            l->partition = SUSPECT_NONE;
            l->matched = 0;
        }
    }
}

/* Whose map is it that the address lies in? Async-signal-safe. */
static uint32_t find_partition(uintptr_t address)
{
    static const struct line fresh = {.partition = SUSPECT_NONE};
    struct line l = fresh;
    uint32_t found = SUSPECT_NONE;
    char some[512];
    ssize_t n;
    int fd = open("/proc/self/maps", O_RDONLY | O_CLOEXEC);

    if (fd < 0)
        return SUSPECT_NONE;
    while (found == SUSPECT_NONE && (n = read(fd, some, sizeof some)) > 0)
        for (ssize_t i = 0; i < n && found == SUSPECT_NONE; i++) {
            if (some[i] != '\n') {
                take_character(&l, some[i]);
                continue;
            }
            found = partition_at(&l, address);
            l = fresh;
        }
    close(fd);
    return found;
}

static void on_crash(const void *address)
{
    uint32_t found = address == NULL ? SUSPECT_NONE : find_partition((uintptr_t)address);

    /* A full copy-on-write file system answers a store to the lock file with SIGBUS. No data is damaged. */
    if (found == LOCK_FILE || outage_is_in_progress())
        return;
    if (working != SUSPECT_NONE) {
        suspect_note(working);
        return;
    }
    if (found != SUSPECT_NONE)
        suspect_note(read_last != SUSPECT_NONE ? read_last : found);
    else if (read_last != SUSPECT_NONE)
        suspect_note(read_last | UNSURE);
}

/* A damaged note would blame a sound vnode. Without it, the process only crashes once more. */
static size_t keep_sound_notes(uint32_t notes[SUSPECTS], size_t words)
{
    size_t count = 0;

    for (size_t i = 0; i < words; i++) {
        int wrong_bits = i + 1 < words ? __builtin_popcount(notes[i] ^ ~notes[i + 1]) : 32;
        bool has_check = wrong_bits < 8; /* two notes agree in bits 21 to 30 */

        if (!has_check || wrong_bits == 0)
            notes[count++] = notes[i];
        i += has_check;
    }
    return count;
}

/* Read the notes in a folder, and take notes there from now on. */
static int open_notes(const char *dir, uint32_t notes[SUSPECTS], size_t *count)
{
    char path[FILE_PATH];
    size_t got = 0;
    int err;

    file_path(path, "%s/suspects", dir);
    if (notes_fd >= 0)
        close(notes_fd);
    notes_fd = open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (notes_fd < 0) {
        err = err_from_errno(errno);
        log_error("cannot open %s: %s", path, err_text(err));
        return err == -ERR_DISKFULL ? 0 : err; /* it did not exist, so there are no notes */
    }
    err = file_read_at(notes_fd, notes, SUSPECTS * sizeof notes[0], 0, &got);
    *count = keep_sound_notes(notes, got / sizeof notes[0]);
    check_on_crash(on_crash);
    return err;
}

static int forget_notes(void)
{
    return ftruncate(notes_fd, 0) != 0 || file_sync(notes_fd) != 0 ? err_from_errno(errno) : 0;
}

static int take_note(const struct vnode_conf *conf, uint32_t note, uint64_t *count)
{
    const char *data_dir = conf->data_dir;
    char path[FILE_PATH];
    uint32_t partition = note & ~UNSURE;

    if (partition >= SUSPECT_GROUP) {
        file_path(path, "%s/groups/%" PRIu32 "/suspect", data_dir, partition - SUSPECT_GROUP);
        int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

        if (fd >= 0)
            close(fd);
    }
    if (partition >> conf->q_bits != 0)
        return 0;
    file_path(path, "%s/vnodes/%" PRIu32, data_dir, partition);
    if (note & UNSURE && lmdb_env_inspect(path) != -ERR_CORRUPT)
        return 0;
    (*count)++;
    return vnode_set_aside(data_dir, partition, &conf->ruins[partition]);
}

int suspect_take(const char *journal_dir, const struct vnode_conf *conf, uint64_t *count)
{
    uint32_t notes[SUSPECTS];
    size_t noted = 0;
    int err = open_notes(journal_dir, notes, &noted);

    for (size_t i = 0; err == 0 && i < noted; i++)
        err = take_note(conf, notes[i], count);
    return err == 0 && noted > 0 ? forget_notes() : err;
}

size_t suspect_hear(const char *data_dir, uint32_t partitions[SUSPECTS])
{
    size_t count = 0;

    if (open_notes(data_dir, partitions, &count) != 0)
        return 0;
    for (size_t i = 0; i < count; i++)
        partitions[i] &= ~UNSURE;
    if (count > 0 && forget_notes() != 0)
        log_warn("%s/suspects cannot be written", data_dir);
    return count;
}
