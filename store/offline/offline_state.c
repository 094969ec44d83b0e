/* The small state files, and where each has its checksum. See offline_state.h. */
#include "store/offline/offline_state.h"

#include "base/bitflip.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "core/ring/ring.h"
#include "store/fs/founding_file.h"
#include "store/fs/protocol_file.h"
#include "store/fs/ring_file.h"
#include "store/fs/starts_file.h"
#include "store/fs/state_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

#define MAX_BYTES ((size_t)1 << 20)

enum form { FORM_NODE_ID, FORM_TEXT, FORM_FRAMED, FORM_CHECKSUM_FIRST, FORM_CHECKSUM_LAST };

/* The file is DATA_DIR/NAME, or DATA_DIR/FOLDER/<number>NAME. */
static const struct kind {
    const char *folder, *name, *magic;
    enum form form;
} kinds[] = {{.name = STATE_FILE_NODE_ID_COPY, .form = FORM_TEXT},
             {.name = "node-id", .form = FORM_NODE_ID},
             {.name = "lock", .form = FORM_TEXT},
             {.name = "workers", .form = FORM_TEXT},
             {.name = PROTOCOL_FILE, .form = FORM_TEXT},
             {.name = "in-touch", .form = FORM_TEXT},
             {.name = RING_FILE, .form = FORM_FRAMED, .magic = STATE_FILE_RING_MAGIC},
             {.name = FOUNDING_FILE, .form = FORM_FRAMED, .magic = STATE_FILE_FOUNDING_MAGIC},
             {.name = "shards", .form = FORM_FRAMED, .magic = STATE_FILE_SHARDS_MAGIC},
             {.name = "archives", .form = FORM_FRAMED, .magic = STATE_FILE_ARCHIVES_MAGIC},
             {.name = "gates", .form = FORM_FRAMED, .magic = STATE_FILE_GATES_MAGIC},
             {.name = "declared", .form = FORM_FRAMED, .magic = STATE_FILE_DECLARED_MAGIC},
             {.name = STARTS_FILE, .form = FORM_FRAMED, .magic = STATE_FILE_STARTS_MAGIC},
             {.name = "identity", .form = FORM_CHECKSUM_LAST},
             {.name = "starts", .form = FORM_CHECKSUM_LAST},
             {.folder = "journal", .name = "/boot", .form = FORM_TEXT},
             {.folder = "journal", .name = "/commits", .form = FORM_CHECKSUM_LAST},
             {.folder = "vnodes", .name = ".id", .form = FORM_TEXT},
             {.folder = "groups", .name = "/control", .form = FORM_CHECKSUM_FIRST}};

struct scan {
    const char *data_dir;
    void (*on_damage)(const struct offline_state_file *f);
    size_t len; /* of `corrected` */
    uint8_t found[MAX_BYTES], corrected[MAX_BYTES];
};

static bool holds_node_id(struct slice file)
{
    char text[STATE_FILE_TEXT] = "";
    struct node_id id;

    memcpy(text, file.data, file.len < sizeof text ? file.len : sizeof text - 1);
    text[strcspn(text, "\n")] = 0;
    return node_id_parse(&id, text) == 0 && !node_id_is_zero(&id);
}

static bool correct_node_id(struct scan *s)
{
    const struct slice file = slice_of(s->corrected, s->len);
    char path[FILE_PATH], copy[STATE_FILE_TEXT];

    file_path(path, "%s/" STATE_FILE_NODE_ID_COPY, s->data_dir);
    if (state_file_load_text(path, copy) != 0 || !holds_node_id(slice_str(copy)))
        return holds_node_id(file);
    if (!holds_node_id(file) || state_file_is_damaged_id(file, copy)) {
        s->len = strcspn(copy, "\n") + 1;
        memcpy(s->corrected, copy, s->len);
    }
    return true;
}

/* Returns whether s->corrected is sound afterwards. */
static bool correct(struct scan *s, const struct kind *kind)
{
    uint8_t *bytes = s->corrected;
    size_t len = s->len;

    switch (kind->form) {
    case FORM_NODE_ID:
        return correct_node_id(s);
    case FORM_TEXT:
        return state_file_correct_text(bytes, len);
    case FORM_FRAMED:
        if (len < 16 || !bitflip_is_near(slice_of(bytes, 8), slice_str(kind->magic)))
            return false;
        memcpy(bytes, kind->magic, 8);
        return bitflip_correct_hashed(bytes + 16, len - 16, 0, bytes + 8);
    case FORM_CHECKSUM_FIRST:
        return len >= 8 && bitflip_correct_hashed(bytes + 8, len - 8, 0, bytes);
    case FORM_CHECKSUM_LAST:
        return len >= 8 && bitflip_correct_hashed(bytes, len - 8, 0, bytes + len - 8);
    }
    return false;
}

static void verify(struct scan *s, const struct kind *kind, const char *name)
{
    struct offline_state_file f = {.data_dir = s->data_dir,
                                   .name = name,
                                   .is_needed = kind->form == FORM_NODE_ID,
                                   .found = slice_of(s->found, 0)};
    char path[FILE_PATH];

    file_path(path, "%s/%s", s->data_dir, name);
    f.err = file_load(path, s->found, MAX_BYTES, &f.found.len);
    if (f.err == 0) {
        s->len = f.found.len;
        memcpy(s->corrected, s->found, s->len);
        f.err = correct(s, kind) ? 0 : -ERR_CORRUPT;
        f.corrected = slice_of(s->corrected, s->len);
    }
    if (f.err == 0 ? !slice_equal(f.found, f.corrected) : f.err != -ERR_NOTFOUND)
        s->on_damage(&f);
}

static int verify_folder(struct scan *s, const struct kind *kind)
{
    struct file_list list = {.numbered = true};
    char name[FILE_PATH];

    file_path(list.folder, "%s/%s", s->data_dir, kind->folder);
    while (file_list_next(&list)) {
        file_path(name, "%s/%s%s", kind->folder, list.name, kind->name);
        verify(s, kind, name);
    }
    return list.err;
}

int offline_state_scan(const char *data_dir, void (*on_damage)(const struct offline_state_file *f))
{
    struct scan *s = malloc(sizeof *s);
    int err = 0;

    if (s == NULL)
        return -ERR_NOMEM;
    s->data_dir = data_dir;
    s->on_damage = on_damage;
    for (size_t i = 0; err == 0 && i < sizeof kinds / sizeof kinds[0]; i++) {
        if (kinds[i].folder != NULL)
            err = verify_folder(s, &kinds[i]);
        else if (strcmp(kinds[i].name, "workers") == 0)
            verify(s, &kinds[i], protocol_file_workers_name(data_dir));
        else
            verify(s, &kinds[i], kinds[i].name);
    }
    free(s);
    return err;
}

static int keep_original(const struct offline_state_file *f, char original[FILE_PATH])
{
    char quarantine[FILE_PATH], name[FILE_PATH];

    file_path(quarantine, "%s/quarantine", f->data_dir);
    file_path(name, "%s-%" PRIu64, f->name, clock_wall_ms());
    for (char *slash = strchr(name, '/'); slash != NULL; slash = strchr(slash, '/'))
        *slash = '-';
    file_path(original, "%s/%s", quarantine, name);
    int err = file_make_dir(quarantine);

    return err != 0 ? err : file_replace(quarantine, name, f->found);
}

/* It writes in place, because a file with another inode counts as a copy (identity.h). A torn write changes no sound byte. */
int offline_state_repair(const struct offline_state_file *f, char original[FILE_PATH])
{
    char path[FILE_PATH];

    ASSERT(f->err == 0);
    file_path(path, "%s/%s", f->data_dir, f->name);
    int fd = open(path, O_WRONLY | O_CLOEXEC);

    if (fd < 0)
        return err_from_errno(errno);
    int err = keep_original(f, original);

    err = err != 0 ? err : file_write_at(fd, f->corrected.data, f->corrected.len, 0);
    if (err == 0)
        err = ftruncate(fd, (off_t)f->corrected.len) == 0 ? file_sync(fd) : err_from_errno(errno);
    close(fd);
    return err;
}
