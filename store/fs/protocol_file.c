/* Stores the protocol version of a data directory. See protocol_file.h. */
#include "store/fs/protocol_file.h"

#include "base/err.h"
#include "core/protocol.h"
#include "store/fs/state_file.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { FIELDS = 5, GUARD_PAGE = 512, GUARD_SIGNATURE_AT = 16, GUARD_TEXT_AT = 64 };

int protocol_file_load(const char *data_dir, struct protocol_record *out)
{
    char path[FILE_PATH], text[STATE_FILE_TEXT], *at = text;
    uint64_t field[FIELDS];

    *out = (struct protocol_record){0};
    file_path(path, "%s/" PROTOCOL_FILE, data_dir);
    int err = state_file_load_text(path, text);

    if (err != 0)
        return err;
    for (int i = 0; i < FIELDS; i++)
        field[i] = strtoull(at, &at, 10);
    if (field[0] == 0 || (field[0] | field[2]) > UINT8_MAX || field[1] > field[0])
        return -ERR_CORRUPT;
    out->state = (struct upgrade_state){.reached = (uint8_t)field[0],
                                        .in_force = (uint8_t)field[1],
                                        .hold = (uint8_t)field[2],
                                        .hold_version = field[3]};
    out->began_ms = field[4];
    return 0;
}

int protocol_file_save(const char *data_dir, const struct protocol_record *record)
{
    const struct upgrade_state *s = &record->state;
    char text[STATE_FILE_TEXT];

    snprintf(text, sizeof text, "%u %u %u %" PRIu64 " %" PRIu64 "\n", s->reached, s->in_force,
             s->hold, s->hold_version, record->began_ms);
    return file_replace(data_dir, PROTOCOL_FILE, state_file_seal_text(text));
}

static int guard_vnodes(const char *data_dir)
{
    static const char note[] =
        "\nThis file keeps Clockwise 0.4.0 and earlier from changing data that is too new for "
        "them. Do not remove it: install the newer release again.\n";
    const uint32_t signature[2] = {0xBEEFC0DE, UINT16_MAX}; /* LMDB's magic, and no known version */
    uint8_t pages[2][GUARD_PAGE] = {{0}}, found[sizeof pages];
    char vnodes[FILE_PATH], folder[FILE_PATH], path[FILE_PATH];
    size_t len = 0;

    memcpy(pages[0] + GUARD_SIGNATURE_AT, signature, sizeof signature);
    memcpy(pages[1] + GUARD_SIGNATURE_AT, signature, sizeof signature);
    memcpy(pages[0] + GUARD_TEXT_AT, note, sizeof note);
    file_path(vnodes, "%s/vnodes", data_dir);
    file_path(folder, "%s/" PROTOCOL_FILE_GUARD, vnodes);
    file_path(path, "%s/data.mdb", folder);
    if (file_load(path, found, sizeof found, &len) == 0 &&
        slice_equal(slice_of(found, len), slice_of(pages, sizeof pages)))
        return file_sync_dir(folder); /* the last run may have crashed before that */
    int err = file_make_dir(vnodes);

    err = err != 0 ? err : file_make_dir(folder);
    return err != 0 ? err : file_replace(folder, "data.mdb", slice_of(pages, sizeof pages));
}

static bool has_workers_folder(const char *data_dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/workers/.", data_dir);
    return file_exists(path);
}

const char *protocol_file_workers_name(const char *data_dir)
{
    return has_workers_folder(data_dir) ? "workers/workers" : "workers";
}

/* A crash may lose the number of workers. The next start then replays all journals. */
static int guard_workers(const char *data_dir)
{
    char name[FILE_PATH], staged[FILE_PATH], inside[FILE_PATH];

    if (has_workers_folder(data_dir))
        return 0;
    file_path(name, "%s/workers", data_dir);
    file_path(staged, "%s.new", name);
    file_path(inside, "%s/workers", staged);
    int err = file_make_dir(staged);

    if (err == 0 && ((rename(name, inside) != 0 && errno != ENOENT) || rename(staged, name) != 0))
        err = err_from_errno(errno);
    return err != 0 ? err : file_sync_dir(data_dir);
}

int protocol_file_guard(const char *data_dir)
{
    int err = guard_vnodes(data_dir);

    return err != 0 ? err : guard_workers(data_dir);
}

bool protocol_file_allows(const char *data_dir, uint32_t reached, uint32_t protocol_max, char *why,
                          size_t size)
{
    if (reached > PROTOCOL_NEWEST)
        snprintf(
            why, size,
            "%s has reached protocol %u, but Clockwise " CLOCKWISE_VERSION
            " speaks at most protocol %u: install the newer release again; nothing was changed",
            data_dir, reached, PROTOCOL_NEWEST);
    else if (reached > protocol_max)
        snprintf(why, size,
                 "%s has reached protocol %u, which cannot be lowered, but the configuration says "
                 "protocol_max = %u: raise or remove it",
                 data_dir, reached, protocol_max);
    return reached <= protocol_max;
}
