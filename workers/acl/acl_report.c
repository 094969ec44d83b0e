/* See acl_report.h. */
#include "workers/acl/acl_report.h"

#include <stdio.h>

#define APPLIED_BYTES 4096

/* Of a name and rights in a printed command. A longer one might be cut off, and would then allow too much. */
#define COMMAND_BYTES 100

#define TEXT(slice) (int)(slice).len, (const char *)(slice).data

static const char *const outcomes[] = {
    [CATALOG_EDIT_APPLIED] = "is applied to the cluster",
    [CATALOG_EDIT_RESTORED] =
        "restores all its rights, because no user was left who may change users",
    [CATALOG_EDIT_CONFLICT] = "is skipped: its rights were also changed outside this file",
    [CATALOG_EDIT_OLD_RIGHTS] = "is skipped: these rights were replaced earlier",
    [CATALOG_EDIT_OLD_PASSWORD] = "is skipped: it brings back a withdrawn password, or nopass",
    [CATALOG_EDIT_TURNED_OFF] = "is skipped: the user was turned off",
    [CATALOG_EDIT_DELETED] = "is skipped: the user was deleted",
    [CATALOG_EDIT_DEFAULT_STAYS] = "is skipped: this user keeps its rules without a line"};

static void print_remedy(const struct catalog_note *n, char *out, size_t size)
{
    struct slice rights = n->refused[RULES_RIGHTS];

    if (n->outcome == CATALOG_EDIT_DEFAULT_STAYS)
        snprintf(out, size, ". To change them, run ACL SETUSER default. Then reload");
    else if (n->is_requirepass)
        snprintf(out, size,
                 ". Choose a new requirepass, or apply this one with CONFIG SET requirepass or ACL "
                 "SETUSER default. Then reload");
    else if (n->outcome == CATALOG_EDIT_OLD_PASSWORD || n->outcome == CATALOG_EDIT_DELETED ||
             n->name.len + rights.len > COMMAND_BYTES)
        snprintf(out, size,
                 ". Correct the line, or apply it with ACL SETUSER: give the name, reset, and the "
                 "line's rules. Then reload");
    else
        snprintf(out, size, ". Undo it, or run \"ACL SETUSER %.*s%s%s%.*s\". Then reload",
                 TEXT(n->name), n->refused[RULES_STATE].len > 0 ? " on" : "",
                 rights.len > 0 ? " resetkeys alldbs clearselectors " : "", TEXT(rights));
}

void acl_report_note(void *report, const struct catalog_note *note)
{
    struct acl_report *r = report;
    char text[ACL_REPORT_TEXT];
    size_t len = strlen(r->failure);

    snprintf(text, sizeof text, "the edit of user %.*s in this node's files %s", TEXT(note->name),
             outcomes[note->outcome]);
    if (note->outcome >= CATALOG_EDIT_REFUSED) {
        print_remedy(note, text + strlen(text), sizeof text - strlen(text));
        if (++r->refusals <= 2)
            snprintf(r->failure + len, sizeof r->failure - len, "%s",
                     r->refusals == 1 ? text : ". The log names more users");
    }
    if (buf_len(&r->lines) < APPLIED_BYTES || note->outcome != CATALOG_EDIT_APPLIED)
        (void)buf_printf(&r->lines, "%s\n", text);
}

void acl_report_clear(struct acl_report *r)
{
    buf_free(&r->lines);
    *r = (struct acl_report){0};
}
