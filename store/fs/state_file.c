/* Verifies small state files. See state_file.h. */
#include "store/fs/state_file.h"

#include "base/bitflip.h"
#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/varint.h"
#include "store/fs/file.h"

#include <inttypes.h>
#include <stdio.h>

#define LABEL      "checksum "
#define LINE_BYTES (sizeof LABEL + 16)

static bool log_if_corrected(const char *path, bool corrected)
{
    if (corrected)
        log_warn("%s has a flipped bit, which its checksum corrects: check the disk", path);
    return corrected;
}

bool state_file_verify(const char *path, uint8_t *body, size_t len, uint8_t checksum[8])
{
    return hash64(body, len) == load_le64(checksum) ||
           log_if_corrected(path, bitflip_correct_hashed(body, len, 0, checksum));
}

bool state_file_verify_framed(const char *path, uint8_t *bytes, size_t len, const void *magic)
{
    /* The magic of a later format must therefore differ in more than one bit, as '2' does from '1'. */
    return len >= 16 &&
           (memcmp(bytes, magic, 8) == 0 ||
            log_if_corrected(path, bitflip_is_near(slice_of(bytes, 8), slice_of(magic, 8)))) &&
           state_file_verify(path, bytes + 16, len - 16, bytes + 8);
}

static void format_checksum(const void *text, size_t len, char *line)
{
    snprintf(line, LINE_BYTES + 1, LABEL "%016" PRIx64 "\n", hash64(text, len));
}

struct slice state_file_seal_text(char text[STATE_FILE_TEXT])
{
    size_t len = strlen(text);

    ASSERT(len > 0 && text[len - 1] == '\n' && len + LINE_BYTES < STATE_FILE_TEXT);
    format_checksum(text, len, text + len);
    return slice_str(text);
}

static bool is_sealed(void *arg)
{
    const struct slice *file = arg;
    char line[LINE_BYTES + 1];

    format_checksum(file->data, file->len - LINE_BYTES, line);
    return memcmp(file->data + file->len - LINE_BYTES, line, LINE_BYTES) == 0;
}

static bool has_checksum(struct slice file)
{
    const struct slice label = slice_str(LABEL);

    return file.len >= LINE_BYTES &&
           bitflip_is_near(slice_of(file.data + file.len - LINE_BYTES, label.len), label);
}

bool state_file_correct_text(uint8_t *bytes, size_t len)
{
    struct slice file = slice_of(bytes, len);

    if (len >= STATE_FILE_TEXT)
        return false;
    if (!has_checksum(file))
        return len == 0 || bytes[len - 1] == '\n';
    return is_sealed(&file) || bitflip_correct(bytes, len, is_sealed, &file);
}

int state_file_load_text(const char *path, char text[STATE_FILE_TEXT])
{
    struct slice file = slice_of(text, 0);
    int err = file_load(path, text, STATE_FILE_TEXT - 1, &file.len);

    if (err != 0)
        return err == -ERR_LIMIT ? -ERR_CORRUPT : err;
    text[file.len] = 0;
    if (!has_checksum(file))
        return 0;
    if (!is_sealed(&file) &&
        !log_if_corrected(path, state_file_correct_text((uint8_t *)text, file.len)))
        return -ERR_CORRUPT;
    text[file.len - LINE_BYTES] = 0;
    return 0;
}

bool state_file_is_damaged_id(struct slice file, const char *copy)
{
    size_t same = 0;

    for (size_t i = 0; i < file.len && copy[i] != 0; i++)
        same += file.data[i] == (uint8_t)copy[i];
    return file.len == strlen(copy) && same < file.len && same > file.len * 3 / 4;
}
