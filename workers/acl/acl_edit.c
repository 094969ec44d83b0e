/* See acl_edit.h. */
#include "workers/acl/acl_edit.h"

#include "base/hash.h"
#include "base/log.h"
#include "base/number.h"
#include "base/varint.h"

#include <stdio.h>

#define SHOWN_BYTES 128 /* of a rule in an error */

__attribute__((format(printf, 2, 3))) static bool refuse(struct acl_edit *e, const char *format,
                                                         ...)
{
    FORMAT_ARGUMENTS(e->error, sizeof e->error, format);
    return false;
}

static uint64_t new_birth(const struct acl_edit *e, struct slice name)
{
    return hash64_seed(name.data, name.len, e->seed) | UINT64_C(1) << 63;
}

/* One user. */

static bool has_room(struct acl_edit *e, struct slice name, size_t bytes)
{
    const struct catalog_register *own = catalog_register_find(e->draft->base, CATALOG_USER, name);
    struct catalog_usage usage = catalog_register_usage(e->draft->base, CATALOG_USER);
    size_t before = own != NULL ? catalog_users_unpack(own->value).rules.len : 0;

    if (e->acl->count >= LIMIT_ACL_USERS && acl_find(e->acl, name) == NULL)
        return refuse(e, "ERR cannot add the user: a limit was reached (%d users)",
                      LIMIT_ACL_USERS);
    if (own == NULL && usage.registers >= CATALOG_REGISTERS_MAX)
        return refuse(e, "ERR the cluster has used its %d user names: reuse a name",
                      CATALOG_REGISTERS_MAX);
    /* ACL SAVE must be able to write all users, with their names. */
    if (bytes > before &&
        usage.value_bytes + (size_t)e->acl->count * LIMIT_ACL_NAME + bytes - before >
            LIMIT_ACL_TEXT)
        return refuse(
            e, "ERR cannot change the user: a limit was reached (%u MiB of rules for all users)",
            LIMIT_ACL_TEXT >> 20);
    return true;
}

/* It takes the reference. */
static bool put_changed(struct acl_edit *e, struct acl_user *u)
{
    struct slice name = slice_str(u->name);
    struct buf rules = {0};
    bool valid = acl_user_describe_rules(u, &rules) == 0 || refuse(e, "ERR out of memory");

    if (e->exposed && acl_find(e->acl, name) == e->acl->standard && u->on && u->nopass)
        valid = refuse(e, "ERR " ACL_NEEDS_PASSWORD);
    if (valid && (valid = has_room(e, name, buf_len(&rules))))
        catalog_users_put(e->draft, name, (struct catalog_user){u->birth, buf_slice(&rules)});
    buf_free(&rules);
    acl_user_unref(u);
    return valid;
}

/* A selector may span arguments, which are joined in `joined`. False without memory. */
static bool join_selector(struct slice *rest, struct buf *joined, struct slice *rule)
{
    if (rule->len == 0 || rule->data[0] != '(')
        return true;
    buf_clear(joined);
    int rc = buf_append(joined, rule->data, rule->len);

    for (struct slice next; rc == 0 && buf_head(joined)[buf_len(joined) - 1] != ')' &&
                            varint_take_string(rest, &next);)
        if ((rc = buf_append(joined, " ", 1)) == 0)
            rc = buf_append(joined, next.data, next.len);
    if (rc == 0)
        *rule = buf_slice(joined);
    return rc == 0;
}

static bool set_user(struct acl_edit *e, struct slice rest)
{
    struct slice name, rule = {0};
    struct buf joined = {0};
    const char *why = NULL;

    if (!varint_take_string(&rest, &name) || !acl_user_name_ok(name))
        return refuse(e, "ERR Usernames can't contain spaces or null characters");
    const struct acl_user *old = acl_find(e->acl, name);
    struct acl_user *u = old != NULL ? acl_user_copy(old) : acl_user_new(name, new_birth(e, name));

    if (u == NULL)
        return refuse(e, "ERR out of memory");
    while (why == NULL && varint_take_string(&rest, &rule))
        why = join_selector(&rest, &joined, &rule) ? acl_user_apply(u, rule) : ACL_NO_MEMORY;
    if (why != NULL) {
        refuse(e, "ERR Error in ACL SETUSER modifier '%.*s': %s",
               (int)min_u64(rule.len, SHOWN_BYTES), (const char *)rule.data, why);
        acl_user_unref(u);
    }
    buf_free(&joined);
    return why == NULL && put_changed(e, u);
}

/* `rule` is a hash with its '#', or "nopass". */
static bool set_password(struct acl_edit *e, struct slice rule)
{
    struct acl_user *u = acl_user_copy(e->acl->standard);
    const char *why = u == NULL ? ACL_NO_MEMORY : acl_user_apply(u, slice_str("resetpass"));

    if (why == NULL && (why = acl_user_apply(u, rule)) == NULL)
        return put_changed(e, u);
    acl_user_unref(u);
    return refuse(e, "ERR cannot set the password: %s", why);
}

/* Several users. */

static bool is_deleted(const struct acl_edit *e, struct slice name)
{
    return catalog_register_find(e->draft->writes, CATALOG_USER, name) != NULL;
}

static void delete_users(struct acl_edit *e, struct slice names)
{
    e->count = 0;
    for (struct slice name; e->draft->error == 0 && varint_take_string(&names, &name);) {
        const struct acl_user *u = acl_find(e->acl, name);

        if (u != NULL && u != e->acl->standard && !is_deleted(e, name)) {
            catalog_users_put(e->draft, name, (struct catalog_user){0, slice_str("")});
            e->count++;
        }
    }
}

/* Empty rules remove the user. A user whose rules change gets a new birth, which closes its connections. */
static void replace_user(struct acl_edit *e, struct slice name, struct slice rules)
{
    const struct acl_user *old = acl_find(e->acl, name);
    struct buf before = {0};

    if (old != NULL)
        catalog_draft_fail(e->draft, acl_user_describe_rules(old, &before));
    bool stays = old != NULL && (old == e->acl->standard || slice_equal(buf_slice(&before), rules));

    if (rules.len > 0 || old != e->acl->standard)
        catalog_users_put(e->draft, name,
                          (struct catalog_user){stays ? old->birth : new_birth(e, name), rules});
    buf_free(&before);
}

/* A file without the default user leaves that one as it is. */
static void load_users(struct acl_edit *e, struct slice users)
{
    for (struct slice name, rules; acl_catalog_take_user(&users, &name, &rules);)
        replace_user(e, name, rules);
    for (uint32_t i = 0; e->draft->error == 0 && i < e->acl->count; i++) {
        struct slice name = slice_str(e->acl->users[i]->name);

        if (catalog_register_find(e->draft->writes, CATALOG_USER, name) == NULL)
            replace_user(e, name, slice_str(""));
    }
}

bool acl_edit_draft(struct acl_edit *e, struct slice request)
{
    struct slice kind, password;

    e->count = -1;
    if (!slice_take(&request, 1, &kind) || kind.data[0] > ACL_EDIT_SAVED)
        return refuse(e, "ERR the request to change users is malformed");
    switch ((enum acl_edit_kind)kind.data[0]) {
    case ACL_EDIT_SETUSER:
        return set_user(e, request);
    case ACL_EDIT_DELUSER:
        delete_users(e, request);
        break;
    case ACL_EDIT_PASSWORD:
        return set_password(e, varint_take_string(&request, &password) && password.len > 0
                                   ? password
                                   : slice_str("nopass"));
    case ACL_EDIT_LOAD:
        load_users(e, request);
        break;
    case ACL_EDIT_SAVED:
        e->is_saved = true;
        break;
    }
    return true;
}

bool acl_edit_file_users(struct slice request, struct slice *users)
{
    struct slice kind;

    *users = request;
    return slice_take(users, 1, &kind) &&
           (kind.data[0] == ACL_EDIT_LOAD || kind.data[0] == ACL_EDIT_SAVED);
}

static bool may_change_users(const struct acl_user *u)
{
    const struct slice argv[] = {slice_str("acl"), slice_str("setuser"), slice_str("default")};

    return acl_check_anywhere(u, 3, argv);
}

bool acl_edit_needs_login(const struct acl *a)
{
    return acl_closed(a) || !may_change_users(a->standard);
}

bool acl_edit_is_locked_out(const struct acl *a)
{
    for (uint32_t i = 0; i < a->count; i++) {
        const struct acl_user *u = a->users[i];

        if (u->on && (u->nopass || u->password_count > 0) && may_change_users(u))
            return false;
    }
    return true;
}
