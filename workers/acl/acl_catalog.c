/* See acl_catalog.h. */
#include "workers/acl/acl_catalog.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"

#define NUMBER_BYTES 8

/* For a user that only other nodes have in their files. */
#define FOREIGN_BIRTH 2

static uint64_t take_number(struct slice *rest)
{
    struct slice bytes;

    return slice_take(rest, NUMBER_BYTES, &bytes) ? load_le64(bytes.data) : 0;
}

static int add_number(struct buf *out, uint64_t number)
{
    uint8_t bytes[NUMBER_BYTES];

    store_le64(bytes, number);
    return buf_append(out, bytes, sizeof bytes);
}

static void remove_unless_default(struct acl *a, struct slice name)
{
    if (acl_find(a, name) != a->standard)
        acl_remove(a, name);
}

/* From the catalog. */

static bool has_rules(const struct acl_user *u, struct slice rules)
{
    struct buf own = {0};
    bool same = acl_user_describe_rules(u, &own) == 0 && slice_equal(buf_slice(&own), rules);

    buf_free(&own);
    return same;
}

static int apply_user(struct acl *a, struct slice name, struct slice value, bool exposed)
{
    const struct acl_user *old = acl_find(a, name);
    uint64_t birth = take_number(&value);

    if (birth == 0)
        birth = old != NULL ? old->birth : FOREIGN_BIRTH;
    /* Each change on this node applies all registers again, and parsing costs far more than this. */
    if (old != NULL && old->birth == birth && has_rules(old, value))
        return 0;
    struct acl_user *u = acl_user_new(name, birth);
    const char *error = u != NULL ? acl_user_apply_text(u, value, &(struct slice){0}) : NULL;

    /* A newer build may know more rules. A part of them could allow too much, so the user gets none. */
    if (error != NULL) {
        acl_user_unref(u);
        u = strcmp(error, ACL_NO_MEMORY) != 0 ? acl_user_new(name, birth) : NULL;
    }
    if (u == NULL)
        return -ERR_NOMEM;
    if (exposed && old == a->standard && u->on && u->nopass) {
        acl_user_unref(u);
        return 0;
    }
    return acl_put_unlimited(a, u);
}

int acl_catalog_apply(struct acl *a, const struct catalog *c, bool exposed, uint64_t *position)
{
    const struct catalog_register *r;

    for (uint64_t next = *position; (r = catalog_register_next(c, CATALOG_USER, &next)) != NULL;
         *position = next) {
        if (r->value.len == 0)
            remove_unless_default(a, r->name);
        else if (acl_user_name_ok(r->name) && apply_user(a, r->name, r->value, exposed) != 0)
            return -ERR_NOMEM;
    }
    return 0;
}

/* Into the catalog. */

static int record_user(struct catalog *c, const struct acl_user *old, const struct acl_user *u,
                       uint64_t wall_ms, uint64_t age_ms)
{
    struct slice name = slice_str(u->name), stored = catalog_register_value(c, CATALOG_USER, name);
    struct buf value = {0};
    int rc =
        add_number(&value, old != NULL && old->birth == u->birth ? take_number(&stored) : u->birth);

    rc = rc != 0 ? rc : acl_user_describe_rules(u, &value);
    rc = rc != 0
             ? rc
             : catalog_register_backdate(c, CATALOG_USER, name, buf_slice(&value), wall_ms, age_ms);
    buf_free(&value);
    return rc;
}

int acl_catalog_record(struct catalog *c, const struct acl *before, const struct acl *a,
                       uint64_t wall_ms, uint64_t age_ms)
{
    int rc = 0;

    for (uint32_t i = 0; rc == 0 && i < before->count; i++) {
        struct slice name = slice_str(before->users[i]->name);

        if (acl_find(a, name) == NULL)
            rc = catalog_register_backdate(c, CATALOG_USER, name, slice_str(""), wall_ms, age_ms);
    }
    for (uint32_t i = 0; rc == 0 && i < a->count; i++) {
        const struct acl_user *old = acl_find(before, slice_str(a->users[i]->name));

        if (old != a->users[i])
            rc = record_user(c, old, a->users[i], wall_ms, age_ms);
    }
    return rc;
}

bool acl_catalog_has_room(const struct catalog *c, const struct acl *before, const struct acl *a)
{
    size_t names = catalog_register_usage(c, CATALOG_USER).registers;

    for (uint32_t i = 0; i < a->count; i++) {
        struct slice name = slice_str(a->users[i]->name);

        if (acl_find(before, name) == NULL &&
            catalog_register_find(c, CATALOG_USER, name) == NULL && ++names > CATALOG_REGISTERS_MAX)
            return false;
    }
    return true;
}

/* Files. */

static int add_digest(const struct acl_user *u, struct buf *out)
{
    struct buf line = {0};
    int rc = acl_user_describe(u, &line);

    rc = rc != 0 ? rc : add_number(out, hash64(buf_head(&line), buf_len(&line)));
    buf_free(&line);
    return rc;
}

int acl_catalog_digest_files(const struct acl_files *files, struct slice known, struct buf *out)
{
    uint64_t password = take_number(&known);
    struct acl initial;
    int rc = acl_open(&initial, files->requirepass);

    if (rc == 0)
        rc = files->requirepass != NULL ? add_digest(initial.standard, out)
                                        : add_number(out, password);
    acl_close(&initial);
    if (files->users == NULL)
        return rc != 0 ? rc : buf_append(out, known.data, known.len);
    for (uint32_t i = 0; rc == 0 && i < files->users->count; i++) {
        const struct acl_user *u = files->users->users[i];

        if (u == files->users->standard && !files->names_default)
            continue;
        rc = buf_append_string(out, slice_str(u->name));
        rc = rc != 0 ? rc : add_digest(u, out);
    }
    return rc;
}

struct cursor {
    struct slice rest, name;
    uint64_t digest;
    bool valid;
};

static void advance(struct cursor *at)
{
    at->valid = varint_take_string(&at->rest, &at->name);
    at->digest = take_number(&at->rest);
}

static int restore_default(struct acl *a, const char *requirepass)
{
    struct acl initial;
    int rc = acl_open(&initial, requirepass);

    rc = rc != 0 ? rc : acl_put(a, acl_user_ref(initial.standard));
    acl_close(&initial);
    return rc;
}

int acl_catalog_apply_edits(struct acl *a, const struct acl_files *files, struct slice known,
                            struct slice now, bool at_start)
{
    struct cursor old = {.rest = known}, new = {.rest = now};
    bool password = take_number(&old.rest) != take_number(&new.rest);
    int rc = 0;

    if (password && !at_start)
        rc = acl_set_password(a, files->requirepass);
    else if (password && !files->names_default)
        rc = restore_default(a, files->requirepass);
    advance(&old);
    advance(&new);
    while (rc == 0 && files->users != NULL && (old.valid || new.valid)) {
        int order = !new.valid ? -1 : !old.valid ? 1 : slice_compare(old.name, new.name);

        if (order < 0)
            remove_unless_default(a, old.name);
        else if (order > 0 || old.digest != new.digest)
            rc = acl_put_unlimited(a, acl_user_ref(acl_find(files->users, new.name)));
        if (order <= 0)
            advance(&old);
        if (order >= 0)
            advance(&new);
    }
    return rc;
}
