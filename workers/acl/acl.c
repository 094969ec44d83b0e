/* The set of users of one worker. Runs in workers; makes no system call. */
#include "workers/acl/acl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/rand.h"
#include "base/search.h"
#include "base/text.h"
#include "workers/acl/acl_quote.h"
#include "workers/acl/acl_user_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define DEFAULT_NAME  "default"
#define DEFAULT_BIRTH 1
#define UTF8_BOM      "\xef\xbb\xbf"

/* ---- the set ---- */

/* Where a name is, or belongs. */
static uint32_t place(const struct acl *a, struct slice name, bool *found)
{
    uint32_t at =
        LOWER_BOUND(i, 0, a->count, slice_compare(slice_str(a->users[i]->name), name) < 0);

    *found = at < a->count && slice_equal(slice_str(a->users[at]->name), name);
    return at;
}

struct acl_user *acl_find(const struct acl *a, struct slice name)
{
    bool found;
    uint32_t at = place(a, name, &found);

    return found ? a->users[at] : NULL;
}

int acl_put_unlimited(struct acl *a, struct acl_user *u)
{
    bool found;
    uint32_t at = place(a, slice_str(u->name), &found);

    if (found) {
        acl_user_unref(a->users[at]);
    } else {
        struct acl_user **more = realloc(a->users, (a->count + 1) * sizeof *more);
        if (more == NULL) {
            acl_user_unref(u);
            return -ERR_NOMEM;
        }
        a->users = more;
        memmove(more + at + 1, more + at, (a->count - at) * sizeof *more);
        a->count++;
    }
    a->users[at] = u;
    if (strcmp(u->name, DEFAULT_NAME) == 0)
        a->standard = u;
    a->version++;
    return 0;
}

int acl_put(struct acl *a, struct acl_user *u)
{
    if (a->count < LIMIT_ACL_USERS || acl_find(a, slice_str(u->name)) != NULL)
        return acl_put_unlimited(a, u);
    acl_user_unref(u);
    return -ERR_LIMIT;
}

int acl_copy(const struct acl *a, struct acl *copy)
{
    *copy = (struct acl){.users = malloc(a->count * sizeof *a->users), .standard = a->standard};
    if (copy->users == NULL)
        return -ERR_NOMEM;
    for (; copy->count < a->count; copy->count++)
        copy->users[copy->count] = acl_user_ref(a->users[copy->count]);
    return 0;
}

bool acl_remove(struct acl *a, struct slice name)
{
    bool found;
    uint32_t at = place(a, name, &found);

    if (!found)
        return false;
    ASSERT(a->users[at] != a->standard);
    acl_user_unref(a->users[at]);
    a->count--;
    memmove(a->users + at, a->users + at + 1, (a->count - at) * sizeof *a->users);
    a->version++;
    return true;
}

static int apply(struct acl_user *u, const char *rule)
{
    return acl_user_apply(u, slice_str(rule)) == NULL ? 0 : -ERR_NOMEM;
}

int acl_open(struct acl *a, const char *requirepass)
{
    struct acl_user *u = acl_user_new(slice_str(DEFAULT_NAME), DEFAULT_BIRTH);
    int rc;

    memset(a, 0, sizeof *a);
    if (u == NULL || apply(u, "on") != 0 || apply(u, "nopass") != 0 || apply(u, "~*") != 0 ||
        apply(u, "&*") != 0 || apply(u, "+@all") != 0) {
        acl_user_unref(u);
        return -ERR_NOMEM;
    }
    rc = acl_put(a, u);
    if (rc == 0)
        acl_require(a, requirepass, &rc);
    if (rc != 0)
        acl_close(a);
    return rc;
}

void acl_close(struct acl *a)
{
    for (uint32_t i = 0; i < a->count; i++)
        acl_user_unref(a->users[i]);
    free(a->users);
    memset(a, 0, sizeof *a);
}

/* ---- logging in ---- */

struct acl_user *acl_login(const struct acl *a, struct slice name, struct slice password)
{
    struct acl_user *u = acl_find(a, name);
    bool good = acl_user_password_ok(u != NULL ? u : a->standard, password);

    return u != NULL && u->on && good ? u : NULL;
}

static bool is_hash(const char *password)
{
    return password[0] == '#' && strlen(password) == 1 + 2 * MAC_BYTES &&
           strspn(password + 1, "0123456789abcdef") == 2 * MAC_BYTES;
}

bool acl_require(struct acl *a, const char *password, int *rc)
{
    const struct acl_user *now = a->standard;
    struct acl_user *u = acl_user_copy(now);
    char rule[1024];

    *rc = 0;
    if (password == NULL)
        password = "";
    int len = snprintf(rule, sizeof rule, "%s%s", is_hash(password) ? "" : ">", password);
    ASSERT(len > 0 && (size_t)len < sizeof rule);
    if (u == NULL || apply(u, password[0] == 0 ? "nopass" : "resetpass") != 0 ||
        (password[0] != 0 && apply(u, rule) != 0)) {
        acl_user_unref(u);
        *rc = -ERR_NOMEM;
        return false;
    }
    if (u->nopass == now->nopass && u->password_count == now->password_count &&
        (u->password_count == 0 ||
         memcmp(u->passwords, now->passwords, u->password_count * sizeof *u->passwords) == 0)) {
        acl_user_unref(u);
        return false;
    }
    *rc = acl_put(a, u);
    return *rc == 0;
}

/* ---- text ---- */

/* Are the two alike in all but their births? */
static bool same_rights(const struct acl_user *x, const struct acl_user *y)
{
    struct buf a = {0}, b = {0};
    bool same = acl_user_describe(x, &a) == 0 && acl_user_describe(y, &b) == 0 &&
                slice_equal(buf_slice(&a), buf_slice(&b));

    buf_free(&a);
    buf_free(&b);
    return same;
}

static const char *parse_user(struct acl *fresh, struct slice line, uint64_t birth,
                              const struct acl *old, struct slice *bad)
{
    static char duplicate[LIMIT_ACL_NAME + 32]; /* one thread; looked at before the next line */

    struct slice name = acl_user_next_word(&line);
    const struct acl_user *before;

    *bad = name;
    if (!acl_user_name_ok(name))
        return "Usernames can't contain spaces or null characters, nor be empty or too long";
    if (acl_find(fresh, name) != NULL) {
        bad->data = NULL;
        snprintf(duplicate, sizeof duplicate, "Duplicate user '%.*s' found", (int)name.len,
                 name.data);
        return duplicate;
    }
    struct acl_user *u = acl_user_new(name, birth);
    if (u == NULL)
        return ACL_NO_MEMORY;
    const char *why = acl_user_apply_text(u, line, bad);
    if (why != NULL) {
        acl_user_unref(u);
        return why;
    }
    if (birth == 0) {
        before = acl_find(old, name);
        u->birth = strcmp(u->name, DEFAULT_NAME) == 0         ? DEFAULT_BIRTH
                   : before != NULL && same_rights(before, u) ? before->birth
                                                              : rand_id();
    }
    int rc = birth != 0 ? acl_put_unlimited(fresh, u) : acl_put(fresh, u);
    bad->data = NULL;
    return rc == 0 ? NULL : rc == -ERR_NOMEM ? ACL_NO_MEMORY : "Too many users";
}

/* After an error, *bad is the wrong word, or has no data if no single word is wrong. */
static const char *parse_line(struct acl *fresh, struct slice line, bool births,
                              const struct acl *old, struct slice *bad)
{
    uint64_t birth = 0;
    struct slice word = acl_user_next_word(&line);

    if (word.len == 0 || (word.data[0] == '#' && !births))
        return NULL;
    if (births) {
        if (!text_parse_u64(word, &birth) || birth == 0)
            return "line should begin with a number";
        word = acl_user_next_word(&line);
    }
    *bad = word;
    if (word.len != 4 || strncasecmp((const char *)word.data, "user", 4) != 0)
        return "line should begin with user keyword";
    return parse_user(fresh, line, birth, old, bad);
}

/* A line ends with LF, CRLF or CR. */
static struct slice next_line(struct slice *text)
{
    size_t len = 0;

    while (len < text->len && text->data[len] != '\n' && text->data[len] != '\r')
        len++;
    struct slice line = slice_of(text->data, len);
    bool crlf = len + 1 < text->len && text->data[len] == '\r' && text->data[len + 1] == '\n';

    len += (size_t)(len < text->len) + crlf;
    *text = slice_of(text->data + len, text->len - len);
    return line;
}

int acl_parse(struct acl *a, struct slice text, const char *name, bool births, char why[ACL_WHY])
{
    struct acl fresh = {0};
    unsigned number = 0;
    int rc = 0;

    if (slice_has_prefix(text, slice_str("\xff\xfe")) ||
        slice_has_prefix(text, slice_str("\xfe\xff"))) {
        snprintf(why, ACL_WHY, "%s:1: the file is UTF-16: save it as UTF-8", name);
        return -ERR_INVAL;
    }
    if (slice_has_prefix(text, slice_str(UTF8_BOM)))
        text = slice_of(text.data + strlen(UTF8_BOM), text.len - strlen(UTF8_BOM));
    while (text.len > 0) {
        struct slice line = next_line(&text), bad = {0};
        const char *wrong = parse_line(&fresh, line, births, a, &bad);
        char word[ACL_QUOTE] = "";

        number++;
        if (wrong == NULL)
            continue;
        if (bad.data != NULL)
            acl_quote_word(line, bad, word);
        snprintf(why, ACL_WHY, "%s:%u: %s%s%s", name, number, word, word[0] != 0 ? ": " : "",
                 wrong);
        acl_close(&fresh);
        return strcmp(wrong, ACL_NO_MEMORY) == 0 ? -ERR_NOMEM : -ERR_INVAL;
    }
    if (fresh.standard == NULL)
        rc = acl_put(&fresh, acl_user_ref(a->standard));
    if (rc != 0) {
        if (rc == -ERR_LIMIT)
            snprintf(why, ACL_WHY, "%s: too many users: the limit is %d, including default", name,
                     LIMIT_ACL_USERS);
        else
            snprintf(why, ACL_WHY, "%s: %s", name, err_text(rc));
        acl_close(&fresh);
        return rc;
    }
    fresh.version = a->version + 1;
    acl_close(a);
    *a = fresh;
    return 0;
}

int acl_print(const struct acl *a, bool births, struct buf *out)
{
    int rc = 0;

    for (uint32_t i = 0; rc == 0 && i < a->count; i++) {
        if (births)
            rc = buf_printf(out, "%llu ", (unsigned long long)a->users[i]->birth);
        if (rc == 0)
            rc = acl_user_describe(a->users[i], out);
        if (rc == 0)
            rc = buf_append(out, "\n", 1);
    }
    return rc;
}
