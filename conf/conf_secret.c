/* requirepass_file and secret_file. Runs in the supervisor only: children find the secrets in the
 * effective file, so a restarted worker never sees a newer secret than the others. */
#include "conf/text.h"

#include "conf/value.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define FILE_BYTES 4096

/* The name of a systemd credential, also where it is written as in a unit file. */
static const char *credential_name(const char *value)
{
    static const char *const forms[] = {"%d/", "$CREDENTIALS_DIRECTORY/",
                                        "${CREDENTIALS_DIRECTORY}/"};

    for (size_t i = 0; i < sizeof forms / sizeof *forms; i++)
        if (strncmp(value, forms[i], strlen(forms[i])) == 0)
            return value + strlen(forms[i]);
    return value;
}

/* Returns NULL, or why the value names no file. */
static const char *find_path(const char *value, char path[PATH_MAX])
{
    const char *dir = getenv("CREDENTIALS_DIRECTORY"), *name = credential_name(value);

    if (value[0] == '/') {
        snprintf(path, PATH_MAX, "%s", value);
        return NULL;
    }
    if (strchr(name, '/') != NULL)
        return "not an absolute path or the name of a systemd credential";
    if (dir == NULL || dir[0] == 0)
        return "not an absolute path, and there are no systemd credentials: CREDENTIALS_DIRECTORY "
               "is not set";
    return snprintf(path, PATH_MAX, "%s/%s", dir, name) < PATH_MAX ? NULL : strerror(ENAMETOOLONG);
}

static const char *read_file(const char *path, struct buf *text, const char **warning)
{
    /* O_NONBLOCK: a named pipe without a writer must not hang the supervisor. */
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    struct stat st;

    if (fd < 0)
        return strerror(errno);
    if (fstat(fd, &st) == 0 && (st.st_mode & S_IROTH) != 0)
        *warning = "every user may read the file; restrict its permissions";
    const char *fault = conf_text_read(fd, FILE_BYTES, text);
    close(fd);
    if (fault == NULL && strlen((char *)buf_head(text)) + 1 != buf_len(text))
        return "the file is not text";
    return fault;
}

/* The secret must be one that could also be written in the configuration file. */
static const char *secret_fault(const char *secret)
{
    if (secret[0] == 0)
        return "the file is empty";
    if (strpbrk(secret, "\r\n") != NULL)
        return "the file has more than one line";
    for (const char *at = secret; *at != 0; at++)
        if ((unsigned char)*at < ' ' && *at != '\t')
            return "the file is not text";
    static_assert(CONF_SECRET == 128, "the message names the limit");
    return strlen(secret) < CONF_SECRET ? NULL : "the secret is longer than 127 bytes";
}

int conf_secret_load(struct conf *c, unsigned key, unsigned file_key, const char **warning,
                     char reason[CONF_ERROR])
{
    const char *value = conf_field(c, file_key, NULL), *secret = NULL, *fault;
    struct buf text = {0};
    char path[PATH_MAX];
    int rc;

    *warning = NULL;
    if (value[0] == 0)
        return 0;
    if (*(const char *)conf_field(c, key, NULL) != 0)
        return conf_refuse(reason, "%s is set too, in line %u; keep only one of them",
                           conf_key_at(key)->key, c->line[key]);
    if ((fault = find_path(value, path)) != NULL)
        return conf_refuse(reason, "%s", fault);
    if ((fault = read_file(path, &text, warning)) == NULL)
        fault = secret_fault(secret = conf_text_trim((char *)buf_head(&text)));
    if (fault == NULL) {
        const char *suspicion =
            conf_text_is_hash(secret) ? NULL : conf_text_suspicion(secret, CONF_TEXT_SECRET);

        *warning = suspicion != NULL ? suspicion : *warning;
        rc = conf_value_set(c, key, secret, reason);
    } else {
        /* A value that is no path may be the secret itself, written under the wrong key. */
        rc = conf_refuse(reason, "cannot use %.255s: %s",
                         value[0] == '/' ? value : "the systemd credential", fault);
    }
    buf_free(&text);
    return rc;
}
