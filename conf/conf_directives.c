/* Reads a redis.conf and the files that it includes. Each line is a flag without its dashes. See conf_flags.h. */
#include "conf/conf_flags.h"

#include "base/err.h"
#include "base/log.h"
#include "base/words.h"
#include "conf/text.h"
#include "conf/value.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define FILES      64 /* that are open or wait for their turn */
#define FILE_BYTES (1 << 20)
#define NOTE_BYTES 400

struct file {
    char path[CONF_PATH - 16];
    struct buf text;
    char *rest; /* NULL at its end */
    char line_end[2];
    unsigned line;
    bool is_main;
};

/* The last file is read first. */
struct reading {
    struct file files[FILES];
    unsigned count;
    struct conf_source source;
    struct buf ignored; /* names, in lines that fit the log */
    char *error;
};

/* It takes over the text. */
static int push(struct reading *r, const char *path, struct buf text, bool is_main)
{
    struct file *file = &r->files[r->count++];

    *file = (struct file){.text = text, .rest = (char *)buf_head(&text), .is_main = is_main};
    snprintf(file->path, sizeof file->path, "%s", path);
    file->line_end[0] = conf_text_line_end(file->rest);
    if (strlen(file->rest) + 1 < buf_len(&text))
        return conf_refuse(r->error, "%s: the file is not text", file->path);
    return r->count < FILES
               ? 0
               : conf_refuse(r->error, "%stoo many includes; a file may include itself",
                             r->source.place);
}

/* A folder that the node may not read could hold the password. */
static int stops_search(const char *, int error)
{
    return error != ENOENT && error != ENOTDIR;
}

/* Add the files that match. A relative pattern starts at `dir`, unless that is nullptr. Returns like glob(). */
static int search(const char *dir, const char *pattern, glob_t *found)
{
    struct buf full = {};
    int rc = 0;

    for (const char *at = dir != nullptr && pattern[0] != '/' ? dir : ""; rc == 0 && *at != 0; at++)
        rc = buf_printf(&full, "%s%c%s", strchr("*?[\\", *at) ? "\\" : "", *at, at[1] ? "" : "/");
    rc = rc != 0 || buf_append(&full, pattern, strlen(pattern) + 1) != 0
             ? GLOB_NOSPACE
             : glob((const char *)buf_head(&full), 0, stops_search, found);
    buf_free(&full);
    return rc;
}

static bool has_match(const char *dir, const char *pattern)
{
    glob_t found = {};
    int rc = search(dir, pattern, &found);

    globfree(&found);
    return rc == 0;
}

/* As in Redis, a pattern may match no file. But the node does not start without files that were probably meant. */
static int check_no_match(struct reading *r, const struct conf_flags *f, const char *dir,
                          const char *pattern)
{
    const char *place = r->source.place, *data_dir = f->value[CONF_node_data_dir];

    if (pattern[0] == '/')
        return 0;
    if (dir != nullptr && access(dir, X_OK) != 0)
        return conf_refuse(r->error, "%scannot include %s from %s: %s", place, pattern, dir,
                           strerror(errno));
    if (!has_match(nullptr, pattern) && !has_match(data_dir, pattern))
        return 0;
    return conf_refuse(r->error,
                       "%sinclude %s matches no file in %s, but some in %s: give an absolute path",
                       place, pattern, dir ?: "the working directory",
                       has_match(nullptr, pattern) ? "the working directory" : data_dir);
}

static int include_file(struct reading *r, const char *path)
{
    struct buf text = {0};
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    const char *fault = fd < 0 ? strerror(errno) : conf_text_read(fd, FILE_BYTES, &text);

    if (fd >= 0)
        close(fd);
    if (fault == NULL)
        return push(r, path, text, false);
    buf_free(&text);
    return conf_refuse(r->error, "%scannot include %s: %s", r->source.place, path, fault);
}

/* A relative pattern starts at `dir`, or at the working directory if that is nullptr. */
static int include(struct reading *r, const struct conf_flags *f, const char *dir,
                   const char *pattern)
{
    char path[PATH_MAX + 1];
    glob_t found = {};

    if (strpbrk(pattern, "*?[") == nullptr) {
        snprintf(path, sizeof path, "%s/%s", dir ?: "", pattern);
        return include_file(r, dir != nullptr && pattern[0] != '/' ? path : pattern);
    }
    int rc = search(dir, pattern, &found);

    if (rc == GLOB_NOMATCH)
        rc = check_no_match(r, f, dir, pattern);
    else if (rc != 0)
        rc = conf_refuse(r->error, "%scannot include %s: %s", r->source.place, pattern,
                         rc == GLOB_NOSPACE ? "out of memory" : "a folder cannot be read");
    for (size_t i = found.gl_pathc; rc == 0 && i-- > 0;)
        rc = include_file(r, found.gl_pathv[i]);
    globfree(&found);
    return rc;
}

static int take_line(struct reading *r, struct conf_flags *f, char *line)
{
    size_t len = strlen(line), name_len = strcspn(line, "= \t");
    size_t at = name_len + strspn(line + name_len, " \t"), noted = buf_len(&r->ignored);
    char *word = line + at;

    if (len == 0 || line[0] == '#')
        return 0;
    if (conf_key_is("include", line, name_len)) {
        ssize_t word_len = words_take((uint8_t *)line, len, &at);

        if (word_len <= 0 || at < len || *word == '=')
            return conf_refuse(r->error, "%sinclude takes one path", r->source.place);
        word[word_len] = 0;
        return include(r, f, f->file_dir, word);
    }
    int rc = conf_flags_take_line(f, line, &r->source, r->error);

    if (rc != -ERR_NOTFOUND)
        return rc;
    (void)buf_printf(&r->ignored, " %.*s%s", (int)name_len, line,
                     (noted + name_len + 2) / NOTE_BYTES > noted / NOTE_BYTES ? "\n" : "");
    return 0;
}

/* Read the files that are open, and those that they include. After an error in `rc`, it only frees them. */
static int read_files(struct reading *r, struct conf_flags *f, int rc)
{
    while (r->count > 0) {
        struct file *file = &r->files[r->count - 1];
        char *line = rc == 0 ? strsep(&file->rest, file->line_end) : NULL;

        if (line == NULL) {
            buf_free(&r->files[--r->count].text);
            continue;
        }
        snprintf(r->source.place, sizeof r->source.place, "%s:%u: ", file->path, ++file->line);
        if (file->is_main)
            r->source.line = (uint16_t)min_u64(file->line, CONF_LINE_FLAG - 1);
        rc = take_line(r, f, conf_text_trim(conf_text_skip_blanks(line)));
    }
    r->source = (struct conf_source){.line = CONF_LINE_FLAG};
    return rc;
}

int conf_flags_read(struct conf_flags *f, const char *path, struct buf *text,
                    char error[CONF_ERROR])
{
    struct reading r = {.source.line = CONF_LINE_FLAG, .error = error};
    int rc = 0;

    for (unsigned i = 0; i < CONF_FLAGS_SLOTS; i++) {
        if (f->source[i].line != 0) {
            free(f->value[i]);
            f->value[i] = NULL;
        }
    }
    free(f->file_dir);
    f->file_dir = nullptr;
    /* A redis.conf has Redis's defaults. */
    if (buf_len(text) > 0)
        rc = push(&r, path, *text, true) ?: take_line(&r, f, (char[]){"profile redis"})
                 ?: take_line(&r, f, (char[]){"port 6379"});
    else
        buf_free(text);
    rc = read_files(&r, f, rc);
    if (rc == 0 && f->value[CONF_FLAGS_INCLUDE] != NULL)
        rc = read_files(&r, f, include(&r, f, nullptr, f->value[CONF_FLAGS_INCLUDE]));
    rc = rc != 0 ? rc : conf_flags_resolve_paths(f, error);
    char *notes =
        rc == 0 && buf_append(&r.ignored, "", 1) == 0 ? (char *)buf_head(&r.ignored) : NULL;

    for (const char *names; (names = strsep(&notes, "\n")) != NULL && *names != 0;)
        log_notice("these settings of Redis have no effect:%s", names);
    buf_free(&r.ignored);
    return rc;
}
