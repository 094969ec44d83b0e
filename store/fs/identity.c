/* The file DATA_DIR/identity. The supervisor writes it, and workers read it. See identity.h. */
#include "store/fs/identity.h"

#include "base/buf.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "store/fs/file.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { HEADER = 40, ENTRY = 16, CHECK = 8, MAX_BYTES = 1 << 20 };

static const uint8_t magic[8] = {'C', 'W', 'I', 'D', 'N', 'T', '0', '1'};

/* The files that record their identity: DATA_DIR/FOLDER/<number>/NAME. */
static const struct {
    const char *folder, *name;
} recorders[] = {
    {"journal", "."}, {"journal", "commits"}, {"vnodes", "data.mdb"}, {"groups", "control"}};

static int stat_node_id(const char *data_dir, struct identity *out, uint64_t *change_ns)
{
    char path[FILE_PATH];
    struct stat st;

    file_path(path, "%s/node-id", data_dir);
    if (stat(path, &st) != 0)
        return -ERR_IO;
    *change_ns = (uint64_t)st.st_ctim.tv_sec * 1000000000u + (uint64_t)st.st_ctim.tv_nsec;
    return file_identity(AT_FDCWD, path, &out->inode, &out->birth_ns);
}

/* The caller frees *bytes. They are valid unless the result is IDENTITY_UNKNOWN. */
static enum identity_state load(const char *data_dir, uint8_t **bytes, size_t *len)
{
    char path[FILE_PATH];
    struct identity now;
    uint64_t change_ns;

    file_path(path, "%s/identity", data_dir);
    uint64_t size = file_size(path);
    uint8_t *p = *bytes = size >= HEADER + CHECK && size <= MAX_BYTES ? malloc(size) : NULL;

    if (p == NULL || file_load(path, p, size, len) != 0 || *len != size ||
        memcmp(p, magic, sizeof magic) != 0 ||
        load_le64(p + size - CHECK) != hash64(p, size - CHECK))
        return IDENTITY_UNKNOWN;
    if (stat_node_id(data_dir, &now, &change_ns) != 0 || load_le64(p + 8) != now.inode ||
        load_le64(p + 24) != change_ns)
        return IDENTITY_OTHER_FILE;
    return load_le64(p + 16) == now.birth_ns ? IDENTITY_SAME : IDENTITY_OTHER_BIRTH;
}

enum identity_state identity_check(const char *data_dir, enum identity_adoption *adoption)
{
    uint8_t *bytes;
    size_t len;
    enum identity_state state = load(data_dir, &bytes, &len);

    *adoption =
        state == IDENTITY_SAME ? (enum identity_adoption)load_le64(bytes + 32) : IDENTITY_NONE;
    free(bytes);
    return state;
}

enum identity_adoption identity_adoption_of(const char *data_dir, struct identity file)
{
    enum identity_adoption adoption = IDENTITY_NONE;
    uint8_t *bytes;
    size_t len;

    if (load(data_dir, &bytes, &len) == IDENTITY_SAME)
        for (size_t at = HEADER; at + ENTRY + CHECK <= len; at += ENTRY)
            if (load_le64(bytes + at) == file.inode && load_le64(bytes + at + 8) == file.birth_ns)
                adoption = (enum identity_adoption)load_le64(bytes + 32);
    free(bytes);
    return adoption;
}

bool identity_is_copy(const char *data_dir, struct identity recorded, struct identity found)
{
    if (recorded.inode == found.inode && recorded.birth_ns == found.birth_ns)
        return false;
    if (recorded.inode == 0)
        return true;
    enum identity_adoption adoption = identity_adoption_of(data_dir, found);

    if (adoption == IDENTITY_BIRTH_TIMES)
        return recorded.inode != found.inode;
    return adoption != IDENTITY_MOVED && adoption != IDENTITY_MOVED_LATE &&
           adoption != IDENTITY_NEW_NODE;
}

/* A missing file is not an error here: its owner detects the loss. */
static int append_file(struct buf *out, const char *path)
{
    uint8_t entry[ENTRY];
    struct identity file;
    int err = file_find(path), fd = open(path, O_RDWR | O_CLOEXEC);

    if (fd >= 0) /* overlayfs gives a file another birth time when it is first opened for writing */
        close(fd);
    if (err == 0)
        err = file_identity(AT_FDCWD, path, &file.inode, &file.birth_ns);
    if (err != 0)
        return err == -ERR_NOTFOUND ? 0 : err;
    store_le64(store_le64(entry, file.inode), file.birth_ns);
    return buf_append(out, entry, sizeof entry);
}

static int append_folder(struct buf *out, const char *data_dir, const char *folder,
                         const char *name)
{
    struct file_list list = {.numbered = true};
    char path[FILE_PATH];

    file_path(list.folder, "%s/%s", data_dir, folder);
    while (file_list_next(&list)) {
        file_path(path, "%s/%s", list.path, name);
        list.err = append_file(out, path);
    }
    return list.err;
}

int identity_save(const char *data_dir, enum identity_adoption adoption)
{
    size_t kinds = adoption == IDENTITY_NONE ? 0 : sizeof recorders / sizeof recorders[0];
    uint8_t header[HEADER], check[CHECK], *p = header + sizeof magic;
    struct identity node_id;
    struct buf out = {0};
    uint64_t change_ns;
    int err = stat_node_id(data_dir, &node_id, &change_ns);

    if (err != 0)
        return err;
    memcpy(header, magic, sizeof magic);
    p = store_le64(store_le64(p, node_id.inode), node_id.birth_ns);
    store_le64(store_le64(p, change_ns), adoption);
    err = buf_append(&out, header, sizeof header);
    for (size_t i = 0; err == 0 && i < kinds; i++)
        if (adoption != IDENTITY_NEW_NODE || strcmp(recorders[i].folder, "groups") == 0)
            err = append_folder(&out, data_dir, recorders[i].folder, recorders[i].name);
    if (err == 0) {
        store_le64(check, hash64(buf_head(&out), buf_len(&out)));
        err = buf_append(&out, check, sizeof check);
    }
    if (err == 0)
        err = file_replace(data_dir, "identity", buf_slice(&out));
    buf_free(&out);
    return err;
}
