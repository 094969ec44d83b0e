/* The verified copies of the node's TLS files. See certificates.h. */
#include "supervisor/certificates.h"

#include "base/err.h"
#include "base/log.h"
#include "store/fs/file.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { CERT, KEY, CA, FILES };

static const char *const copy_names[FILES] = {TLS_COPY_CERT, TLS_COPY_KEY, TLS_COPY_CA};

static_assert((int)NODE_CERTIFICATES == (int)TLS_CERTIFICATES, "the kinds are the same");

static bool uses_tls(const struct conf *c)
{
    return c->security.tls || c->security.tls_cluster;
}

static struct tls_conf originals(const struct conf *c)
{
    bool verifies = c->security.tls_cluster || c->security.tls_auth_clients != CONF_AUTH_NO;

    return (struct tls_conf){.cert = c->security.tls_cert,
                             .key = c->security.tls_key,
                             .ca = c->security.tls_ca,
                             .role = c->security.tls_cluster ? TLS_ROLE_NODE : TLS_ROLE_SERVER,
                             .verify = verifies ? TLS_VERIFY_REQUIRED : TLS_VERIFY_NONE};
}

int certificates_check(const struct conf *c, char why[TLS_WHY])
{
    struct tls_validity validity[TLS_CERTIFICATES];
    const struct tls_conf files = originals(c);

    return uses_tls(c) ? tls_verify_files(&files, validity, why) : 0;
}

static int stage_copy(const char *from, const char *dir, const char *name)
{
    size_t len = file_size(from), size = len + 1;
    uint8_t *bytes = malloc(size);

    if (bytes == NULL)
        return -ERR_NOMEM;
    int rc = file_load(from, bytes, size, &len);

    if (rc == 0)
        rc = file_stage(dir, name, slice_of(bytes, len));
    explicit_bzero(bytes, size);
    free(bytes);
    return rc;
}

static int explain_copy(int rc, const char *dir, char why[TLS_WHY])
{
    if (rc != 0)
        snprintf(why, TLS_WHY, "cannot copy the TLS files to %.160s: %s", dir, err_text(rc));
    return rc;
}

static bool accepts(const char *ca, struct tls_conf files)
{
    struct tls_validity validity[TLS_CERTIFICATES];
    char why[TLS_WHY];

    files.ca = ca;
    return tls_verify_files(&files, validity, why) == 0;
}

/* Open links keep their certificates, so a node that changes its CA alone fails only much later. All nodes may be changing it. */
static void warn_of_new_authority(const struct conf *c, struct tls_conf files)
{
    struct tls_conf previous = files;
    char in_use[FILES][FILE_PATH];

    for (size_t i = 0; i < FILES; i++)
        file_path(in_use[i], "%s/%s", c->node.runtime_dir, copy_names[i]);
    if (!c->security.tls_cluster || !file_exists(in_use[CA]))
        return;
    previous.cert = in_use[CERT];
    previous.key = in_use[KEY];
    if (!accepts(in_use[CA], files))
        log_warn("nodes with the previous tls_ca will reject new connections with %s: give all "
                 "nodes the new CA, and reload them",
                 c->security.tls_cert);
    if (accepts(in_use[CA], previous) && !accepts(files.ca, previous))
        log_warn("this node will reject new connections with nodes whose certificates are from "
                 "the previous CA: keep that CA in %s until all nodes have new certificates",
                 c->security.tls_ca);
}

int certificates_install(const struct conf *c, struct node_view *view, char why[TLS_WHY])
{
    struct tls_validity validity[TLS_CERTIFICATES];
    struct tls_conf files = originals(c);
    const char **paths[FILES] = {&files.cert, &files.key, &files.ca}, *dir = c->node.runtime_dir;
    size_t count = files.verify == TLS_VERIFY_NONE ? CA : FILES;
    char staged[FILES][FILE_PATH];
    int rc = certificates_check(c, why);

    if (rc != 0 || !uses_tls(c))
        return rc;
    for (size_t i = 0; i < count; i++) {
        if (rc == 0)
            rc = explain_copy(stage_copy(*paths[i], dir, copy_names[i]), dir, why);
        file_path(staged[i], "%s/%s" FILE_STAGED, dir, copy_names[i]);
        *paths[i] = staged[i];
    }
    /* A renewal may have replaced one of the originals since their check. */
    if (rc == 0)
        rc = tls_verify_files(&files, validity, why);
    if (rc == 0)
        warn_of_new_authority(c, files);
    for (size_t i = 0; i < count; i++) {
        if (rc == 0)
            rc = explain_copy(file_take(dir, copy_names[i]), dir, why);
        unlink(staged[i]);
    }
    for (size_t i = 0; rc == 0 && i < NODE_CERTIFICATES; i++)
        view->certificates[i] =
            (struct node_certificate){validity[i].starts_s, validity[i].expires_s};
    if (rc == 0 && c->security.tls)
        view->clients_tls_ends_s = validity[TLS_LEAF].expires_s;
    return rc;
}

void certificates_remove(const struct conf *c)
{
    char path[FILE_PATH];

    for (size_t i = 0; uses_tls(c) && i < FILES; i++) {
        file_path(path, "%s/%s", c->node.runtime_dir, copy_names[i]);
        unlink(path);
    }
}
