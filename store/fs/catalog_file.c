/* Reads and writes the catalog's file. See catalog_file.h. */
#include "store/fs/catalog_file.h"

#include "base/bitflip.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/catalog/catalog_order.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#define SUCCESSOR    CATALOG_FILE ".new"
#define BLOCK_HEAD   12
#define SECTOR_BYTES 512
#define BATCH_MAX    (2 * CATALOG_FILE_BATCH + CATALOG_TEXT_MAX + CATALOG_CHANGE_MAX)

/* The clients that are to drain a full disk may have to load their scripts first. */
#define RESERVE_BYTES (1 << 20)

static const uint8_t magic[8] = {'C', 'W', 'C', 'A', 'T', 'L', 'G', '1'};

static int read_exactly(int fd, void *data, size_t len, uint64_t *offset)
{
    size_t got = 0;
    int rc = file_read_at(fd, data, len, *offset, &got);

    *offset += len;
    return rc == 0 && got < len ? -ERR_CORRUPT : rc;
}

struct block {
    int fd, status;
    uint64_t offset; /* of the batch */
    uint8_t head[BLOCK_HEAD], *batch;
};

/* True if the batch matches the head. */
static bool read_batch(void *arg)
{
    struct block *b = arg;
    size_t len = load_le32(b->head);

    b->status = len == 0 || len > BATCH_MAX
                    ? -ERR_CORRUPT
                    : read_exactly(b->fd, b->batch, len, &(uint64_t){b->offset});
    return b->status == 0 && hash64(b->batch, len) == load_le64(b->head + 4);
}

/* A power cut leaves zeros in the sectors that it has kept from the disk. */
static bool has_unwritten_sector(const struct block *b)
{
    uint64_t start = b->offset - BLOCK_HEAD, bytes = BLOCK_HEAD + load_le32(b->head);
    uint8_t bits = 0;

    for (uint64_t i = 0; i < bytes; i++) {
        bits |= i < BLOCK_HEAD ? b->head[i] : b->batch[i - BLOCK_HEAD];
        if (i + 1 == bytes || (start + i + 1) % SECTOR_BYTES == 0) {
            if (bits == 0)
                return true;
            bits = 0;
        }
    }
    return false;
}

enum damage { DAMAGE_NONE, DAMAGE_CORRECTED, DAMAGE_TORN, DAMAGE_LOST };

/* Batches do not depend on each other, so a wrong checksum only raises *damage. */
static int load_block(int fd, struct catalog *catalog, uint64_t *offset, enum damage *damage)
{
    struct block b = {.fd = fd};
    int rc = read_exactly(fd, b.head, sizeof b.head, offset);

    if (rc != 0 || (b.batch = malloc(BATCH_MAX)) == NULL)
        return rc != 0 ? rc : -ERR_NOMEM;
    b.offset = *offset;
    bool sound = read_batch(&b);

    rc = b.status;
    /* The first block was synced before the file got its name, and every other one before the next. */
    bool may_be_torn =
        !sound && b.offset > sizeof magic + BLOCK_HEAD && (rc != 0 || has_unwritten_sector(&b));
    enum damage found = may_be_torn ? DAMAGE_TORN : DAMAGE_LOST;

    if (sound ||
        (rc == 0 && state_file_verify(CATALOG_FILE, b.batch, load_le32(b.head), b.head + 4)) ||
        bitflip_correct(b.head, 4, read_batch, &b)) {
        found = *damage == DAMAGE_TORN ? DAMAGE_LOST : sound ? DAMAGE_NONE : DAMAGE_CORRECTED;
        rc = catalog != NULL
                 ? catalog_merge(catalog, slice_of(b.batch, load_le32(b.head)), CATALOG_FROM_DISK)
                 : 0;
    }
    *damage = found > *damage ? found : *damage;
    *offset += load_le32(b.head);
    free(b.batch);
    /* The checksum holds, so a writer has meant these bytes. */
    return rc == -ERR_FORMAT || rc == -ERR_NOTFOUND ? -ERR_VERSION : rc;
}

/* One flipped bit is damage, so a later format must not take the digits 3, 5 or 9. */
static bool is_later_format(const uint8_t start[sizeof magic])
{
    const size_t last = sizeof magic - 1;

    return memcmp(start, magic, last) == 0 && start[last] > magic[last] && start[last] <= '9' &&
           __builtin_popcount(start[last] ^ magic[last]) > 1;
}

static int load(const char *dir, struct catalog *catalog, uint64_t *bytes, bool *corrected)
{
    char path[FILE_PATH];
    uint8_t start[sizeof magic];
    uint64_t offset = 0;

    file_path(path, "%s/" CATALOG_FILE, dir);
    int fd = file_open_to_read(path);

    if (fd < 0)
        return errno == ENOENT ? -ERR_NOTFOUND : err_from_errno(errno);
    int rc = read_exactly(fd, start, sizeof start, &offset);
    enum damage damage =
        rc == 0 && memcmp(start, magic, sizeof magic) != 0 ? DAMAGE_CORRECTED : DAMAGE_NONE;

    if (rc == 0 && is_later_format(start))
        rc = -ERR_VERSION;
    *bytes = file_size(path);
    while (rc == 0 && offset < *bytes)
        rc = load_block(fd, catalog, &offset, &damage);
    /* The last writer may have crashed before its syncs. */
    rc = rc != 0 ? rc : file_sync(fd);
    rc = rc != 0 ? rc : file_sync_dir(dir);
    close(fd);
    *corrected = damage == DAMAGE_CORRECTED;
    if (rc != 0 && rc != -ERR_CORRUPT)
        return rc;
    if (damage != DAMAGE_LOST && *bytes > sizeof magic + BLOCK_HEAD)
        return damage != DAMAGE_NONE ? -ERR_CORRUPT : rc;
    if (catalog != NULL)
        catalog_order_note_loss(catalog);
    return -ERR_NOTWHOLE;
}

int catalog_file_load(const char *dir, struct catalog *catalog, uint64_t *bytes)
{
    return load(dir, catalog, bytes, &(bool){false});
}

int catalog_file_verify(const char *dir, struct catalog *catalog)
{
    bool corrected = false;
    int rc = load(dir, catalog, &(uint64_t){0}, &corrected);

    return rc == -ERR_CORRUPT && !corrected ? 0 : rc;
}

static int write_block(int fd, struct slice batch, uint64_t *offset)
{
    uint8_t head[sizeof magic + BLOCK_HEAD];
    size_t skip = *offset == 0 ? 0 : sizeof magic, len = sizeof head - skip;

    memcpy(head, magic, sizeof magic);
    store_le64(store_le32(head + sizeof magic, (uint32_t)batch.len), hash64(batch.data, batch.len));
    int rc = file_write_at(fd, head + skip, len, *offset);

    rc = rc != 0 ? rc : file_write_at(fd, batch.data, batch.len, *offset + len);
    *offset += len + batch.len;
    if (rc == 0)
        (void)!fallocate(fd, FALLOC_FL_KEEP_SIZE, (off_t)*offset, RESERVE_BYTES);
    return rc != 0 ? rc : file_sync(fd);
}

int catalog_file_write(const char *dir, enum catalog_file_step step, struct slice batch,
                       uint64_t *offset)
{
    char current[FILE_PATH], successor[FILE_PATH];
    bool appends = step == CATALOG_FILE_APPEND;

    ASSERT(batch.len > 0 && batch.len <= BATCH_MAX && (*offset > 0 || !appends));
    file_path(current, "%s/" CATALOG_FILE, dir);
    file_path(successor, "%s/" SUCCESSOR, dir);
    int fd = open(appends ? current : successor,
                  O_WRONLY | O_CLOEXEC | (*offset == 0 ? O_CREAT | O_TRUNC : 0), 0600);

    if (fd < 0)
        return err_from_errno(errno);
    int rc = write_block(fd, batch, offset);

    close(fd);
    if (rc == 0 && step == CATALOG_FILE_REPLACE)
        rc = rename(successor, current) == 0 ? file_sync_dir(dir) : err_from_errno(errno);
    if (rc != 0)
        unlink(successor);
    return rc;
}

int catalog_file_rebuild(const char *dir, const struct catalog *catalog, char original[FILE_PATH])
{
    char current[FILE_PATH], quarantine[FILE_PATH];
    uint64_t position = 0, offset = 0, head = catalog_head(catalog);

    file_path(current, "%s/" CATALOG_FILE, dir);
    file_path(quarantine, "%s/quarantine", dir);
    file_path(original, "%s/" CATALOG_FILE "-%" PRIu64, quarantine, clock_wall_ms());
    int rc = file_make_dir(quarantine);

    if (rc == 0)
        rc = link(current, original) == 0 ? file_sync_dir(quarantine) : err_from_errno(errno);
    if (rc == 0 && head == 0)
        return unlink(current) == 0 ? file_sync_dir(dir) : err_from_errno(errno);
    while (rc == 0 && position != head) {
        struct buf batch = {0};

        rc = catalog_encode(catalog, &position, (struct catalog_texts){.all = true},
                            CATALOG_FILE_BATCH, &batch);
        if (rc == 0)
            rc = catalog_file_write(dir,
                                    position == head ? CATALOG_FILE_REPLACE : CATALOG_FILE_STAGE,
                                    buf_slice(&batch), &offset);
        buf_free(&batch);
    }
    return rc;
}
