/* Decides what happens to each user of a backup, and sends the commands. See restore_users.h. */
#include "tools/backup/restore/restore_users.h"

#include "base/err.h"
#include "tools/backup/cluster/backup_users.h"

#include <stdio.h>

/* This is no rule. A command that ends with it changes nothing, and its error names the first wrong rule. */
#define CHECK_ONLY "check-only"
#define RULE_ERROR "ERR Error in ACL SETUSER modifier '"

#define DELETE_BATCH 100

static bool is_own(const struct restore_users *r, const struct user *user)
{
    return slice_equal(user->name, slice_str(r->own_name));
}

static bool is_default(const struct user *user)
{
    return slice_equal(user->name, slice_str("default"));
}

static bool is_open(const struct user *user)
{
    return user != NULL && user_list_has_rule(user, "on") && user_list_has_rule(user, "nopass");
}

static bool accepts(const struct user *user, const char *password)
{
    char rule[USER_LIST_HASH_RULE];

    if (user_list_has_rule(user, "nopass"))
        return true;
    if (password == NULL)
        return false;
    user_list_hash_rule(password, rule);
    return user_list_has_rule(user, rule);
}

enum restore_users_action restore_users_decide(const struct restore_users *r,
                                               const struct user *user)
{
    const struct user *present = user_list_find(&r->cluster, user->name);
    const char *password = r->job->conf->password;

    if (present != NULL && slice_equal(present->rules, user->rules))
        return RESTORE_USERS_SAME;
    /* A node that listens beyond loopback would refuse this, and any other would admit everybody. */
    if (is_default(user) && is_open(user) && password != NULL && !is_open(present))
        return RESTORE_USERS_KEEP_PASSWORD;
    if (!is_own(r, user))
        return RESTORE_USERS_WRITE;
    /* To add the right instead would give it to all who know the backup's passwords. */
    if (!user_list_may_change_users(user))
        return RESTORE_USERS_KEEP_RIGHTS;
    if (accepts(user, password))
        return RESTORE_USERS_WRITE;
    return password != NULL && user_list_count_passwords(user) < LIMIT_ACL_PASSWORDS
               ? RESTORE_USERS_WRITE_LOGIN
               : RESTORE_USERS_KEEP_LOGIN;
}

static bool writes(enum restore_users_action action)
{
    return action == RESTORE_USERS_WRITE || action == RESTORE_USERS_WRITE_LOGIN;
}

bool restore_users_is_extra(const struct restore_users *r, const struct user *user)
{
    return !is_default(user) && user_list_find(&r->job->archive.users, user->name) == NULL;
}

static bool deletes(const struct restore_users *r, const struct user *user)
{
    return r->deletes_others && restore_users_is_extra(r, user) && !is_own(r, user);
}

/* Commands. */

static void begin_command(struct job *job, const char *subcommand, size_t more)
{
    pipeline_begin(&job->node, 2 + more);
    pipeline_text(&job->node, "ACL");
    pipeline_text(&job->node, subcommand);
}

/* `last` is one more rule, or NULL. */
static void queue_setuser(struct job *job, const struct user *user, const char *last)
{
    size_t count = last != NULL;

    for (struct slice rest = user->rules, rule; user_list_take_rule(&rest, &rule);)
        count++;
    begin_command(job, "SETUSER", 2 + count);
    pipeline_word(&job->node, user->name);
    pipeline_text(&job->node, "reset");
    for (struct slice rest = user->rules, rule; user_list_take_rule(&rest, &rule);)
        pipeline_word(&job->node, rule);
    if (last != NULL)
        pipeline_text(&job->node, last);
}

static bool read_cluster(struct restore_users *r)
{
    user_list_free(&r->cluster);
    buf_clear(&r->cluster_text);
    if (!backup_users_list(r->job, &r->cluster_text, &r->cluster_known))
        return false;
    int rc = user_list_parse(buf_slice(&r->cluster_text), &r->cluster);

    if (rc == -ERR_NOMEM)
        return job_fail(r->job, "out of memory");
    return rc == 0 || job_unexpected_reply(r->job);
}

/* The node knows better than the options, because a rescue password logs in as a user of its own. */
static bool read_own_name(struct restore_users *r)
{
    const struct resp_client_conf *conf = r->job->conf;
    const struct reply *reply;
    struct slice name =
        slice_str(conf->user != NULL && conf->password != NULL ? conf->user : "default");

    begin_command(r->job, "WHOAMI", 0);
    if (!job_read(r->job, &r->job->node, &reply))
        return false;
    if (reply_is_error(reply, "NOAUTH")) {
        r->job->status = STATUS_UNREACHABLE;
        return job_fail(r->job, "%s: %s", r->job->node.address, r->job->error);
    }
    if (reply->type != REPLY_ERROR)
        name = reply->text;
    snprintf(r->own_name, sizeof r->own_name, "%.*s", (int)name.len, (const char *)name.data);
    return true;
}

/* No user has an empty name, so this changes nothing. Unlike ACL DRYRUN, it needs no further right. */
static bool probe(struct job *job, const char *subcommand, bool *allowed)
{
    const struct reply *reply;

    begin_command(job, subcommand, 1);
    pipeline_text(&job->node, "");
    if (!job_read(job, &job->node, &reply))
        return false;
    *allowed = !reply_is_error(reply, "NOPERM");
    return true;
}

/* Checks. */

static bool check_deletions(const struct restore_users *r)
{
    bool needed = false, allowed = true;

    if (!r->deletes_others)
        return true;
    if (r->job->archive.users_state != ARCHIVE_USERS_ALL)
        return job_fail(r->job, "--replace-users needs a backup that has all users");
    for (uint32_t i = 0; i < r->cluster.count; i++)
        needed |= deletes(r, &r->cluster.users[i]);
    if (needed && !probe(r->job, "DELUSER", &allowed))
        return false;
    return (allowed && r->cluster_known) ||
           job_fail(r->job, "--replace-users needs +acl|list and +acl|deluser for user %s",
                    r->own_name);
}

static bool check_count(const struct restore_users *r)
{
    const struct user_list *backup = &r->job->archive.users;
    uint32_t added = 0, staying = 0;

    for (uint32_t i = 0; i < backup->count; i++)
        added += user_list_find(&r->cluster, backup->users[i].name) == NULL;
    for (uint32_t i = 0; i < r->cluster.count; i++)
        staying += !deletes(r, &r->cluster.users[i]);
    return added == 0 || added + staying <= LIMIT_ACL_USERS ||
           job_fail(r->job,
                    "the cluster would have %u users, but the limit is %d. Delete some first, or "
                    "pass %s",
                    added + staying, LIMIT_ACL_USERS,
                    r->deletes_others ? "--skip-users instead" : "--replace-users or --skip-users");
}

/* The backup may come from a release that knows more rules. */
static bool check_rules(const struct restore_users *r)
{
    struct job *job = r->job;
    const struct user_list *backup = &job->archive.users;
    const struct reply *reply;

    for (const struct user *u = backup->users; u < backup->users + backup->count; u++) {
        if (!writes(restore_users_decide(r, u)))
            continue;
        queue_setuser(job, u, CHECK_ONLY);
        if (!job_read(job, &job->node, &reply))
            return false;
        /* The cluster cannot judge now. It may have recovered when the data is loaded. */
        if (!reply_is_error(reply, RULE_ERROR))
            return true;
        if (!reply_is_error(reply, RULE_ERROR CHECK_ONLY "'"))
            return job_fail(job,
                            "the cluster refuses the backup's user %.*s: %s. Pass --skip-users to "
                            "restore only the data",
                            (int)u->name.len, (const char *)u->name.data, job->error);
    }
    return true;
}

bool restore_users_check(struct restore_users *r)
{
    bool allowed;

    if (r->skip == RESTORE_USERS_IN_SERVICE)
        return read_own_name(r) && read_cluster(r);
    if (r->skip != RESTORE_USERS_NOT_SKIPPED)
        return true;
    if (!read_own_name(r) || !probe(r->job, "SETUSER", &allowed))
        return false;
    if (!allowed) {
        r->skip = RESTORE_USERS_DENIED;
        return true;
    }
    return read_cluster(r) && check_deletions(r) && check_count(r) && check_rules(r);
}

/* Changes. Each command may be repeated, also after UNKNOWN. */

static bool delete_batch(struct job *job, const struct slice *names, uint32_t count)
{
    const struct reply *reply;

    job->failing_since_us = 0;
    do {
        begin_command(job, "DELUSER", count);
        for (uint32_t i = 0; i < count; i++)
            pipeline_word(&job->node, names[i]);
        if (!job_read(job, &job->node, &reply))
            return false;
    } while (reply->type == REPLY_ERROR && job_retry(job, "cannot delete users"));
    return reply->type != REPLY_ERROR;
}

static bool delete_others(struct restore_users *r)
{
    struct slice names[DELETE_BATCH];

    for (uint32_t i = 0, count = 0; i < r->cluster.count; i++) {
        if (deletes(r, &r->cluster.users[i]))
            names[count++] = r->cluster.users[i].name;
        if (count == 0 || (count < DELETE_BATCH && i + 1 < r->cluster.count))
            continue;
        if (!delete_batch(r->job, names, count))
            return false;
        r->deleted += count;
        count = 0;
    }
    return true;
}

static bool restore_user(struct restore_users *r, const struct user *user)
{
    struct job *job = r->job;
    enum restore_users_action action = restore_users_decide(r, user);
    char login[USER_LIST_HASH_RULE], subject[LIMIT_ACL_NAME + 32];
    const struct reply *reply;

    if (!writes(action)) {
        r->unchanged += action == RESTORE_USERS_SAME;
        r->kept += action != RESTORE_USERS_SAME;
        return true;
    }
    if (action == RESTORE_USERS_WRITE_LOGIN)
        user_list_hash_rule(job->conf->password, login);
    snprintf(subject, sizeof subject, "cannot restore user %.*s", (int)user->name.len,
             (const char *)user->name.data);
    job->failing_since_us = 0;
    do {
        queue_setuser(job, user, action == RESTORE_USERS_WRITE_LOGIN ? login : NULL);
        if (!job_read(job, &job->node, &reply))
            return false;
    } while (reply->type == REPLY_ERROR && job_retry(job, subject));
    r->written += reply->type != REPLY_ERROR;
    return reply->type != REPLY_ERROR;
}

bool restore_users_apply_others(struct restore_users *r)
{
    const struct user_list *backup = &r->job->archive.users;

    if (r->skip != RESTORE_USERS_NOT_SKIPPED)
        return true;
    /* Loading the data may have taken hours. */
    if (!read_cluster(r))
        return false;
    restore_users_announce(r);
    /* Deletions come first, because they make room below the limit. */
    if (!delete_others(r))
        return false;
    for (const struct user *u = backup->users; u < backup->users + backup->count; u++)
        if (!is_own(r, u) && !restore_user(r, u))
            return false;
    return true;
}

bool restore_users_apply_own(struct restore_users *r)
{
    const struct user *own = user_list_find(&r->job->archive.users, slice_str(r->own_name));

    return r->skip != RESTORE_USERS_NOT_SKIPPED || own == NULL || restore_user(r, own);
}

void restore_users_close(struct restore_users *r)
{
    user_list_free(&r->cluster);
    buf_free(&r->cluster_text);
}
