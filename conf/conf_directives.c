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

/* As in Redis, a pattern may match no file. */
static int include(struct reading *r, const char *pattern)
{
    glob_t found = {0};
    int rc = glob(pattern, GLOB_NOMAGIC, NULL, &found) == GLOB_NOSPACE
                 ? conf_refuse(r->error, "out of memory")
                 : 0;

    for (size_t i = found.gl_pathc; rc == 0 && i-- > 0;) {
        const char *path = found.gl_pathv[i];
        struct buf text = {0};
        int fd = open(path, O_RDONLY | O_CLOEXEC);
        const char *fault = fd < 0 ? strerror(errno) : conf_text_read(fd, FILE_BYTES, &text);

        if (fd >= 0)
            close(fd);
        if (fault != NULL)
            buf_free(&text);
        rc = fault == NULL
                 ? push(r, path, text, false)
                 : conf_refuse(r->error, "%scannot include %s: %s", r->source.place, path, fault);
    }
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
        return include(r, word);
    }
    int rc = conf_flags_take_line(f, line, &r->source, r->error);

    if (rc != -ERR_NOTFOUND)
        return rc;
    (void)buf_printf(&r->ignored, " %.*s%s", (int)name_len, line,
                     (noted + name_len + 2) / NOTE_BYTES > noted / NOTE_BYTES ? "\n" : "");
    return 0;
}

int conf_flags_read(struct conf_flags *f, const char *path, struct buf *text,
                    char error[CONF_ERROR])
{
    struct reading r = {.source.line = CONF_LINE_FLAG, .error = error};
    int rc = f->value[CONF_FLAGS_INCLUDE] != NULL ? include(&r, f->value[CONF_FLAGS_INCLUDE]) : 0;

    for (unsigned i = 0; i < CONF_FLAGS_SLOTS; i++) {
        if (f->source[i].line != 0) {
            free(f->value[i]);
            f->value[i] = NULL;
        }
    }
    /* A redis.conf has Redis's defaults. */
    if (rc == 0 && buf_len(text) > 0)
        rc = push(&r, path, *text, true) ?: take_line(&r, f, (char[]){"profile redis"})
                 ?: take_line(&r, f, (char[]){"port 6379"});
    else
        buf_free(text);
    while (r.count > 0) {
        struct file *file = &r.files[r.count - 1];
        char *line = rc == 0 ? strsep(&file->rest, file->line_end) : NULL;

        if (line == NULL) {
            r.source.line = file->is_main ? CONF_LINE_FLAG : r.source.line;
            buf_free(&r.files[--r.count].text);
            continue;
        }
        snprintf(r.source.place, sizeof r.source.place, "%s:%u: ", file->path, ++file->line);
        if (file->is_main)
            r.source.line = (uint16_t)min_u64(file->line, CONF_LINE_FLAG - 1);
        rc = take_line(&r, f, conf_text_trim(conf_text_skip_blanks(line)));
    }
    char *notes =
        rc == 0 && buf_append(&r.ignored, "", 1) == 0 ? (char *)buf_head(&r.ignored) : NULL;

    for (const char *names; (names = strsep(&notes, "\n")) != NULL && *names != 0;)
        log_notice("these settings of Redis have no effect:%s", names);
    buf_free(&r.ignored);
    return rc;
}
