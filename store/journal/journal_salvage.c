/* Corrects a damaged record, or else passes on what is left of it. See journal_salvage.h. */
#include "store/journal/journal_salvage.h"

#include "base/bitflip.h"
#include "base/err.h"
#include "base/number.h"
#include "store/fs/file.h"
#include "store/journal/journal_file.h"
#include "store/journal/journal_walk.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

/* A worker's start waits for the search. */
#define RECORD_MOST (256u << 10)

struct damaged {
    struct journal_header header;
    size_t len; /* that could be read */
    union {
        struct journal_record record;
        uint8_t bytes[RECORD_MOST];
    };
};

static bool is_complete(const struct damaged *d)
{
    return d->record.len >= JOURNAL_RECORD && d->record.len <= d->len;
}

static bool is_sound(void *arg)
{
    const struct damaged *d = arg;

    return is_complete(d) &&
           d->record.checksum == journal_record_checksum(d->bytes, d->record.len, d->header.nonce);
}

static int pass_record(struct damaged *d, struct journal_replay *r)
{
    const size_t checksum_at = offsetof(struct journal_record, checksum);
    bool sound = bitflip_correct(d->bytes, JOURNAL_RECORD, is_sound, d);

    if (d->record.lsn != r->next_lsn || d->record.len < JOURNAL_RECORD)
        return 0;
    struct slice payload =
        slice_of(d->bytes + JOURNAL_RECORD, min_u64(d->record.len, d->len) - JOURNAL_RECORD);

    if (sound || (is_complete(d) &&
                  bitflip_correct_hashed(d->bytes + JOURNAL_RECORD, payload.len,
                                         hash64_seed(d->bytes, checksum_at, d->header.nonce),
                                         d->bytes + checksum_at))) {
        r->corrected++;
        return journal_knows_record(&d->record) ? r->each(r->arg, &d->record, payload)
                                                : -ERR_VERSION;
    }
    return r->lost != NULL && d->record.type == JOURNAL_PUT ? r->lost(r->arg, &d->record, payload)
                                                            : 0;
}

int journal_salvage_record(const char *dir, const struct journal_segment *segment,
                           struct journal_replay *r)
{
    uint64_t offset = max_u64(segment->end, JOURNAL_HEADER);
    struct damaged *d = calloc(1, sizeof *d);
    char path[FILE_PATH];

    if (d == NULL)
        return -ERR_NOMEM;
    journal_file_path(path, dir, segment->sequence);
    int fd = file_open_to_read(path);

    if (fd >= 0) {
        file_read_at(fd, &d->header, sizeof d->header, 0, &d->len);
        file_read_at(fd, d->bytes, sizeof d->bytes, offset, &d->len);
        close(fd);
    }
    r->payload_segment = segment->sequence;
    r->payload_offset = offset + JOURNAL_RECORD;
    int err = d->len >= JOURNAL_RECORD ? pass_record(d, r) : 0;

    free(d);
    return err;
}
