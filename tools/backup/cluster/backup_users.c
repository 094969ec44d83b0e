/* Reads the users from a cluster or from a stopped node's catalog. See backup_users.h. */
#include "tools/backup/cluster/backup_users.h"

#include "core/catalog/catalog_register.h"

/* A register's value starts with this number, which only tells a user from an earlier one of its name. */
#define BIRTH_BYTES 8

bool backup_users_list(struct job *job, struct buf *text, bool *allowed)
{
    const struct reply *list;

    job->failing_since_us = 0;
    do {
        pipeline_command(&job->node, 2, (struct slice[]){slice_str("ACL"), slice_str("LIST")});
        if (!job_read(job, &job->node, &list))
            return false;
        *allowed = !reply_is_error(list, "NOPERM");
        if (!*allowed)
            return true;
        if (list->type == REPLY_ERROR && !job_retry(job, "cannot read the users"))
            return false;
    } while (list->type == REPLY_ERROR);
    if (list->type != REPLY_ARRAY || list->number == 0)
        return job_unexpected_reply(job);
    const struct reply *line = list + 1;

    for (int64_t i = 0; i < list->number; i++, line = reply_next(line))
        if (buf_append(text, line->text.data, line->text.len) != 0 ||
            buf_append(text, "\n", 1) != 0)
            return job_fail(job, "out of memory");
    return true;
}

bool backup_users_copy(struct job *job)
{
    bool allowed = false;

    if (!job->skips_users && !backup_users_list(job, &job->archive.users_text, &allowed))
        return false;
    return job_archive_ok(
        job, archive_set_users(&job->archive, allowed ? ARCHIVE_USERS_ALL : ARCHIVE_USERS_DENIED));
}

bool backup_users_copy_catalog(struct job *job, const struct catalog *catalog, bool ordered)
{
    const struct catalog_register *r;

    if (job->skips_users)
        return job_archive_ok(job, archive_set_users(&job->archive, ARCHIVE_USERS_DENIED));
    for (uint64_t at = 0; (r = catalog_register_next(catalog, CATALOG_USER, &at)) != NULL;)
        if (r->value.len > BIRTH_BYTES &&
            buf_printf(&job->archive.users_text, "user %.*s %.*s\n", (int)r->name.len,
                       (const char *)r->name.data, (int)(r->value.len - BIRTH_BYTES),
                       (const char *)r->value.data + BIRTH_BYTES) != 0)
            return job_fail(job, "out of memory");
    /* Without this register, the node had not received the cluster's users yet. */
    bool all =
        ordered && catalog_register_value(catalog, CATALOG_USER, slice_str("default")).len > 0;

    return job_archive_ok(
        job, archive_set_users(&job->archive, all ? ARCHIVE_USERS_ALL : ARCHIVE_USERS_CHANGED));
}

bool backup_users_are_denied(const struct job *job, enum archive_users state)
{
    return state == ARCHIVE_USERS_DENIED && !job->skips_users;
}

void backup_users_warn(struct job *job)
{
    if (job->skips_users)
        return;
    switch (job->archive.users_state) {
    case ARCHIVE_USERS_UNRECORDED:
        job_warn(job, "this backup has no users, because a release before 0.4.0 made it");
        break;
    case ARCHIVE_USERS_DENIED:
        job_warn(job, "the users are left out of this backup, because it was made with "
                      "--skip-users, or by a user without +acl|list");
        break;
    case ARCHIVE_USERS_DAMAGED:
        job_warn(job, "the users are left out of this backup, because the node's catalog file was "
                      "damaged, and could have held withdrawn passwords");
        break;
    case ARCHIVE_USERS_CHANGED:
        job_warn(job, "this backup lacks the users that only requirepass and aclfile defined, and "
                      "does not record which of those were deleted");
        break;
    case ARCHIVE_USERS_ALL:
        break;
    }
}
