/* The registers behind catalog_users.h. Numbers are varints, and strings follow their lengths.
 *
 *   CATALOG_USER     by name: a birth(8), then the rules. A new birth closes the user's connections.
 *   CATALOG_HISTORY  by name: the number of the last change; 1 if the first files were in conflict, else 0; then entries, oldest
 *                    first. Each has a digest of catalog_rules.h with EVENT bits, and the number of its change.
 *   CATALOG_READING  by node ID: a struct line for requirepass, and one for each user, sorted by name
 *   entry            a key(8), and a number
 *
 * Release 0.4.0 has written the same formats, with fewer keys. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_USERS_IMPL_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_USERS_IMPL_H

#include "core/catalog/catalog_users.h"

enum { EVENT_ADDS = 1, EVENT_BY_COMMAND = 2 };

/* The first entry of a change of rights. Those of 0.4.0 lack it, and have no digest of the rights as a whole. */
#define EVENT_WHOLE_RIGHTS 0

struct entry {
    uint64_t key, number;
};

struct history {
    uint64_t last, in_conflict;
    struct slice entries;
};

struct line {
    bool valid;
    struct slice name;  /* empty for requirepass */
    struct slice rules; /* empty if the file has dropped the user */
    uint64_t joined;    /* the user's last change at the node's first reading */
    struct slice marks; /* entries: see catalog_edit.c */
};

static inline bool is_default(struct slice name)
{
    return slice_equal(name, slice_str(CATALOG_DEFAULT_USER));
}

static inline struct slice user_of(const struct line *l)
{
    return l->name.len > 0 ? l->name : slice_str(CATALOG_DEFAULT_USER);
}

static inline bool is_nopass(struct slice rules)
{
    return slice_equal(catalog_rules_split(rules).text[RULES_PASSWORDS], slice_str("nopass"));
}

/* catalog_users.c. The results are valid until the draft changes that user. */

struct slice catalog_users_rules(const struct catalog_draft *d, struct slice name);
struct history catalog_users_history(const struct catalog_draft *d, struct slice name);

/* The last entry about a digest. Its number is 0 if the user has never had that value. */
struct entry catalog_users_last_event(const struct history *h, uint64_t digest);

/* `author` is EVENT_BY_COMMAND, or 0 for a file. */
void catalog_users_change(struct catalog_draft *d, struct slice name, struct catalog_user user,
                          uint64_t author);

bool catalog_users_take_entry(struct slice *rest, struct entry *e);
void catalog_users_append_entry(struct catalog_draft *d, struct entry e, struct buf *out);

/* From a reading, or else from `users` of struct catalog_files. */
struct line catalog_users_take_line(struct slice *rest, bool is_reading);

/* catalog_edit.c. */

/* The line `before` now says `rules`. Give the edited fields their values in `wanted`, and append the line's new marks. */
void catalog_edit_apply(struct catalog_draft *d, const struct catalog_reader *reader,
                        const struct line *before, struct slice rules, struct slice wanted,
                        struct buf *marks);

/* Was an edit of this line refused, and does the user still differ from it? */
bool catalog_edit_is_refused(const struct line *l, struct slice current);

#endif
