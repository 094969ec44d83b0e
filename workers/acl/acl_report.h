/* What the log and a failed reload say about the edits of a node's files. Health repeats a failure, so no text has the hash of a
 * password. Makes no system call. */
#ifndef CLOCKWISE_WORKERS_ACL_ACL_REPORT_H
#define CLOCKWISE_WORKERS_ACL_ACL_REPORT_H

#include "core/catalog/catalog_users.h"

#define ACL_REPORT_TEXT 400

/* All zero is empty. */
struct acl_report {
    struct buf lines; /* for the log */
    uint32_t refusals;
    char failure[ACL_REPORT_TEXT]; /* the first refusal, with its remedy */
};

/* `note` of struct catalog_reader. */
void acl_report_note(void *report, const struct catalog_note *note);
void acl_report_clear(struct acl_report *r);

#endif
