/* Tells the operator what a restore does with the users, and which command finishes the job. See restore_users.h. */
#include "base/shell.h"
#include "tools/backup/format/point_time.h"
#include "tools/backup/restore/restore_users.h"
#include "tools/lib_secret.h"

#include <stdio.h>

/* Messages are built without checks. Without memory, a message is cut short. */
static const char *text_of(struct buf *text)
{
    return buf_append(text, "", 1) == 0 ? (const char *)buf_head(text) : "(out of memory)";
}

static void add_name(struct buf *list, const struct user *user)
{
    (void)buf_printf(list, "%s%.*s", buf_len(list) > 0 ? ", " : "", (int)user->name.len,
                     (const char *)user->name.data);
}

/* Commands for the shell. */

static void add_word(struct buf *command, const char *word)
{
    (void)buf_printf(command, " %s", SHELL_QUOTED(word));
}

static void add_option(struct buf *command, const char *option, const char *value)
{
    if (value == NULL || value[0] == 0)
        return;
    add_word(command, option);
    add_word(command, value);
}

static void add_connection(struct buf *command, const struct resp_client_conf *conf)
{
    if (conf->socket != NULL) {
        add_option(command, "-s", conf->socket);
        return;
    }
    add_option(command, "-h", conf->host);
    add_option(command, "-p", conf->port);
    if (!conf->tls)
        return;
    add_word(command, conf->insecure ? "--insecure" : "--tls");
    add_option(command, "--cacert", conf->ca);
    add_option(command, "--cert", conf->cert);
    add_option(command, "--key", conf->key);
    add_option(command, "--sni", conf->server_name);
}

/* Print the command that restores only the users. It logs in as `user`, or as the operator did if that is NULL. */
static void print_command(const struct restore_users *r, const char *user, bool deletes_others)
{
    const struct resp_client_conf *conf = r->job->conf;
    struct buf command = {0};

    add_connection(&command, conf);
    add_option(&command, "--user", user != NULL ? user : conf->user);
    (void)buf_printf(&command, " restore --users-only%s", deletes_others ? " --replace-users" : "");
    if (r->job->archive.packs != NULL)
        add_option(&command, "--at",
                   point_time_format(r->job->archive.started_ms, (char[POINT_TIME_TEXT]){0}));
    add_word(&command, secret_is_in(r->job->archive.path) ? "ARCHIVE" : r->job->archive.path);
    fprintf(stderr, "  %sclockwise%s\n",
            user != NULL || conf->password != NULL ? "CLOCKWISE_PASSWORD=... " : "",
            text_of(&command));
    buf_free(&command);
}

/* Before the changes. */

void restore_users_announce(const struct restore_users *r)
{
    const struct user_list *backup = &r->job->archive.users;
    struct buf names = {0};

    for (const struct user *u = backup->users; u < backup->users + backup->count; u++) {
        enum restore_users_action action = restore_users_decide(r, u);

        if (action == RESTORE_USERS_WRITE || action == RESTORE_USERS_WRITE_LOGIN)
            add_name(&names, u);
    }
    if (buf_len(&names) > 0)
        job_warn(r->job,
                 "these users get the passwords and rights that they had at the backup: %s. If you "
                 "have withdrawn any since, withdraw them again",
                 text_of(&names));
    buf_free(&names);
}

/* Afterwards. */

static bool can_finish(const struct restore_users *r, const struct user *user)
{
    return user_list_may_change_users(user) &&
           restore_users_decide(r, user) != RESTORE_USERS_KEEP_PASSWORD &&
           (user_list_count_passwords(user) > 0 || user_list_has_rule(user, "nopass"));
}

/* A user of the backup that can restore the operator's own. It prefers that one, which may be NULL. */
static const struct user *find_administrator(const struct restore_users *r, const struct user *own)
{
    const struct user_list *backup = &r->job->archive.users;

    if (own != NULL && can_finish(r, own))
        return own;
    for (size_t i = 0; i < backup->count; i++)
        if (can_finish(r, &backup->users[i]))
            return &backup->users[i];
    return NULL;
}

/* Logging in as a user of the backup proves that the operator no longer needs what was kept. */
static void warn_of_own_user(const struct restore_users *r, const struct user *own,
                             const char *what)
{
    const struct user *administrator = find_administrator(r, own);
    char name[LIMIT_ACL_NAME + 1];

    if (administrator == NULL && r->job->archive.packs != NULL) {
        job_warn(r->job,
                 "user %s %s. No user of the recovery point can log in and change users, so change "
                 "it with ACL SETUSER",
                 r->own_name, what);
        return;
    }
    if (administrator == NULL) {
        job_warn(r->job,
                 "user %s %s. No user of the backup can log in and change users. Their rules are "
                 "in %s/" ARCHIVE_USERS_FILE ": apply what you need with ACL SETUSER",
                 r->own_name, what, secret_hide(r->job->archive.path));
        return;
    }
    snprintf(name, sizeof name, "%.*s", (int)administrator->name.len,
             (const char *)administrator->name.data);
    job_warn(r->job, "user %s %s. To finish, run this with the password that %s had at the backup:",
             r->own_name, what, name);
    print_command(r, name, r->deletes_others);
}

static void report_user(const struct restore_users *r, const struct user *user)
{
    switch (restore_users_decide(r, user)) {
    case RESTORE_USERS_WRITE_LOGIN:
        warn_of_own_user(r, user,
                         "still accepts the password that you logged in with, so that you are not "
                         "locked out. The backup does not have that password");
        break;
    case RESTORE_USERS_KEEP_LOGIN:
        warn_of_own_user(r, user,
                         r->job->conf->password == NULL
                             ? "is not restored, and still needs no password, so that you are not "
                               "locked out"
                             : "is not restored, and still accepts the password that you logged in "
                               "with, so that you are not locked out");
        break;
    case RESTORE_USERS_KEEP_RIGHTS:
        warn_of_own_user(r, user,
                         "is not restored, and keeps its present passwords and rights. You are "
                         "logged in as it, and in the backup it is off or may not change users");
        break;
    case RESTORE_USERS_KEEP_PASSWORD:
        job_warn(r->job,
                 "user default is not restored, because the backup's needs no password. If all "
                 "nodes listen only on loopback, this command restores it: ACL SETUSER default "
                 "reset %.*s",
                 (int)user->rules.len, (const char *)user->rules.data);
        break;
    case RESTORE_USERS_SAME:
    case RESTORE_USERS_WRITE:
        break;
    }
}

static void report_extra_users(const struct restore_users *r)
{
    const struct user *own = user_list_find(&r->cluster, slice_str(r->own_name));
    struct buf names = {0};

    if (!r->cluster_known) {
        job_warn(r->job,
                 "users that are not in the backup stay. User %s needs +acl|list to name them",
                 r->own_name);
        return;
    }
    if (r->deletes_others) {
        if (own != NULL && restore_users_is_extra(r, own))
            warn_of_own_user(r, NULL,
                             "is not in the backup, but stays, because you are logged in as it");
        return;
    }
    for (const struct user *u = r->cluster.users; u < r->cluster.users + r->cluster.count; u++)
        if (restore_users_is_extra(r, u))
            add_name(&names, u);
    bool complete = r->job->archive.users_state == ARCHIVE_USERS_ALL;

    if (buf_len(&names) > 0) {
        job_warn(r->job, "these users are not in the backup, and stay: %s%s", text_of(&names),
                 complete ? ". To delete them, run:" : "");
        if (complete)
            print_command(r, NULL, true);
    }
    buf_free(&names);
}

/* False if the cluster has all users of the backup already. */
static bool report_in_service(const struct restore_users *r)
{
    const struct user_list *backup = &r->job->archive.users;
    struct buf names = {0};

    for (const struct user *u = backup->users; u < backup->users + backup->count; u++)
        if (restore_users_decide(r, u) != RESTORE_USERS_SAME)
            add_name(&names, u);
    bool differs = buf_len(&names) > 0;

    if (differs) {
        job_warn(r->job,
                 "the users are left out, because the cluster had keys, and may have withdrawn "
                 "passwords since the backup. To restore %s all the same, run:",
                 text_of(&names));
        print_command(r, NULL, false);
    }
    buf_free(&names);
    return differs;
}

/* Returns the text for the summary. */
static const char *report_skipped(const struct restore_users *r)
{
    switch (r->skip) {
    case RESTORE_USERS_ABSENT:
        return "the backup has none, so the cluster keeps its own";
    case RESTORE_USERS_IN_SERVICE:
        if (!report_in_service(r))
            return "the cluster has those of the backup already";
        break;
    case RESTORE_USERS_DENIED:
        job_warn(r->job,
                 "the users are left out, because user %s may not run ACL SETUSER. To restore only "
                 "them, run this as a user with +acl|setuser:",
                 r->own_name);
        print_command(r, "NAME", false);
        break;
    case RESTORE_USERS_UNWANTED:
    case RESTORE_USERS_NOT_SKIPPED:
        break;
    }
    return "left out, so the cluster keeps its own";
}

void restore_users_report(const struct restore_users *r)
{
    const struct user_list *backup = &r->job->archive.users;
    char counts[128];
    const char *summary = counts;

    progress_clear(&r->job->progress);
    if (r->skip != RESTORE_USERS_NOT_SKIPPED) {
        summary = report_skipped(r);
    } else {
        report_extra_users(r);
        for (uint32_t i = 0; i < backup->count; i++)
            report_user(r, &backup->users[i]);
        snprintf(counts, sizeof counts, "%u restored, %u already the same, %u left out, %u deleted",
                 r->written, r->unchanged, r->kept, r->deleted);
    }
    if (!r->job->quiet)
        printf("users: %s\n", summary);
}

void restore_users_advise_retry(const struct restore_users *r)
{
    job_fail(r->job, "not all users are restored. To restore the rest, run:");
    print_command(r, NULL, r->deletes_others);
}
