/* Decides on the edit of one line, by the rule under "Edits of the files" in docs/security.md. */
#include "core/catalog/catalog_users_impl.h"

#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/planted.h"

/* The keys of a line's marks, to which a field is added. Release 0.4.0 has left a position under each word's digest instead. */
enum {
    MARK_POSITION =
        0, /* the user's last change when this node's last edit of the field was accepted */
    MARK_REFUSED = 4, /* while an edit is refused: pair_digest() of the field before that edit */
    MARKS = 8
};

struct edit {
    struct catalog_draft *d;
    struct history history;
    struct slice marks;
    struct rules old, wanted, current;
    bool edited[RULES_FIELDS], refused[RULES_FIELDS];
    bool
        is_overridden; /* requirepass was edited, but `wanted` is the aclfile's line for the default user */
    struct buf result;
};

static uint64_t find_mark(struct slice marks, uint64_t key)
{
    for (struct entry e; catalog_users_take_entry(&marks, &e);)
        if (e.key == key)
            return e.number;
    return 0;
}

static uint64_t position_of(const struct edit *e, enum rules_field f, uint64_t digest)
{
    return max_u64(find_mark(e->marks, MARK_POSITION + f), find_mark(e->marks, digest));
}

/* Of a field's value in a line, together with its value in force. */
static uint64_t pair_digest(const struct edit *e, const struct rules *line, enum rules_field f)
{
    uint8_t bytes[8];

    store_le64(bytes, line->digest[f]);
    return hash64_seed(bytes, sizeof bytes, e->current.digest[f]) | 1;
}

/* Did the line have the value in force before this edit, or before the refused edits that precede it? */
static bool starts_from_current(const struct edit *e, enum rules_field f)
{
    return e->old.digest[f] == e->current.digest[f] ||
           find_mark(e->marks, MARK_REFUSED + f) == pair_digest(e, &e->current, f);
}

/* For a value that is not in force. A node that has not followed its withdrawal may be reading an old file. */
static bool may_grant(const struct edit *e, enum rules_field f, uint64_t digest)
{
    struct entry last = catalog_users_last_event(&e->history, digest);
    bool withdrawn_by_file = last.key == digest;

    return last.number == 0 || COORD_BUG(CATALOG_REPEATS_EDIT) ||
           (withdrawn_by_file && starts_from_current(e, f) &&
            position_of(e, f, digest) >= last.number);
}

static void append(struct edit *e, struct slice words)
{
    if (words.len > 0 && buf_len(&e->result) > 0)
        catalog_draft_fail(e->d, buf_append(&e->result, " ", 1));
    if (words.len > 0)
        catalog_draft_fail(e->d, buf_append(&e->result, words.data, words.len));
}

/* Passwords. */

static bool has_password(const struct rules *r, struct slice word)
{
    return catalog_rules_has_word(r->text[RULES_PASSWORDS], word);
}

static bool is_new_password(const struct edit *e, struct slice word)
{
    return slice_has_prefix(word, slice_str("#")) && !has_password(&e->current, word) &&
           catalog_users_last_event(&e->history, catalog_rules_digest(word)).number == 0;
}

static bool adds_new_password(const struct edit *e)
{
    for (struct slice rest = e->wanted.text[RULES_PASSWORDS], w;
         catalog_rules_take_word(&rest, &w);)
        if (is_new_password(e, w))
            return true;
    return false;
}

static bool may_set_passwords(const struct edit *e)
{
    for (struct slice rest = e->wanted.text[RULES_PASSWORDS], w;
         catalog_rules_take_word(&rest, &w);)
        if (!has_password(&e->current, w) &&
            !may_grant(e, RULES_PASSWORDS, catalog_rules_digest(w)))
            return false;
    return true;
}

/* A withdrawn password in a line must not hold up the rotation of the others, nor leave the user without any. */
static void append_rotated_passwords(struct edit *e)
{
    size_t count = 0;

    for (struct slice rest = e->current.text[RULES_PASSWORDS], w;
         catalog_rules_take_word(&rest, &w);) {
        if (slice_has_prefix(w, slice_str("#")) &&
            (has_password(&e->wanted, w) || !has_password(&e->old, w))) {
            append(e, w);
            count++;
        }
    }
    for (struct slice rest = e->wanted.text[RULES_PASSWORDS], w;
         catalog_rules_take_word(&rest, &w);)
        if (is_new_password(e, w) && count++ < LIMIT_ACL_PASSWORDS)
            append(e, w);
    if (count == 0)
        append(e, e->current.text[RULES_PASSWORDS]);
}

/* Rights. */

/* Release 0.4.0 has recorded only words. Does the edit add or remove one as such a change did, unknown to this node? */
static bool repeats_older_change(const struct edit *e)
{
    struct slice rest = e->history.entries;
    struct rules_digests from, to;
    uint64_t newer = 0;
    bool repeats = false;

    catalog_draft_fail(e->d, catalog_rules_list_digests(e->current.text[RULES_RIGHTS], &from));
    catalog_draft_fail(e->d, catalog_rules_list_digests(e->wanted.text[RULES_RIGHTS], &to));
    for (struct entry c; !repeats && catalog_users_take_entry(&rest, &c);) {
        uint64_t word = c.key & ~RULES_FLAG_BITS;
        bool adds = c.key & EVENT_ADDS;

        newer = c.key == EVENT_WHOLE_RIGHTS ? c.number : newer;
        repeats = c.number != newer && catalog_rules_has_digest(&to, word) == adds &&
                  catalog_rules_has_digest(&from, word) != adds &&
                  c.number > position_of(e, RULES_RIGHTS, word);
    }
    free(from.at);
    free(to.at);
    return repeats;
}

/* A node may skip versions of the file, but no command. Rights that 0.4.0 has set may come from either. */
static bool has_rights_conflict(const struct edit *e)
{
    uint64_t current = e->current.digest[RULES_RIGHTS], change = 0;
    uint64_t position = position_of(e, RULES_RIGHTS, current);
    bool by_command = catalog_users_last_event(&e->history, current).key != (current | EVENT_ADDS);
    struct slice rest = e->history.entries;

    for (struct entry c; catalog_users_take_entry(&rest, &c);) {
        change = c.key == EVENT_WHOLE_RIGHTS ? c.number : change;
        by_command |= c.number == change && change > position && c.key & EVENT_BY_COMMAND;
    }
    return by_command && !starts_from_current(e, RULES_RIGHTS);
}

/* Are the wanted rights those in force, followed by rules such as "-set"? */
static bool only_adds_denials(const struct edit *e)
{
    struct slice rest = e->wanted.text[RULES_RIGHTS], own = e->current.text[RULES_RIGHTS];

    for (struct slice word, kept; catalog_rules_take_word(&rest, &word);)
        if (catalog_rules_take_word(&own, &kept) ? !slice_equal(word, kept)
                                                 : !slice_has_prefix(word, slice_str("-")))
            return false;
    return own.len == 0;
}

static bool may_set_rights(const struct edit *e)
{
    if (only_adds_denials(e))
        return true;
    return !has_rights_conflict(e) && may_grant(e, RULES_RIGHTS, e->wanted.digest[RULES_RIGHTS]) &&
           !repeats_older_change(e);
}

/* The user. */

static bool may_set_state(const struct edit *e)
{
    /* `on` must not enable the passwords or rights that the line was to replace. */
    return slice_equal(e->wanted.text[RULES_STATE], slice_str("off")) ||
           (!e->refused[RULES_PASSWORDS] && !e->refused[RULES_RIGHTS] &&
            may_grant(e, RULES_STATE, e->wanted.digest[RULES_STATE]));
}

static bool changes(const struct edit *e, enum rules_field f)
{
    return e->edited[f] && e->wanted.digest[f] != e->current.digest[f];
}

/* Half of an edit must not give anonymous clients the rights that a password protects. */
static void refuse_anonymous_rights(struct edit *e)
{
    bool keeps_other_rights =
        e->refused[RULES_RIGHTS] ||
        (e->is_overridden && e->wanted.digest[RULES_RIGHTS] != e->current.digest[RULES_RIGHTS]);

    if (keeps_other_rights && has_password(&e->wanted, slice_str("nopass")))
        e->refused[RULES_PASSWORDS] = changes(e, RULES_PASSWORDS);
    if (e->refused[RULES_PASSWORDS] && has_password(&e->current, slice_str("nopass")) &&
        !adds_new_password(e))
        e->refused[RULES_RIGHTS] = changes(e, RULES_RIGHTS) && !only_adds_denials(e);
}

static enum catalog_edit edit_user(struct edit *e)
{
    bool revives_password = changes(e, RULES_PASSWORDS) && !may_set_passwords(e);

    e->refused[RULES_PASSWORDS] = revives_password;
    e->refused[RULES_RIGHTS] = changes(e, RULES_RIGHTS) && !may_set_rights(e);
    refuse_anonymous_rights(e);
    e->refused[RULES_STATE] = changes(e, RULES_STATE) && !may_set_state(e);
    for (enum rules_field f = 0; f < RULES_FIELDS; f++) {
        bool replaces = changes(e, f) || COORD_BUG(CATALOG_EDIT_REPLACES_USER);

        if (f == RULES_PASSWORDS && e->refused[f])
            append_rotated_passwords(e);
        else
            append(e, replaces && !e->refused[f] ? e->wanted.text[f] : e->current.text[f]);
    }
    if (revives_password)
        return CATALOG_EDIT_OLD_PASSWORD;
    if (e->refused[RULES_RIGHTS] || e->refused[RULES_PASSWORDS])
        return has_rights_conflict(e) ? CATALOG_EDIT_CONFLICT : CATALOG_EDIT_OLD_RIGHTS;
    return e->refused[RULES_STATE] ? CATALOG_EDIT_TURNED_OFF : CATALOG_EDIT_APPLIED;
}

/* A new line with a new password is a new user, even if its name has been used before. */
static enum catalog_edit create_user(struct edit *e, struct slice rules)
{
    if (starts_from_current(e, RULES_STATE) && may_set_passwords(e) &&
        (adds_new_password(e) ||
         (may_grant(e, RULES_STATE, RULES_EXISTENCE) && may_set_state(e) && may_set_rights(e)))) {
        append(e, rules);
        return CATALOG_EDIT_APPLIED;
    }
    memcpy(e->refused, e->edited, sizeof e->refused);
    return CATALOG_EDIT_DELETED;
}

/* A refused edit counts again at each reading, unless the line is back to what it was, and the user has not changed either. */
static bool find_edited_fields(struct edit *e, struct slice rules)
{
    struct rules line = catalog_rules_split(rules);
    bool adds_or_removes = (rules.len == 0) != (e->old.text[RULES_STATE].len == 0), any = false;

    for (enum rules_field f = 0; f < RULES_FIELDS; f++) {
        uint64_t refused = find_mark(e->marks, MARK_REFUSED + f);

        e->edited[f] = refused != 0 ? refused != pair_digest(e, &line, f)
                                    : adds_or_removes || line.digest[f] != e->old.digest[f];
        any |= e->edited[f];
    }
    return any || adds_or_removes;
}

static void append_marks(const struct edit *e, uint64_t last_change, struct buf *out)
{
    struct slice rest = e->marks;

    for (struct entry m; catalog_users_take_entry(&rest, &m);)
        if (m.key >= MARKS)
            catalog_users_append_entry(e->d, m, out);
    for (enum rules_field f = 0; f < RULES_FIELDS; f++) {
        struct entry position = {MARK_POSITION + f, find_mark(e->marks, MARK_POSITION + f)};
        struct entry refusal = {MARK_REFUSED + f, find_mark(e->marks, MARK_REFUSED + f)};

        if (refusal.number == 0 || e->old.digest[f] == e->current.digest[f])
            refusal.number = pair_digest(e, &e->old, f);
        if (e->refused[f])
            catalog_users_append_entry(e->d, refusal, out);
        else if (e->edited[f])
            position.number = last_change;
        if (position.number != 0)
            catalog_users_append_entry(e->d, position, out);
    }
}

static uint64_t new_birth(const struct catalog_reader *reader, struct slice name)
{
    return is_default(name) ? CATALOG_DEFAULT_BIRTH
                            : hash64_seed(name.data, name.len, reader->seed) | UINT64_C(1) << 63;
}

void catalog_edit_apply(struct catalog_draft *d, const struct catalog_reader *reader,
                        const struct line *before, struct slice rules, struct slice wanted,
                        struct buf *marks)
{
    struct slice name = user_of(before), current = catalog_users_rules(d, name);
    struct edit e = {.d = d,
                     .history = catalog_users_history(d, name),
                     .marks = before->marks,
                     .old = catalog_rules_split(before->rules),
                     .wanted = catalog_rules_split(wanted),
                     .current = catalog_rules_split(current),
                     .is_overridden = before->name.len == 0 && !slice_equal(rules, wanted)};
    struct catalog_note note = {.name = name, .is_requirepass = before->name.len == 0};

    if (!reader->applies || !find_edited_fields(&e, rules)) {
        append_marks(&e, 0, marks);
        return;
    }
    if (note.is_requirepass && reader->locked_out && slice_equal(rules, wanted) &&
        adds_new_password(&e)) {
        append(&e, rules);
        note.outcome = CATALOG_EDIT_RESTORED;
    } else if (rules.len > 0) {
        note.outcome = current.len > 0 ? edit_user(&e) : create_user(&e, wanted);
    } else if (is_default(name)) {
        append(&e, current);
        memset(e.edited, 0, sizeof e.edited);
        note.outcome =
            slice_equal(current, wanted) ? CATALOG_EDIT_APPLIED : CATALOG_EDIT_DEFAULT_STAYS;
    }
    bool differs = !slice_equal(buf_slice(&e.result), current);

    for (enum rules_field f = 0; f < RULES_FIELDS; f++)
        note.refused[f] = e.refused[f] ? e.wanted.text[f] : slice_str("");
    if (reader->note != NULL && (differs || note.outcome >= CATALOG_EDIT_REFUSED))
        reader->note(reader->context, &note);
    append_marks(&e, e.history.last + differs, marks);
    if (differs)
        catalog_users_change(
            d, name, (struct catalog_user){new_birth(reader, name), buf_slice(&e.result)}, 0);
    buf_free(&e.result);
}

bool catalog_edit_is_refused(const struct line *l, struct slice current)
{
    for (enum rules_field f = 0; f < RULES_FIELDS; f++)
        if (find_mark(l->marks, MARK_REFUSED + f) != 0 &&
            catalog_rules_split(l->rules).digest[f] != catalog_rules_split(current).digest[f])
            return true;
    return false;
}
