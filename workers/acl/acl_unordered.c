/* See acl_unordered.h. */
#include "workers/acl/acl_unordered.h"

#include "base/hash.h"
#include "base/varint.h"

#define DIGEST_BYTES 8

static uint64_t take_digest(struct slice *rest)
{
    struct slice bytes;

    return slice_take(rest, DIGEST_BYTES, &bytes) ? load_le64(bytes.data) : 0;
}

static uint64_t digest_of(struct catalog_draft *d, struct slice name, struct slice rules)
{
    struct buf line = {0};

    catalog_draft_fail(d,
                       buf_printf(&line, "user %.*s %.*s", (int)name.len, (const char *)name.data,
                                  (int)rules.len, (const char *)rules.data));
    uint64_t digest = hash64(buf_head(&line), buf_len(&line));

    buf_free(&line);
    return digest;
}

static void append_digest(struct catalog_draft *d, uint64_t digest, struct buf *out)
{
    catalog_draft_fail(d, buf_append_le64(out, digest));
}

/* Its rules are "on", the password, and all rights. */
static void apply_requirepass(struct acl_edit *e, struct slice rules, bool locked_out)
{
    struct slice password = slice_of(rules.data + strlen("on "), 0);

    while (password.data[password.len] != ' ')
        password.len++;
    if (locked_out && password.data[0] == '#')
        acl_edit_replace(e, slice_str(CATALOG_DEFAULT_USER), rules);
    else
        (void)acl_edit_set_password(e, password);
}

struct line {
    bool valid;
    struct slice name, rules;
    uint64_t digest;
};

static struct line take_known(struct slice *rest)
{
    struct line l = {0};

    l.valid = varint_take_string(rest, &l.name);
    l.digest = take_digest(rest);
    return l;
}

static struct line take_user(struct catalog_draft *d, struct slice *users)
{
    struct line l = {0};

    l.valid = acl_catalog_take_user(users, &l.name, &l.rules);
    l.digest = l.valid ? digest_of(d, l.name, l.rules) : 0;
    return l;
}

static void read_users(struct acl_edit *e, struct slice known, struct slice users, bool applies,
                       struct buf *digests)
{
    struct line old = take_known(&known), new = take_user(e->draft, &users);

    while (old.valid || new.valid) {
        int order = !new.valid ? -1 : !old.valid ? 1 : slice_compare(old.name, new.name);

        if (applies && order < 0)
            acl_edit_replace(e, old.name, slice_str(""));
        else if (applies && (order > 0 || old.digest != new.digest))
            acl_edit_replace(e, new.name, new.rules);
        if (order <= 0)
            old = take_known(&known);
        if (order >= 0) {
            catalog_draft_fail(e->draft, buf_append_string(digests, new.name));
            append_digest(e->draft, new.digest, digests);
            new = take_user(e->draft, &users);
        }
    }
}

void acl_unordered_read_files(struct acl_edit *e, const struct catalog_files *files,
                              const struct catalog_reader *reader)
{
    struct catalog_draft *d = e->draft;
    struct slice known = catalog_users_last(d->base, CATALOG_FILE_USERS, reader);
    bool applies = reader->applies && known.len > 0;
    struct buf digests = {0};

    if (known.len == 0 && (!files->has_users || files->requirepass.len == 0))
        return;
    uint64_t before = take_digest(&known);
    uint64_t password = files->requirepass.len > 0
                            ? digest_of(d, slice_str(CATALOG_DEFAULT_USER), files->requirepass)
                            : before;

    if (applies && password != before)
        apply_requirepass(e, files->requirepass, reader->locked_out);
    append_digest(d, password, &digests);
    if (files->has_users)
        read_users(e, known, files->users, applies, &digests);
    else if (known.len > 0)
        catalog_draft_fail(d, buf_append(&digests, known.data, known.len));
    if (!slice_equal(buf_slice(&digests), catalog_draft_get(d, CATALOG_FILE_USERS, reader->node)))
        catalog_draft_put(d, CATALOG_FILE_USERS, reader->node, buf_slice(&digests));
    buf_free(&digests);
}
