/* The effective configuration file, reloading, and look-ups in a loaded configuration. */
#include "conf/value.h"

#include "base/buf.h"
#include "base/err.h"
#include "base/log.h"
#include "base/paths.h"
#include "core/ring/ring_change.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* Children get the addresses that the supervisor listens on, so they never resolve bind. */
static int print_all(const struct conf *loaded, bool masked, struct buf *out)
{
    struct conf resolved = *loaded;
    const struct conf *c = &resolved;
    const char *section = "";
    char value[CONF_VALUE];
    int rc = 0;

    resolved.node.bind = loaded->listen;
    memcpy(resolved.node.announce, conf_announced(loaded), CONF_HOST);
    for (unsigned i = 0; i < CONF_KEYS && rc == 0; i++) {
        const struct conf_key *k = conf_key_at(i);

        if (strcmp(section, k->section) != 0)
            rc = buf_printf(out, "%s[%s]\n", i > 0 ? "\n" : "", section = k->section);
        conf_format(c, i, value);
        if (masked && conf_key_is_secret(i) && value[0] != 0)
            snprintf(value, sizeof value, CONF_MASK);
        if (rc == 0)
            rc = buf_printf(out, "%s =%s%s\n", k->key, value[0] != 0 ? " " : "", value);
    }
    for (uint32_t i = 0; i < c->prefix_count && rc == 0; i++) {
        const struct conf_prefix *p = &c->prefix[i];

        rc = buf_printf(out,
                        "\n[prefix \"%s\"]\nn = %u\nr = %u\nw = %u\npr = %u\npw = %u\ndw = %u\n",
                        p->prefix, p->n, p->r, p->w, p->pr, p->pw, p->dw);
        if (rc == 0 && p->mergeable_types != c->cluster.mergeable_types)
            rc = buf_printf(out, "mergeable_types = %s\n", p->mergeable_types ? "yes" : "no");
        if (rc == 0 && p->relaxed != c->cluster.relaxed)
            rc = buf_printf(out, "relaxed = %s\n", p->relaxed ? "yes" : "no");
    }
    for (uint32_t i = 0; i < LIMIT_DATABASES && rc == 0; i++) {
        const struct conf_database *d = &c->database[i];

        if (d->keys != 0)
            rc = buf_printf(out, "\n[database %u]\n", i);
        for (enum data_config_key key = 0; key < DATA_CONFIG_KEYS && rc == 0; key++)
            if (d->keys >> key & 1)
                rc = buf_printf(out, "%s = %s\n", data_config_name(key),
                                data_config_format(&d->config, key, value));
    }
    return rc;
}

int conf_print(const struct conf *c, struct buf *out)
{
    return print_all(c, false, out);
}

int conf_print_masked(const struct conf *c, struct buf *out)
{
    return print_all(c, true, out);
}

int conf_write_effective(const struct conf *c, const char *path)
{
    char temporary[CONF_PATH + 64];
    struct buf text = {0};
    int rc = buf_printf(&text, "# Written by clockwised; read by its processes. Do not edit.\n\n");
    int fd = -1;

    if (rc == 0)
        rc = conf_print(c, &text);
    if (rc != 0)
        goto out;
    if ((size_t)snprintf(temporary, sizeof temporary, "%s.%d.tmp", path, (int)getpid()) >=
        sizeof temporary) {
        rc = -ERR_IO;
        goto out;
    }
    fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (fd < 0) {
        rc = err_from_errno(errno);
        goto out;
    }
    rc = paths_write_all(fd, buf_slice(&text)) == 0 ? 0 : err_from_errno(errno);
    if (close(fd) != 0 && rc == 0)
        rc = err_from_errno(errno);
    if (rc == 0 && rename(temporary, path) != 0)
        rc = err_from_errno(errno);
    if (rc != 0)
        unlink(temporary);
out:
    buf_free(&text);
    return rc;
}

int conf_take_reloadable(struct conf *current, const struct conf *fresh,
                         void (*ignored)(void *arg, const struct conf_key *key), void *arg,
                         char error[CONF_ERROR])
{
    struct conf merged = *current, source = *fresh;
    char reason[CONF_ERROR];
    unsigned blame = 0;
    int taken = 0;

    for (unsigned i = 0; i < CONF_KEYS; i++) {
        size_t size;
        void *to = conf_field(&merged, i, &size);
        const void *from = conf_field(&source, i, NULL);

        if (memcmp(to, from, size) == 0)
            continue;
        if (conf_key_at(i)->reloadable) {
            memcpy(to, from, size);
            taken++;
        } else if (ignored != NULL) {
            ignored(arg, conf_key_at(i));
        }
    }
    if (merged.prefix_count != fresh->prefix_count ||
        memcmp(merged.prefix, fresh->prefix, sizeof merged.prefix) != 0) {
        merged.prefix_count = fresh->prefix_count;
        memcpy(merged.prefix, fresh->prefix, sizeof merged.prefix);
        taken++;
    }
    for (uint32_t i = 0; i < LIMIT_DATABASES; i++) {
        if (fresh->database[i].keys != 0 && conf_database_fault(&merged, i) != NULL)
            return conf_refuse(error, "[database %u]: %s", i, conf_database_fault(&merged, i));
        taken += memcmp(&merged.database[i], &fresh->database[i], sizeof *merged.database) != 0;
    }
    memcpy(merged.database, fresh->database, sizeof merged.database);
    /* Both were sound; a mixture of them need not be (r of one, n of the other). */
    if (conf_check(&merged, &blame, reason) != 0) {
        snprintf(error, CONF_ERROR,
                 "%s: %.300s; the keys that need a restart still have their old values",
                 conf_key_at(blame)->key, reason);
        return -ERR_INVAL;
    }
    *current = merged;
    return taken;
}

int conf_change(struct conf *c, const char *name, const char *text, char reason[CONF_ERROR])
{
    const char *dot = strchr(name, '.');
    int rc = -ERR_NOTFOUND;

    reason[0] = '\0';
    for (unsigned i = 0; i < CONF_KEYS; i++) {
        const struct conf_key *k = conf_key_at(i);
        bool same = dot == NULL ? strcmp(k->key, name) == 0
                                : strlen(k->section) == (size_t)(dot - name) &&
                                      strncmp(k->section, name, (size_t)(dot - name)) == 0 &&
                                      strcmp(k->key, dot + 1) == 0;

        if (same && k->reloadable)
            return conf_value_set(c, i, text, reason);
        if (same)
            rc = -ERR_DENIED;
    }
    return rc;
}

int conf_log_level(const struct conf *c)
{
    return LOG_ERROR + c->node.log_level;
}

uint32_t conf_replicas(const struct conf *c)
{
    uint32_t n = c->cluster.n;

    for (uint32_t i = 0; i < c->prefix_count; i++)
        if (c->prefix[i].n > n)
            n = c->prefix[i].n;
    return n;
}

static void add_quorum(uint32_t n, uint32_t r, uint32_t w, struct ring_quorum *out)
{
    struct ring_quorum_of *of = &out->of[n];
    uint8_t least = (uint8_t)(r < w ? r : w);

    if (r + w <= n)
        return;
    of->r = of->r == 0 || least < of->r ? least : of->r;
    of->w = w > of->w ? (uint8_t)w : of->w;
}

void conf_ring_quorum(const struct conf *c, struct ring_quorum *out)
{
    *out = (struct ring_quorum){.r = (uint8_t)c->cluster.r, .w = (uint8_t)c->cluster.w};
    if (c->cluster.sloppy || c->prefix_count == 0)
        return;
    add_quorum(c->cluster.n, c->cluster.r, c->cluster.w, out);
    for (uint32_t i = 0; i < c->prefix_count; i++)
        add_quorum(c->prefix[i].n, c->prefix[i].r, c->prefix[i].w, out);
}
