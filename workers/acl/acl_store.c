/* The sources of a worker's users, and the aclfile. Runs in workers. */
#include "workers/acl/acl_store.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "store/fs/file.h"
#include "workers/acl/acl_edit.h"
#include "workers/acl/acl_user_impl.h"

#include <stdio.h>
#include <stdlib.h>

/* The users of several nodes' files can exceed LIMIT_ACL_TEXT together. */
#define COPY_BYTES ((size_t)8 * LIMIT_ACL_TEXT)

/* ---- files ---- */

static int explain(const char *file, int rc, char why[ACL_WHY])
{
    if (rc != 0)
        snprintf(why, ACL_WHY, "%.*s: %s", ACL_WHY / 2, file, err_text(rc));
    return rc;
}

static int read_file(struct acl *a, const char *file, bool is_copy, char why[ACL_WHY])
{
    size_t len = 0, most = is_copy ? COPY_BYTES : LIMIT_ACL_TEXT;
    char *text = malloc(most);
    int rc = explain(file, text != NULL ? file_load(file, text, most, &len) : -ERR_NOMEM, why);

    if (rc == 0)
        rc = acl_parse(a, slice_of(text, len), file, is_copy, why);
    free(text);
    return rc;
}

/* Open *a with the users of the files. *names_default may be NULL. */
static int read_files(struct acl *a, const char *file, const char *requirepass, bool exposed,
                      bool *names_default, char why[ACL_WHY])
{
    int rc = explain(file, acl_open(a, requirepass), why);

    if (rc != 0)
        return rc;
    struct acl_user *initial = acl_user_ref(a->standard);

    if (file[0] != 0)
        rc = read_file(a, file, false, why);
    if (rc == 0 && exposed && !acl_closed(a)) {
        snprintf(why, ACL_WHY, "%s: " ACL_NEEDS_PASSWORD, file);
        rc = -ERR_DENIED;
    }
    if (names_default != NULL)
        *names_default = a->standard != initial;
    acl_user_unref(initial);
    return rc;
}

static int encode_file(const char *file, bool exposed, struct buf *out, char why[ACL_WHY])
{
    struct buf text = {.limit = LIMIT_ACL_TEXT};
    bool names_default;
    struct acl a;
    /* An exposed node has a requirepass, and its value does not matter here. */
    int rc = read_files(&a, file, "requirepass", exposed, &names_default, why);

    /* ACL SAVE must be able to write them. */
    if (rc == 0 && ((rc = acl_print(&a, false, &text)) != 0 ||
                    (rc = acl_catalog_encode_users(&a, names_default, out)) != 0))
        snprintf(why, ACL_WHY, "%s: cannot store these users: %s", file, err_text(rc));
    buf_free(&text);
    acl_close(&a);
    return rc;
}

int acl_store_read(const struct acl_store *s, struct buf *out, char why[ACL_WHY])
{
    return encode_file(s->file, s->conf.exposed, out, why);
}

int acl_store_check(const char *file, bool exposed, char why[ACL_WHY])
{
    struct buf users = {0};
    int rc = encode_file(file, exposed, &users, why);

    buf_free(&users);
    return rc;
}

/* ---- the sources ---- */

static void replace_users(struct acl_store *s, struct acl *users)
{
    users->version = s->acl->version + 1;
    acl_close(s->acl);
    *s->acl = *users;
}

/* All workers and nodes give the users of their files one birth, so that the first change of all closes no connection. */
int acl_store_use_files(struct acl_store *s, const char *requirepass, char why[ACL_WHY])
{
    uint64_t position = 0;
    struct acl a;
    int rc = read_files(&a, s->file, requirepass, s->conf.exposed, NULL, why);

    for (uint32_t i = 0; rc == 0 && i < a.count; i++)
        if (a.users[i] != a.standard)
            a.users[i]->birth = CATALOG_FILE_BIRTH;
    if (rc == 0)
        rc = explain(s->file, acl_catalog_apply(&a, s->conf.catalog, s->conf.exposed, &position),
                     why);
    if (rc != 0) {
        acl_close(&a);
        return rc;
    }
    replace_users(s, &a);
    s->position = position;
    return 0;
}

/* Without memory, the default user of the files applies as a whole. Replacing a user allocates nothing. */
static void apply_demand(struct acl_store *s)
{
    if (s->demanded == NULL || acl_closed(s->acl))
        return;
    struct acl_user *u = acl_user_copy(s->acl->standard);

    if (u != NULL) {
        acl_user_reset_passwords(u);
        u->on = s->demanded->on;
        u->nopass = false;
    }
    for (uint32_t i = 0; u != NULL && i < s->demanded->password_count; i++) {
        if (acl_user_add_password(u, s->demanded->passwords[i]) != NULL) {
            acl_user_unref(u);
            u = NULL;
        }
    }
    int rc = acl_put(s->acl, u != NULL ? u : acl_user_ref(s->demanded));

    ASSERT(rc == 0 && acl_closed(s->acl));
}

void acl_store_end_demand(struct acl_store *s)
{
    if (s->demanded == NULL)
        return;
    acl_user_unref(s->demanded);
    s->demanded = NULL;
    s->position = 0;
}

int acl_store_demand_login(struct acl_store *s, const char *requirepass)
{
    char why[ACL_WHY];
    struct acl files = {};

    if (s->conf.exposed || s->source == ACL_FROM_COPY)
        return 0;
    /* Worker 0 reports an error in the aclfile. That leaves the user of requirepass. */
    int rc = read_files(&files, s->file, requirepass, false, NULL, why);

    if (rc != -ERR_NOMEM) {
        acl_store_end_demand(s);
        s->demanded = acl_closed(&files) ? acl_user_ref(files.standard) : NULL;
        apply_demand(s);
    }
    acl_close(&files);
    return rc == -ERR_NOMEM ? rc : 0;
}

static void use_copy(struct acl_store *s)
{
    char path[FILE_PATH], why[ACL_WHY];
    struct acl a;

    file_path(path, "%s/" RING_USERS_FILE, s->dir);
    int rc = explain(path, acl_copy(s->acl, &a), why);

    rc = rc != 0 ? rc : read_file(&a, path, true, why);
    if (rc == 0 && s->conf.exposed && !acl_closed(&a))
        rc = explain(path, acl_put(&a, acl_user_ref(s->acl->standard)), why);
    if (rc == 0) {
        replace_users(s, &a);
        return;
    }
    log_error("cannot apply the cluster's users: %s", why);
    acl_close(&a);
}

bool acl_store_refresh(struct acl_store *s, uint64_t copy, bool is_member)
{
    const struct catalog *c = s->conf.catalog;
    uint64_t era = catalog_order_era_start(catalog_order_of(c)->stamp);

    if (copy > RING_USERS_PENDING && (era == 0 || !is_member)) {
        if (s->source == ACL_FROM_COPY && s->version == copy)
            return false;
        s->source = ACL_FROM_COPY;
        s->version = copy;
        acl_store_end_demand(s);
        use_copy(s);
        return true;
    }
    uint64_t head = catalog_register_usage(c, CATALOG_USER).position;

    if (era != 0 && (s->source != ACL_FROM_CATALOG || s->version != era)) {
        s->source = ACL_FROM_CATALOG;
        s->version = era;
        s->position = 0;
        acl_catalog_prune(s->acl, c);
    } else if (s->position == head || s->source == ACL_FROM_COPY) {
        return false;
    }
    /* Without memory, the next turn continues. */
    if (acl_catalog_apply(s->acl, c, s->conf.exposed, &s->position) == 0)
        s->position = head;
    apply_demand(s);
    return true;
}

/* ---- saving ---- */

static int save(void *arg)
{
    const struct acl_store *s = arg;
    char dir[CONF_PATH];
    char *slash;

    snprintf(dir, sizeof dir, "%s", s->file);
    slash = strrchr(dir, '/'); /* the path is absolute: there is one */
    *slash = 0;
    return file_replace(dir[0] != 0 ? dir : "/", slash + 1, buf_slice(&s->text));
}

static void on_saved(void *arg, int rc)
{
    struct acl_store *s = arg;
    struct buf users = s->users;

    s->users = (struct buf){0};
    buf_free(&s->text);
    if (rc != 0)
        log_error("%s: %s", s->file, err_text(rc));
    s->conf.saved(s->conf.arg, s->token, rc, buf_slice(&users));
    buf_free(&users);
}

int acl_store_save(struct acl_store *s, uint64_t token)
{
    if (s->saver.busy)
        return -ERR_BUSY;
    /* Reloads and commands can exceed the limit together. No node would start with that file. */
    if (s->acl->count > LIMIT_ACL_USERS)
        return -ERR_LIMIT;
    buf_init(&s->text, LIMIT_ACL_TEXT);
    int rc = acl_print(s->acl, false, &s->text);
    s->token = token;
    if (rc == 0)
        rc = acl_catalog_encode_users(s->acl, true, &s->users);
    if (rc == 0)
        rc = aside_run(&s->saver, save, on_saved, s);
    if (rc != 0) {
        buf_free(&s->users);
        buf_free(&s->text);
    }
    return rc;
}

/* ---- the beginning and the end ---- */

int acl_store_open(struct acl_store *s, struct acl *a, const struct acl_store_conf *conf,
                   const char *requirepass, struct loop *loop, char why[ACL_WHY])
{
    memset(s, 0, sizeof *s);
    s->conf = *conf;
    s->acl = a;
    snprintf(s->file, sizeof s->file, "%s", conf->file);
    snprintf(s->dir, sizeof s->dir, "%s", conf->runtime_dir);
    s->conf.file = s->file;
    s->conf.runtime_dir = s->dir;
    int rc = aside_open(&s->saver, loop);

    /* It holds if the catalog has lost the default user, or if that has no password and this node needs one. */
    if (rc == 0)
        acl_require(a, requirepass, &rc);
    if (explain("users", rc, why) != 0)
        return rc;
    if (!catalog_order_has_begun(conf->catalog))
        return acl_store_use_files(s, requirepass, why);
    acl_store_refresh(s, 0, true);
    return explain("users",
                   s->position == catalog_register_usage(conf->catalog, CATALOG_USER).position
                       ? 0
                       : -ERR_NOMEM,
                   why);
}

void acl_store_close(struct acl_store *s)
{
    aside_close(&s->saver);
    acl_user_unref(s->demanded);
    buf_free(&s->users);
    buf_free(&s->text);
}
