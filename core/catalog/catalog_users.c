/* The histories of users, and the readings of the nodes' files. See catalog_users.h. */
#include "core/catalog/catalog_users_impl.h"

#include "base/err.h"
#include "base/varint.h"
#include "core/planted.h"

#define NUMBER_BYTES 8

/* A reading keeps the marks of so many users that its file has dropped. */
#define DROPPED_USERS_MOST ((size_t)4 * LIMIT_ACL_USERS)

static void check(struct catalog_draft *d, bool has_memory)
{
    if (!has_memory)
        catalog_draft_fail(d, -ERR_NOMEM);
}

static bool append_fixed(struct buf *out, uint64_t number)
{
    return buf_append_le64(out, number) == 0;
}

static bool append_slice(struct buf *out, struct slice bytes)
{
    return bytes.len == 0 || buf_append(out, bytes.data, bytes.len) == 0;
}

/* Users. */

struct catalog_user catalog_users_unpack(struct slice value)
{
    struct slice birth;

    if (!slice_take(&value, NUMBER_BYTES, &birth))
        return (struct catalog_user){0, slice_str("")};
    return (struct catalog_user){load_le64(birth.data), value};
}

struct slice catalog_users_rules(const struct catalog_draft *d, struct slice name)
{
    return catalog_users_unpack(catalog_draft_get(d, CATALOG_USER, name)).rules;
}

static void write_user(struct catalog_draft *d, struct slice name, struct catalog_user user)
{
    struct buf value = {0};

    check(d, user.rules.len == 0 ||
                 (append_fixed(&value, user.birth) && append_slice(&value, user.rules)));
    catalog_draft_put(d, CATALOG_USER, name, buf_slice(&value));
    buf_free(&value);
}

/* Histories. */

struct history catalog_users_history(const struct catalog_draft *d, struct slice name)
{
    struct history h = {.entries = catalog_draft_get(d, CATALOG_HISTORY, name)};

    return varint_take(&h.entries, &h.last) && varint_take(&h.entries, &h.in_conflict)
               ? h
               : (struct history){0};
}

bool catalog_users_take_entry(struct slice *rest, struct entry *e)
{
    struct slice key;

    if (!slice_take(rest, NUMBER_BYTES, &key) || !varint_take(rest, &e->number))
        return false;
    e->key = load_le64(key.data);
    return true;
}

void catalog_users_append_entry(struct catalog_draft *d, struct entry e, struct buf *out)
{
    check(d, append_fixed(out, e.key) && buf_append_varint(out, e.number) == 0);
}

static size_t count_entries(struct slice entries)
{
    size_t count = 0;

    for (struct entry e; catalog_users_take_entry(&entries, &e);)
        count++;
    return count;
}

struct entry catalog_users_last_event(const struct history *h, uint64_t digest)
{
    struct slice rest = h->entries;
    struct entry last = {0};

    /* Release 0.4.0 also records that a file drops what a command has withdrawn already. */
    for (struct entry e; catalog_users_take_entry(&rest, &e);)
        if ((e.key & ~RULES_FLAG_BITS) == digest &&
            (e.key != digest || last.key != (digest | EVENT_BY_COMMAND)))
            last = e;
    return last;
}

/* It frees `added`. */
static void write_history(struct catalog_draft *d, struct slice name, struct history h,
                          struct buf *added)
{
    size_t count = count_entries(h.entries) + count_entries(buf_slice(added));
    struct buf value = {0};

    for (struct entry e;
         count > CATALOG_HISTORY_ENTRIES && catalog_users_take_entry(&h.entries, &e);)
        count--;
    check(d, buf_append_varint(&value, h.last) == 0 &&
                 buf_append_varint(&value, h.in_conflict) == 0 && append_slice(&value, h.entries) &&
                 append_slice(&value, buf_slice(added)));
    catalog_draft_put(d, CATALOG_HISTORY, name, buf_slice(&value));
    buf_free(&value);
    buf_free(added);
}

/* Append an entry like `event` for each digest that `rules` has and `other` lacks. */
static void append_events(struct catalog_draft *d, struct slice rules, struct slice other,
                          struct entry event, struct buf *out)
{
    bool rights_differ = catalog_rules_split(rules).digest[RULES_RIGHTS] !=
                         catalog_rules_split(other).digest[RULES_RIGHTS];
    struct rules_digests own, others;

    if (rights_differ && buf_len(out) == 0)
        catalog_users_append_entry(d, (struct entry){EVENT_WHOLE_RIGHTS, event.number}, out);
    catalog_draft_fail(d, catalog_rules_list_digests(rules, &own));
    catalog_draft_fail(d, catalog_rules_list_digests(other, &others));
    for (size_t i = 0; i < own.count; i++)
        if (!catalog_rules_has_digest(&others, own.at[i]))
            catalog_users_append_entry(d, (struct entry){own.at[i] | event.key, event.number}, out);
    free(own.at);
    free(others.at);
}

void catalog_users_change(struct catalog_draft *d, struct slice name, struct catalog_user user,
                          uint64_t author)
{
    struct history h = catalog_users_history(d, name);
    struct slice old = catalog_users_rules(d, name);
    struct buf added = {0};

    h.last++;
    h.in_conflict = false;
    if (author != EVENT_BY_COMMAND || !COORD_BUG(CATALOG_FORGETS_GRANTS)) {
        append_events(d, old, user.rules, (struct entry){author, h.last}, &added);
        append_events(d, user.rules, old, (struct entry){author | EVENT_ADDS, h.last}, &added);
    }
    write_history(d, name, h, &added);
    write_user(d, name, user);
}

void catalog_users_put(struct catalog_draft *d, struct slice name, struct catalog_user user)
{
    catalog_users_change(d, name, user, EVENT_BY_COMMAND);
}

/* A file has got a line for a user that a command has created. From now on, health misses that line if all files lack it. */
static void adopt_user(struct catalog_draft *d, struct slice name)
{
    struct history h = catalog_users_history(d, name);
    struct buf added = {0};

    if (catalog_users_rules(d, name).len == 0 ||
        !(catalog_users_last_event(&h, RULES_EXISTENCE).key & EVENT_BY_COMMAND))
        return;
    catalog_users_append_entry(d, (struct entry){RULES_EXISTENCE | EVENT_ADDS, h.last}, &added);
    write_history(d, name, h, &added);
}

/* Readings. */

struct line catalog_users_take_line(struct slice *rest, bool is_reading)
{
    struct line l = {0};

    l.valid = varint_take_string(rest, &l.name) && varint_take_string(rest, &l.rules) &&
              (!is_reading || (varint_take(rest, &l.joined) && varint_take_string(rest, &l.marks)));
    return l;
}

static bool append_line(struct buf *out, const struct line *l)
{
    return buf_append_string(out, l->name) == 0 && buf_append_string(out, l->rules) == 0 &&
           buf_append_varint(out, l->joined) == 0 && buf_append_string(out, l->marks) == 0;
}

/* A standalone node can take a new ID and keep its catalog, so it falls back on the newest reading. */
static struct slice last_reading(const struct catalog *c, const struct catalog_reader *reader)
{
    struct slice own = catalog_register_value(c, CATALOG_READING, reader->node), last = own;
    const struct catalog_register *r;

    for (uint64_t at = 0; own.len == 0 && reader->is_alone &&
                          (r = catalog_register_next(c, CATALOG_READING, &at)) != NULL;)
        last = r->value;
    return last;
}

struct reading {
    struct catalog_draft *d;
    const struct catalog_reader *reader;
    bool is_first;
    size_t dropped;
    struct slice requirepass;
    struct slice default_before, default_now; /* the aclfile's line for the default user */
};

static void read_line(struct reading *r, struct line l, struct slice rules, struct slice wanted,
                      struct buf *out)
{
    struct buf marks = {0};

    /* A new node may have an old file, so it changes no user that the cluster has or had. */
    if (r->is_first && catalog_register_find(r->d->base, CATALOG_USER, user_of(&l)) != NULL &&
        !COORD_BUG(CATALOG_FIRST_READING_EDITS))
        l.joined = catalog_users_history(r->d, user_of(&l)).last;
    else
        catalog_edit_apply(r->d, r->reader, &l, rules, wanted, &marks);
    if (l.rules.len == 0 && rules.len > 0 && !r->reader->is_saved)
        adopt_user(r->d, user_of(&l));
    l.rules = rules;
    l.marks = buf_slice(&marks);
    if (rules.len > 0 || r->dropped++ < DROPPED_USERS_MOST)
        check(r->d, append_line(out, &l));
    buf_free(&marks);
}

static void read_aclfile(struct reading *r, struct slice known, struct slice users, struct buf *out)
{
    struct line old = catalog_users_take_line(&known, true),
                new = catalog_users_take_line(&users, false);

    while (r->d->error == 0 && (old.valid || new.valid)) {
        int order = !new.valid ? -1 : !old.valid ? 1 : slice_compare(old.name, new.name);
        struct line before = order <= 0 ? old : (struct line){.name = new.name};
        struct slice rules = order >= 0 ? new.rules : slice_str(""), wanted = rules;

        if (is_default(before.name)) {
            r->default_before = before.rules;
            r->default_now = rules;
            wanted = rules.len > 0 ? rules : r->requirepass;
        }
        read_line(r, before, rules, wanted, out);
        if (order <= 0)
            old = catalog_users_take_line(&known, true);
        if (order >= 0)
            new = catalog_users_take_line(&users, false);
    }
}

/* An operator who moves the password from requirepass into the aclfile must not open the default user to all. */
static bool overrides_requirepass(const struct reading *r)
{
    bool is_edited = catalog_rules_split(r->default_before).digest[RULES_PASSWORDS] !=
                     catalog_rules_split(r->default_now).digest[RULES_PASSWORDS];

    return r->default_now.len > 0 &&
           (is_nopass(r->requirepass) || (is_edited && !r->reader->locked_out));
}

void catalog_users_read_files(struct catalog_draft *d, const struct catalog_files *files,
                              const struct catalog_reader *reader)
{
    struct slice known = last_reading(d->base, reader);
    struct line password = catalog_users_take_line(&known, true);
    struct reading r = {.d = d,
                        .reader = reader,
                        .is_first = !password.valid,
                        .requirepass =
                            files->requirepass.len > 0 ? files->requirepass : password.rules};
    struct buf users = {0}, all = {0};

    if (!files->has_users || r.requirepass.len == 0)
        return;
    read_aclfile(&r, known, files->users, &users);
    if (files->requirepass.len > 0)
        read_line(&r, password, r.requirepass,
                  overrides_requirepass(&r) ? r.default_now : r.requirepass, &all);
    else
        check(d, append_line(&all, &password));
    check(d, append_slice(&all, buf_slice(&users)));
    if (!slice_equal(buf_slice(&all), catalog_draft_get(d, CATALOG_READING, reader->node)))
        catalog_draft_put(d, CATALOG_READING, reader->node, buf_slice(&all));
    buf_free(&users);
    buf_free(&all);
}

/* The first change. */

int catalog_users_publish_files(struct catalog *c, struct slice node,
                                const struct catalog_files *files, uint64_t wall_ms)
{
    struct slice users = files->users;
    struct buf lines = {0};
    bool fits = append_line(&lines, &(struct line){.rules = files->requirepass});

    for (struct line l; fits && (l = catalog_users_take_line(&users, false)).valid;)
        fits = append_line(&lines, &l);
    int rc = fits ? catalog_register_set(c, CATALOG_READING, node, buf_slice(&lines), wall_ms)
                  : -ERR_NOMEM;

    buf_free(&lines);
    return rc;
}

static uint64_t file_birth(struct slice name)
{
    return is_default(name) ? CATALOG_DEFAULT_BIRTH : CATALOG_FILE_BIRTH;
}

static bool needs_no_password(struct slice rules)
{
    return slice_has_prefix(rules, slice_str("on nopass"));
}

/* A register wins against every file. Of two files the first one wins, unless it asks for no password. */
static void take_first_user(struct catalog_draft *d, struct slice name, struct slice rules)
{
    const struct catalog_register *own = catalog_register_find(d->base, CATALOG_USER, name);
    struct catalog_user user = {file_birth(name), rules};
    struct slice first = catalog_users_rules(d, name);

    if (own != NULL || slice_equal(first, rules))
        return;
    if (first.len > 0)
        catalog_draft_put(d, CATALOG_HISTORY, name, slice_of("\0\1", 2));
    if (first.len == 0 || (needs_no_password(first) && !needs_no_password(rules)))
        write_user(d, name, user);
}

/* A line for the default user overrides requirepass. */
static void for_each_first_line(struct catalog_draft *d,
                                void (*take)(struct catalog_draft *, struct slice name,
                                             struct slice rules))
{
    const struct catalog_register *r;

    for (uint64_t at = 0; (r = catalog_register_next(d->base, CATALOG_READING, &at)) != NULL;) {
        struct slice rest = r->value, requirepass = catalog_users_take_line(&rest, true).rules;
        bool names_default = false;

        for (struct line l; (l = catalog_users_take_line(&rest, true)).valid;) {
            take(d, l.name, l.rules);
            names_default |= is_default(l.name);
        }
        if (!names_default)
            take(d, slice_str(CATALOG_DEFAULT_USER), requirepass);
    }
}

/* Nobody knows in which order the files and commands were. So a value that has lost counts as withdrawn. */
static void add_to_first_history(struct catalog_draft *d, struct slice name, struct slice rules)
{
    struct history h = catalog_users_history(d, name);
    struct slice winner = catalog_users_rules(d, name);
    uint64_t author =
        catalog_register_find(d->base, CATALOG_USER, name) != NULL ? EVENT_BY_COMMAND : 0;
    struct buf added = {0};

    if (h.last == 0)
        append_events(d, winner, slice_str(""), (struct entry){EVENT_ADDS | author, 1}, &added);
    else if (slice_equal(rules, winner))
        return;
    append_events(d, rules, winner, (struct entry){EVENT_ADDS, 1}, &added);
    h.last = 1;
    write_history(d, name, h, &added);
    if (rules.len > 0)
        adopt_user(d, name);
}

void catalog_users_draft_first(struct catalog_draft *d)
{
    const struct catalog_register *r;

    for_each_first_line(d, take_first_user);
    for_each_first_line(d, add_to_first_history);
    for (uint64_t at = 0; (r = catalog_register_next(d->base, CATALOG_USER, &at)) != NULL;) {
        struct catalog_user user = catalog_users_unpack(r->value);

        add_to_first_history(d, r->name, slice_str(""));
        if (user.rules.len > 0 && user.birth == 0)
            write_user(d, r->name, (struct catalog_user){file_birth(r->name), user.rules});
    }
}
