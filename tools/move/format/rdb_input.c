/* Reads an RDB file through a window, and finds where its numbers, strings and values end. */
#include "tools/move/format/rdb_file.h"

#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "core/linearizable/data/rdb_string.h"

#include <errno.h>
#include <inttypes.h>
#include <unistd.h>

#define WINDOW_BYTES   ((size_t)256 << 10)
#define NUMBER_BYTES   9
#define LZF_MOST_RATIO 88 /* three bytes repeat at most 264 */

enum { STRING_INT8 = 0xc0, STRING_INT32 = 0xc2, STRING_LZF = 0xc3, SCORE_NAN = 253 };

bool rdb_input_fail(struct rdb_file *f, const char *format, ...)
{
    if (!f->failed)
        FORMAT_ARGUMENTS(f->why, sizeof f->why, format);
    f->failed = true;
    return false;
}

bool rdb_input_damaged(struct rdb_file *f, uint64_t at, const char *what)
{
    return rdb_input_fail(f, "damaged at offset %" PRIu64 ": %s", at, what);
}

static bool has_bytes(struct rdb_file *f, uint64_t at, uint64_t len)
{
    if (at > f->size || len > f->size - at)
        rdb_input_fail(f,
                       "truncated or damaged at offset %" PRIu64
                       ": the data goes beyond the end, at offset %" PRIu64,
                       at, f->size);
    return !f->failed;
}

static void move_window(struct rdb_file *f, uint64_t start, size_t len)
{
    buf_clear(&f->window);
    buf_shrink(&f->window, 4 * WINDOW_BYTES);
    f->window_at = start;
    if (f->proceed != NULL && !f->proceed(f->proceed_arg))
        rdb_input_fail(f, "interrupted");
    else if (buf_reserve(&f->window, len) == NULL)
        rdb_input_fail(f, "%s", err_text(-ERR_NOMEM));
    for (size_t done; !f->failed && (done = buf_len(&f->window)) < len;) {
        ssize_t n = pread(f->fd, buf_head(&f->window) + done, len - done, (off_t)(start + done));

        if (n > 0)
            buf_filled(&f->window, (size_t)n);
        else if (n == 0 || errno != EINTR)
            rdb_input_fail(f, "unreadable at offset %" PRIu64 ": %s", start + done,
                           n == 0 ? "the file has shrunk" : strerror(errno));
    }
}

struct slice rdb_input_range(struct rdb_file *f, uint64_t start, uint64_t end)
{
    if (!has_bytes(f, start, end - start) || start == end)
        return slice_str("");
    if (start < f->window_at || end > f->window_at + buf_len(&f->window))
        move_window(f, start, clamp_u64(end - start, WINDOW_BYTES, f->size - start));
    return f->failed ? slice_str("")
                     : slice_of(buf_head(&f->window) + (start - f->window_at), end - start);
}

static void skip_bytes(struct rdb_file *f, uint64_t len)
{
    if (has_bytes(f, f->at, len))
        f->at += len;
}

uint64_t rdb_input_little_endian(struct rdb_file *f, size_t bytes)
{
    struct slice raw = rdb_input_range(f, f->at, f->at + bytes);

    f->at += raw.len;
    return load_le(raw.data, raw.len);
}

uint64_t rdb_input_number(struct rdb_file *f)
{
    struct slice rest = rdb_input_range(f, f->at, min_u64(f->at + NUMBER_BYTES, f->size));
    size_t before = rest.len;
    uint64_t number = 0;

    if (rdb_read_length(&rest, &number) != 0 && has_bytes(f, f->at, NUMBER_BYTES))
        rdb_input_damaged(f, f->at, "a length is malformed");
    f->at += before - rest.len;
    return f->failed ? 0 : number;
}

static void skip_string(struct rdb_file *f)
{
    uint64_t start = f->at, first = rdb_input_little_endian(f, 1);

    if (first >= STRING_INT8 && first <= STRING_INT32) {
        skip_bytes(f, 1u << (first - STRING_INT8));
    } else if (first == STRING_LZF) {
        uint64_t packed = rdb_input_number(f), unpacked = rdb_input_number(f);

        skip_bytes(f, packed);
        if (unpacked / LZF_MOST_RATIO > packed)
            rdb_input_damaged(f, start, "a compressed string is malformed");
        f->unpacked += unpacked;
    } else {
        f->at = start;
        skip_bytes(f, rdb_input_number(f));
    }
}

struct slice rdb_input_string(struct rdb_file *f, struct buf *out)
{
    uint64_t start = f->at;

    skip_string(f);
    buf_clear(out);
    buf_shrink(out, 4 * WINDOW_BYTES);
    if (f->at - start > LIMIT_STRING + NUMBER_BYTES)
        rdb_input_damaged(f, start, "a string has over 512 MiB");
    struct slice raw = rdb_input_range(f, start, f->at);
    int rc = rdb_read_long_string(&raw, out);

    if (rc == -ERR_NOMEM)
        rdb_input_fail(f, "%s", err_text(rc));
    else if (rc != 0)
        rdb_input_damaged(f, start, "a string is malformed");
    return buf_len(out) > 0 ? buf_slice(out) : slice_str("");
}

/* Reads a tag, skips what it announces, and returns it. `shapes` has a letter for each tag, or a space for no data. */
static uint64_t skip_tagged(struct rdb_file *f, const char *shapes)
{
    uint64_t start = f->at, tag = rdb_input_number(f);

    if (tag >= strlen(shapes))
        rdb_input_damaged(f, start, "a tag is unknown");
    else if (shapes[tag] != ' ')
        rdb_input_skip(f, (const char[]){shapes[tag], 0});
    return tag;
}

static void skip_array(struct rdb_file *f)
{
    uint64_t count = rdb_input_number(f);

    rdb_input_skip(f, "(n)"); /* the index of the next insertion, if there is one */
    for (; count > 0 && !f->failed; count--) {
        rdb_input_number(f);
        skip_tagged(f, "s88s");
    }
}

static const char *closing_bracket(const char *at)
{
    for (int depth = 1; depth > 0; depth += (*at == '(') - (*at == ')')) {
        ASSERT(*at != 0);
        at++;
    }
    return at;
}

void rdb_input_skip(struct rdb_file *f, const char *shape)
{
    for (uint64_t n; *shape != 0 && *shape != ')' && !f->failed; shape++) {
        switch (*shape) {
        case 'n':
            rdb_input_number(f);
            break;
        case 's':
            skip_string(f);
            break;
        case 't':
            n = rdb_input_little_endian(f, 1);
            skip_bytes(f, n < SCORE_NAN ? n : 0);
            break;
        case 'm':
            while (skip_tagged(f, " nn48s") != 0)
                continue;
            break;
        case 'a':
            skip_array(f);
            break;
        case '(':
            for (n = rdb_input_number(f); n > 0 && !f->failed; n--)
                rdb_input_skip(f, shape + 1);
            shape = closing_bracket(shape);
            break;
        default:
            ASSERT(*shape >= '1' && *shape <= '8');
            skip_bytes(f, (uint64_t)(*shape - '0'));
        }
    }
}
