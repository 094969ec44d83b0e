/* Finds the users whose lines in the nodes' files are not in force, for health. */
#include "core/catalog/catalog_users_impl.h"

#include "base/varint.h"

/* A cursor in a node's reading. */
struct cursor {
    struct line requirepass, line;
    struct slice rest;
};

static void add_name(char list[CATALOG_STATUS_NAMES], struct slice name)
{
    static const char more[] = ", ...";
    size_t len = strlen(list), gap = len > 0 ? 2 : 0;

    if (len >= strlen(more) && strcmp(list + len - strlen(more), more) == 0)
        return;
    memcpy(list + len, more, sizeof more);
    if (len + gap + name.len + sizeof more <= CATALOG_STATUS_NAMES) {
        memcpy(list + len + gap, name.data, name.len);
        list[len + gap + name.len] = '\0';
    }
}

static struct line seek(struct cursor *c, struct slice name)
{
    while (c->line.valid && slice_compare(c->line.name, name) < 0)
        c->line = catalog_users_take_line(&c->rest, true);
    return c->line.valid && slice_equal(c->line.name, name) ? c->line : (struct line){0};
}

/* The first change of 0.4.0 names no authors. What it has beyond the files of a node that took part comes from elsewhere. */
static bool is_from_file(const struct cursor *c, const struct history *h, uint64_t digest)
{
    struct entry last = catalog_users_last_event(h, digest);

    return !(last.key & EVENT_BY_COMMAND) && last.number > (c->requirepass.joined == 0 ? 1u : 0u);
}

/* Does the user differ from this node's files in a way that no command explains? */
static bool has_drifted(const struct catalog_draft *d, struct cursor *c, struct slice name)
{
    struct slice rules = seek(c, name).rules, current = catalog_users_rules(d, name);
    struct history h = catalog_users_history(d, name);
    struct rules_digests line = {0}, user = {0};
    bool drifted = false;

    if (is_default(name) && (rules.len == 0 || (slice_equal(current, c->requirepass.rules) &&
                                                c->requirepass.marks.len > 0)))
        rules = c->requirepass.rules;
    if (slice_equal(rules, current))
        return false;
    if (rules.len == 0)
        return is_from_file(c, &h, RULES_EXISTENCE);
    uint64_t rights = catalog_rules_split(rules).digest[RULES_RIGHTS];

    if (catalog_rules_list_digests(rules, &line) == 0 &&
        catalog_rules_list_digests(current, &user) == 0) {
        for (size_t i = 0; !drifted && i < user.count; i++)
            drifted =
                !catalog_rules_has_digest(&line, user.at[i]) && is_from_file(c, &h, user.at[i]);
        /* The user has never had this word, or a file has withdrawn it. */
        for (size_t i = 0; !drifted && i < line.count; i++)
            drifted = line.at[i] != rights && !catalog_rules_has_digest(&user, line.at[i]) &&
                      (catalog_users_last_event(&h, line.at[i]).key & RULES_FLAG_BITS) == 0;
    }
    free(line.at);
    free(user.at);
    return drifted;
}

static void check_user(const struct catalog_draft *d, struct cursor *all, size_t count,
                       struct slice name, struct catalog_status *out)
{
    struct slice current = catalog_users_rules(d, name);
    struct line own = seek(&all[0], name);
    bool drifted = all[0].requirepass.valid;

    if (catalog_users_history(d, name).in_conflict)
        add_name(out->conflicts, name);
    if (catalog_edit_is_refused(&own, current) ||
        (is_default(name) && catalog_edit_is_refused(&all[0].requirepass, current))) {
        add_name(out->refused, name);
        return;
    }
    for (size_t i = 0; drifted && i < count; i++)
        drifted = !all[i].requirepass.valid || has_drifted(d, &all[i], name);
    if (drifted)
        add_name(out->drifted, name);
}

void catalog_drift_find(const struct catalog *c, const struct slice *nodes, size_t count,
                        struct slice names, struct catalog_status *out)
{
    const struct catalog_draft d = {.base = c};
    struct cursor all[LIMIT_MEMBERS];
    struct slice next = {0};

    ASSERT(count > 0 && count <= LIMIT_MEMBERS);
    for (size_t i = 0; i < count; i++) {
        all[i].rest = catalog_register_value(c, CATALOG_READING, nodes[i]);
        all[i].requirepass = catalog_users_take_line(&all[i].rest, true);
        all[i].line = catalog_users_take_line(&all[i].rest, true);
    }
    out->conflicts[0] = out->refused[0] = out->drifted[0] = '\0';
    for (bool has_next = varint_take_string(&names, &next); has_next || all[0].line.valid;) {
        int order = !has_next ? -1 : !all[0].line.valid ? 1 : slice_compare(all[0].line.name, next);

        check_user(&d, all, count, order < 0 ? all[0].line.name : next, out);
        if (order <= 0)
            all[0].line = catalog_users_take_line(&all[0].rest, true);
        if (order >= 0)
            has_next = varint_take_string(&names, &next);
    }
}
