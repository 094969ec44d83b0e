/* The histories of users, and the readings of the nodes' files. See catalog_users.h. */
#include "core/catalog/catalog_users.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/catalog/catalog_rules.h"
#include "core/planted.h"

#define NUMBER_BYTES 8

/* A reading keeps the positions of so many users that its file has dropped. */
#define DROPPED_USERS_MOST ((size_t)4 * LIMIT_ACL_USERS)
#define DROPPED_WORDS_MOST 32 /* of each user */

static void check(struct catalog_draft *d, bool has_memory)
{
    if (!has_memory)
        catalog_draft_fail(d, -ERR_NOMEM);
}

static bool append_fixed(struct buf *out, uint64_t number)
{
    uint8_t bytes[NUMBER_BYTES];

    store_le64(bytes, number);
    return buf_append(out, bytes, sizeof bytes) == 0;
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

static struct catalog_user get_user(const struct catalog_draft *d, struct slice name)
{
    return catalog_users_unpack(catalog_draft_get(d, CATALOG_USER, name));
}

static void write_user(struct catalog_draft *d, struct slice name, struct catalog_user user)
{
    struct buf value = {0};

    check(d, user.rules.len == 0 ||
                 (append_fixed(&value, user.birth) && append_slice(&value, user.rules)));
    catalog_draft_put(d, CATALOG_USER, name, buf_slice(&value));
    buf_free(&value);
}

static bool is_default(struct slice name)
{
    return slice_equal(name, slice_str(CATALOG_DEFAULT_USER));
}

static bool needs_no_password(struct slice rules)
{
    return slice_has_prefix(rules, slice_str("on nopass"));
}

/* Histories. */

struct history {
    uint64_t last, in_conflict;
    struct slice entries;
    struct buf added; /* the entries of change last + 1 */
};

struct entry {
    uint64_t event, number;
};

static struct history history_unpack(struct slice value)
{
    struct history h = {0};

    if (!varint_take(&value, &h.last) || !varint_take(&value, &h.in_conflict))
        return (struct history){0};
    h.entries = value;
    return h;
}

static struct history history_of(const struct catalog_draft *d, struct slice name)
{
    return history_unpack(catalog_draft_get(d, CATALOG_HISTORY, name));
}

static bool take_entry(struct slice *rest, struct entry *e)
{
    struct slice event;

    if (!slice_take(rest, NUMBER_BYTES, &event) || !varint_take(rest, &e->number))
        return false;
    e->event = load_le64(event.data);
    return true;
}

static size_t count_entries(struct slice entries)
{
    size_t count = 0;

    for (struct entry e; take_entry(&entries, &e);)
        count++;
    return count;
}

enum { EVENT_ADDS = 1, EVENT_BY_COMMAND = 2 };

static uint64_t event_of(const struct rules_word *word, bool added)
{
    return (word->id & ~RULES_FLAG_BITS) | (added ? EVENT_ADDS : 0);
}

/* The number of the first change after `position` that has made this change of the word, or 0. Commands count only for grants. */
static uint64_t history_find(const struct history *h, const struct rules_word *word, bool added,
                             uint64_t position)
{
    uint64_t event = event_of(word, added);
    uint64_t ignored = catalog_rules_grants(word, added) ? EVENT_BY_COMMAND : 0;
    struct slice rest = h->entries;

    for (struct entry e; take_entry(&rest, &e);)
        if ((e.event & ~ignored) == event && e.number > position)
            return e.number;
    return 0;
}

/* Has a file added this word, and neither a file nor a command changed it since? */
static bool history_ends_with_file_addition(const struct history *h, const struct rules_word *word)
{
    struct slice rest = h->entries;
    uint64_t last = 0;

    for (struct entry e; take_entry(&rest, &e);)
        if ((e.event & ~RULES_FLAG_BITS) == event_of(word, false))
            last = e.event;
    return last == event_of(word, true);
}

static void append_entry(struct catalog_draft *d, struct entry e, struct buf *out)
{
    check(d, append_fixed(out, e.event) && buf_append_varint(out, e.number) == 0);
}

static void history_add(struct catalog_draft *d, struct history *h, uint64_t event)
{
    append_entry(d, (struct entry){event, h->last + 1}, &h->added);
}

/* It ends the use of `h`. */
static void history_write(struct catalog_draft *d, struct slice name, struct history *h)
{
    size_t count = count_entries(h->entries) + count_entries(buf_slice(&h->added));
    struct buf value = {0};

    for (struct entry e; count > CATALOG_HISTORY_ENTRIES && take_entry(&h->entries, &e);)
        count--;
    check(d, buf_append_varint(&value, h->last + 1) == 0 &&
                 buf_append_varint(&value, h->in_conflict) == 0 &&
                 append_slice(&value, h->entries) && append_slice(&value, buf_slice(&h->added)));
    catalog_draft_put(d, CATALOG_HISTORY, name, buf_slice(&value));
    buf_free(&value);
    buf_free(&h->added);
}

static void add_changes(struct catalog_draft *d, struct history *h, const struct rules *r,
                        bool added)
{
    for (size_t i = 0; i < r->count; i++)
        if (r->words[i].change == RULES_FRESH && !(added && COORD_BUG(CATALOG_FORGETS_GRANTS)))
            history_add(d, h, event_of(&r->words[i], added) | EVENT_BY_COMMAND);
}

void catalog_users_put(struct catalog_draft *d, struct slice name, struct catalog_user user)
{
    struct history h = history_of(d, name);
    struct rules old, new;

    check(d, catalog_rules_split(get_user(d, name).rules, &old));
    check(d, catalog_rules_split(user.rules, &new));
    catalog_rules_compare(&old, &new);
    /* A deletion grants nothing, although it removes rules such as "-set". */
    for (size_t i = 0; new.count == 0 && i < old.count; i++)
        if (old.words[i].field != RULES_PASSWORDS)
            old.words[i].change = RULES_KEPT;
    add_changes(d, &h, &old, false);
    add_changes(d, &h, &new, true);
    h.in_conflict = false;
    history_write(d, name, &h);
    write_user(d, name, user);
    catalog_rules_free(&old);
    catalog_rules_free(&new);
}

/* Readings. */

struct line {
    bool valid;
    struct slice name, rules;
    uint64_t joined; /* the user's last change at the node's first reading; see also catch_up() */
    struct slice positions; /* entries, oldest first */
};

static struct line take_line(struct slice *rest, bool has_positions)
{
    struct line l = {0};

    l.valid = varint_take_string(rest, &l.name) && varint_take_string(rest, &l.rules) &&
              (!has_positions ||
               (varint_take(rest, &l.joined) && varint_take_string(rest, &l.positions)));
    return l;
}

static bool append_line(struct buf *out, const struct line *l)
{
    return buf_append_string(out, l->name) == 0 && buf_append_string(out, l->rules) == 0 &&
           buf_append_varint(out, l->joined) == 0 && buf_append_string(out, l->positions) == 0;
}

static uint64_t find_position(struct slice positions, uint64_t event)
{
    uint64_t number = 0;

    for (struct entry e; take_entry(&positions, &e);)
        if (e.event == event)
            number = e.number;
    return number;
}

static bool has_position(struct slice positions, uint64_t event)
{
    for (struct entry e; take_entry(&positions, &e);)
        if (e.event == event)
            return true;
    return false;
}

static struct slice user_of(const struct line *l)
{
    return l->name.len > 0 ? l->name : slice_str(CATALOG_DEFAULT_USER);
}

struct edit {
    struct catalog_draft *d;
    const struct catalog_reader *reader;
    struct history history;
    struct rules old, new;
    struct buf moved; /* the new positions of the words that have changed */
    bool changes_existence, is_repeated;
};

/* In doubt about what happened before it joined, a node withdraws again, and does not grant again. */
static void classify(struct edit *e, struct rules *r, bool added, const struct line *before)
{
    for (struct rules_word *w = r->words; r->count > 0 && w < r->words + r->count; w++) {
        if (w->change == RULES_KEPT)
            continue;
        uint64_t position = find_position(before->positions, event_of(w, false));

        if (added && !catalog_rules_grants(w, true))
            position = max_u64(position, before->joined);
        uint64_t number = history_find(&e->history, w, added, position);

        if (number != 0 && !COORD_BUG(CATALOG_REPEATS_EDIT)) {
            w->change = RULES_REPEATED;
            e->is_repeated = true;
        } else {
            number = e->history.last + 1;
            history_add(e->d, &e->history, event_of(w, added));
            e->changes_existence |= w->field == RULES_EXISTENCE;
        }
        /* If the file from before ACL SAVE comes back, that is no new grant. */
        if (e->reader->is_saved && !added && catalog_rules_grants(w, true))
            number = 0;
        append_entry(e->d, (struct entry){event_of(w, false), number}, &e->moved);
    }
}

static void update_positions(struct edit *e, struct slice before, struct buf *out)
{
    size_t count = count_entries(before) + count_entries(buf_slice(&e->moved));

    for (struct entry p; take_entry(&before, &p);) {
        if (!has_position(buf_slice(&e->moved), p.event) &&
            (count <= e->new.count + DROPPED_WORDS_MOST ||
             catalog_rules_find(&e->new, p.event) != NULL))
            append_entry(e->d, p, out);
        else
            count--;
    }
    check(e->d, append_slice(out, buf_slice(&e->moved)));
}

/* Other files have withdrawn a right and granted it again, and this file has had it all the time. The node moves past both
 * changes. Otherwise it would take the next withdrawal in its file for the earlier one, and skip it. */
static void catch_up(struct catalog_draft *d, struct line *l, struct buf *positions)
{
    struct edit e = {.d = d, .history = history_of(d, user_of(l))};

    if (e.history.last <= 1 || l->rules.len == 0)
        return;
    check(d, catalog_rules_split(l->rules, &e.new));
    for (struct entry c; take_entry(&e.history.entries, &c);) {
        uint64_t key = c.event & ~RULES_FLAG_BITS;
        const struct rules_word *w = catalog_rules_find(&e.new, key);

        if (c.number <= 1 || c.event & EVENT_BY_COMMAND ||
            c.number <= find_position(l->positions, key))
            continue;
        if (w == NULL && !(c.event & EVENT_ADDS)) /* such as "off" or "-set" */
            l->joined = max_u64(l->joined, c.number);
        else if (w != NULL && c.event & EVENT_ADDS && catalog_rules_grants(w, true))
            append_entry(d, (struct entry){key, c.number}, &e.moved);
    }
    if (buf_len(&e.moved) > 0)
        update_positions(&e, l->positions, positions);
    catalog_rules_free(&e.new);
    buf_free(&e.moved);
}

/* A node has read an older version of the file after another node has read the newer one, so the older word has replaced the
 * newer word. Now that node reads the newer version, and the newer word comes back. */
static void restore_replaced_words(struct edit *e, const struct rules *current)
{
    bool loses_word[RULES_FIELDS] = {false};

    for (size_t i = 0; i < e->old.count; i++) {
        const struct rules_word *w = &e->old.words[i];

        loses_word[w->field] |= w->change == RULES_FRESH && catalog_rules_find(current, w->hash);
    }
    for (size_t i = 0; i < e->new.count; i++) {
        struct rules_word *w = &e->new.words[i];

        if (w->change == RULES_REPEATED && loses_word[w->field] &&
            history_ends_with_file_addition(&e->history, w))
            w->change = RULES_FRESH;
    }
}

static bool adds_password(const struct rules *new)
{
    for (size_t i = 0; i < new->count; i++)
        if (new->words[i].field == RULES_PASSWORDS &&new->words[i].change == RULES_FRESH)
            return true;
    return false;
}

/* The file adds a user that does not exist. It may have existed, so it needs a password that is not repeated. */
static bool prepare_creation(struct edit *e)
{
    bool has_password = false;

    for (size_t i = 0; i < e->new.count; i++) {
        has_password |= e->new.words[i].field == RULES_PASSWORDS;
        if (e->new.words[i].field != RULES_PASSWORDS)
            e->new.words[i].change = RULES_FRESH;
    }
    return e->old.count == 0 && (has_password ? adds_password(&e->new) : e->changes_existence);
}

/* Leaves the user's next rules in `out`. */
static enum catalog_edit apply_edit(struct edit *e, const struct line *l, struct slice current,
                                    struct buf *out)
{
    struct rules rules;

    if (l->name.len == 0 && e->reader->locked_out && adds_password(&e->new) &&
        !needs_no_password(l->rules)) {
        check(e->d, append_slice(out, l->rules));
        return CATALOG_EDIT_RESTORED;
    }
    if (l->rules.len == 0) {
        bool deletes = e->changes_existence && !is_default(l->name);

        check(e->d, deletes || append_slice(out, current));
        return deletes ? CATALOG_EDIT_APPLIED : CATALOG_EDIT_SKIPPED;
    }
    if (current.len == 0 && !prepare_creation(e))
        return CATALOG_EDIT_SKIPPED;
    check(e->d, catalog_rules_split(current, &rules));
    restore_replaced_words(e, &rules);
    check(e->d, catalog_rules_merge(&e->old, &e->new, &rules, out) == 0);
    catalog_rules_free(&rules);
    return e->is_repeated && !slice_equal(buf_slice(out), l->rules) ? CATALOG_EDIT_SKIPPED
                                                                    : CATALOG_EDIT_APPLIED;
}

static uint64_t new_birth(const struct catalog_reader *reader, struct slice name)
{
    return is_default(name) ? CATALOG_DEFAULT_BIRTH
                            : hash64_seed(name.data, name.len, reader->seed) | UINT64_C(1) << 63;
}

static void take_edit(struct catalog_draft *d, const struct catalog_reader *reader,
                      const struct line *before, const struct line *after, struct buf *positions)
{
    struct slice name = user_of(after), current = get_user(d, name).rules;
    struct edit e = {.d = d, .reader = reader, .history = history_of(d, name)};
    struct buf rules = {0};

    check(d, catalog_rules_split(before->rules, &e.old));
    check(d, catalog_rules_split(after->rules, &e.new));
    catalog_rules_compare(&e.old, &e.new);
    classify(&e, &e.old, false, before);
    classify(&e, &e.new, true, before);
    update_positions(&e, before->positions, positions);
    if (reader->applies) {
        enum catalog_edit outcome = apply_edit(&e, after, current, &rules);
        bool changes = !slice_equal(buf_slice(&rules), current);

        if (reader->note != NULL && (changes || !slice_equal(current, after->rules)))
            reader->note(reader->context, name, changes ? outcome : CATALOG_EDIT_SKIPPED);
        if (changes)
            write_user(d, name, (struct catalog_user){new_birth(reader, name), buf_slice(&rules)});
        e.history.in_conflict &= !changes;
    }
    history_write(d, name, &e.history);
    catalog_rules_free(&e.old);
    catalog_rules_free(&e.new);
    buf_free(&e.moved);
    buf_free(&rules);
}

/* A new node may have an old file, so it changes no user that the cluster has or had. */
static void take_first_line(struct catalog_draft *d, const struct catalog_reader *reader,
                            struct line *l, struct buf *positions)
{
    if (catalog_register_find(d->base, CATALOG_USER, user_of(l)) == NULL ||
        COORD_BUG(CATALOG_FIRST_READING_EDITS)) {
        take_edit(d, reader, &(struct line){0}, l, positions);
        return;
    }
    l->joined = history_of(d, user_of(l)).last;
    catch_up(d, l, positions);
}

struct slice catalog_users_last(const struct catalog *c, enum catalog_kind kind,
                                const struct catalog_reader *reader)
{
    struct slice own = catalog_register_value(c, kind, reader->node), last = own;
    const struct catalog_register *r;

    for (uint64_t at = 0;
         own.len == 0 && reader->is_alone && (r = catalog_register_next(c, kind, &at)) != NULL;)
        last = r->value;
    return last;
}

struct reading {
    struct catalog_draft *d;
    const struct catalog_reader *reader;
    bool is_first;
    size_t dropped;
    struct buf lines;
};

static void take_next_line(struct reading *r, const struct line *before, struct slice name,
                           struct slice rules)
{
    struct line after = *before;
    struct buf positions = {0};

    after.name = name;
    after.rules = rules;
    if (r->is_first)
        take_first_line(r->d, r->reader, &after, &positions);
    else if (!slice_equal(before->rules, rules))
        take_edit(r->d, r->reader, before, &after, &positions);
    else
        catch_up(r->d, &after, &positions);
    if (buf_len(&positions) > 0)
        after.positions = buf_slice(&positions);
    if (rules.len > 0 || name.len == 0 || r->dropped++ < DROPPED_USERS_MOST)
        check(r->d, append_line(&r->lines, &after));
    buf_free(&positions);
}

void catalog_users_read_files(struct catalog_draft *d, const struct catalog_files *files,
                              const struct catalog_reader *reader)
{
    struct slice known = catalog_users_last(d->base, CATALOG_READING, reader), users = files->users;
    struct reading r = {.d = d, .reader = reader, .is_first = known.len == 0};

    if (r.is_first && (!files->has_users || files->requirepass.len == 0))
        return;
    struct line old = take_line(&known, true), new = take_line(&users, false);

    take_next_line(&r, &old, slice_str(""),
                   files->requirepass.len > 0 ? files->requirepass : old.rules);
    for (old = take_line(&known, true); d->error == 0 && (old.valid || new.valid);) {
        int order = !new.valid ? -1 : !old.valid ? 1 : slice_compare(old.name, new.name);

        if (order < 0)
            take_next_line(&r, &old, old.name, files->has_users ? slice_str("") : old.rules);
        else
            take_next_line(&r, order == 0 ? &old : &(struct line){0}, new.name, new.rules);
        if (order <= 0)
            old = take_line(&known, true);
        if (order >= 0)
            new = take_line(&users, false);
    }
    if (!slice_equal(buf_slice(&r.lines), catalog_draft_get(d, CATALOG_READING, reader->node)))
        catalog_draft_put(d, CATALOG_READING, reader->node, buf_slice(&r.lines));
    buf_free(&r.lines);
}

/* The first change. */

int catalog_users_publish_files(struct catalog *c, struct slice node,
                                const struct catalog_files *files, uint64_t wall_ms)
{
    struct slice users = files->users;
    struct buf lines = {0};
    bool fits = append_line(&lines, &(struct line){.rules = files->requirepass});

    for (struct line l; fits && (l = take_line(&users, false)).valid;)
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

/* A register wins against every file. Of two files the first one wins, unless it asks for no password. */
static void take_first_user(struct catalog_draft *d, struct slice name, struct slice rules)
{
    const struct catalog_register *own = catalog_register_find(d->base, CATALOG_USER, name);
    struct catalog_user user = {file_birth(name), rules};
    struct slice first = get_user(d, name).rules;

    if (own != NULL || slice_equal(first, rules))
        return;
    if (first.len > 0)
        catalog_draft_put(d, CATALOG_HISTORY, name, slice_of("\0\1", 2));
    if (first.len == 0 || (needs_no_password(first) && !needs_no_password(rules)))
        write_user(d, name, user);
}

static void take_first_files(struct catalog_draft *d, struct slice reading)
{
    struct slice requirepass = take_line(&reading, true).rules;
    bool names_default = false;

    for (struct line l; (l = take_line(&reading, true)).valid;) {
        take_first_user(d, l.name, l.rules);
        names_default |= is_default(l.name);
    }
    if (!names_default)
        take_first_user(d, slice_str(CATALOG_DEFAULT_USER), requirepass);
}

static void add_new_words(struct catalog_draft *d, struct history *h, struct slice rules)
{
    struct slice rest = h->entries;
    struct rules r;

    check(d, catalog_rules_split(rules, &r));
    for (struct entry e; take_entry(&rest, &e);) {
        struct rules_word *known = catalog_rules_find(&r, e.event);

        if (known != NULL)
            known->change = RULES_REPEATED;
    }
    for (size_t i = 0; i < r.count; i++)
        if (r.words[i].change != RULES_REPEATED)
            history_add(d, h, event_of(&r.words[i], true));
    catalog_rules_free(&r);
}

/* Nobody knows in which order the files and commands were. So each of their words counts as a change that no node has read. */
static void add_to_first_history(struct catalog_draft *d, struct slice name, struct slice rules)
{
    struct history h = history_of(d, name);

    h.last = 0;
    add_new_words(d, &h, rules);
    history_write(d, name, &h);
}

void catalog_users_draft_first(struct catalog_draft *d)
{
    const struct catalog_register *r;

    for (uint64_t at = 0; (r = catalog_register_next(d->base, CATALOG_READING, &at)) != NULL;)
        take_first_files(d, r->value);
    for (uint64_t at = 0; (r = catalog_register_next(d->base, CATALOG_READING, &at)) != NULL;) {
        struct slice rest = r->value;

        for (struct line l; (l = take_line(&rest, true)).valid;)
            add_to_first_history(d, user_of(&l), l.rules);
    }
    for (uint64_t at = 0; (r = catalog_register_next(d->base, CATALOG_USER, &at)) != NULL;) {
        struct catalog_user user = catalog_users_unpack(r->value);

        add_to_first_history(d, r->name, user.rules);
        if (user.rules.len > 0 && user.birth == 0)
            write_user(d, r->name, (struct catalog_user){file_birth(r->name), user.rules});
    }
}

void catalog_users_conflicts(const struct catalog *c, char *out, size_t size)
{
    static const char more[] = ", ...";
    const struct catalog_register *r;
    size_t len = 0;

    ASSERT(size > LIMIT_ACL_NAME + sizeof more);
    out[0] = '\0';
    for (uint64_t at = 0; (r = catalog_register_next(c, CATALOG_HISTORY, &at)) != NULL;) {
        size_t gap = len > 0 ? 2 : 0;

        if (!history_unpack(r->value).in_conflict)
            continue;
        if (len + gap + r->name.len + sizeof more > size) {
            memcpy(out + len, more, sizeof more);
            return;
        }
        memcpy(out + len, more, gap);
        memcpy(out + len + gap, r->name.data, r->name.len);
        out[len += gap + r->name.len] = '\0';
    }
}
