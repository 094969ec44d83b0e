/* What operators do with all shards of a database: create them, and cut a backup. docs/internals/shards.md has the steps
 * of a creation, and their reasons. */
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/shard/shard_txn.h"

#include <stdlib.h>

/* A creation fails if no new shard makes progress for this many times request_timeout. */
#define PATIENCE_TIMEOUTS 15
/* Any replica may found a shard if the preferred leader has not offered to within this many times election_timeout. */
#define PREFERENCE_ELECTIONS 10
/* Forced recoveries need the remaining eras. */
#define ATTEMPTS_MOST 64

#define HAS_KEYS                                                                                   \
    "ERR the database has keys, and only an empty one can be sharded; nothing was changed"
#define STUCK                                                                                      \
    "-TRYAGAIN the new shards have not got a majority of their replicas: run clockwise cluster "   \
    "status, and repeat the command\r\n"
#define SUPERSEDED "TRYAGAIN another attempt to shard this database has begun: repeat the command"

enum creation_step { CREATION_ANNOUNCING, CREATION_FOUNDING, CREATION_OPENING };

struct new_shard {
    uint64_t founder; /* a voter ID, or 0 */
    bool ready;
};

struct shard_creation {
    struct shard_creation *next;
    struct shard_set *all;
    enum creation_step step;
    uint64_t token;
    uint32_t database;
    uint8_t bits;
    bool ordered;

    uint32_t attempt;
    uint8_t open_bits; /* the shards that were open before, even if all have lost their settings */
    uint32_t first_new, unready; /* shards */
    uint64_t founding_since_ms, progress_ms;
    struct new_shard shards[LIMIT_SHARDS];
};

static void end(struct shard_creation *c, int status, struct slice reply)
{
    const struct group_set_host *host = &c->all->set->host;
    struct shard_creation **link = &c->all->creations;
    uint64_t token = c->token;

    while (*link != c)
        link = &(*link)->next;
    *link = c->next;
    free(c);
    host->reply(host->context, token, status, reply);
}

/* Replies an error unless the database can get the creation's shards. If it has them, only a shard that has lost its
 * settings must be empty. */
static bool may_shard(const struct shard_creation *c, struct shard_txn *t)
{
    const struct shard_grant *now = &t->reference->grant;
    const char *error = NULL;
    uint64_t bits = group_max(now->shard_bits, c->step == CREATION_ANNOUNCING ? t->bits : 0);

    if (bits > c->bits || (now->shard_bits == c->bits && now->ordered != c->ordered)) {
        resp_errorf(&t->reply,
                    "ERR the database has %u shards%s already, and can only get more; nothing was "
                    "changed",
                    1u << bits, now->ordered ? " with ordered pipelines" : "");
        return false;
    }
    SHARD_FOR_PARTS (part, t)
        if (part->grant.shard_bits < c->bits && (part->grant.keys > 0 || part->grant.loading) &&
            !(c->step == CREATION_OPENING && GROUP_BUG(SHARD_OPENS_WITH_KEYS)))
            error = part->grant.loading ? DATA_LOADING : HAS_KEYS;
    if (error != NULL)
        resp_error(&t->reply, error);
    return error == NULL;
}

/* Opening. */

static void copy_scripts(struct data_txn *txn, struct shard_part *part)
{
    const struct shard_txn *t = txn->keyspace->context;
    struct data_row_key key;
    struct data_row row;
    uint8_t epoch[8];

    store_le64(epoch, t->reference->grant.script_epoch);
    shard_writes_add(txn, part, SHARD_CHANGE_SCRIPT, data_row_space(&key, DATA_SPACE_SCRIPT_EPOCH),
                     &(struct slice){epoch, sizeof epoch}, 1);
    struct slice prefix = data_script_prefix(txn, &key);

    for (bool found = data_txn_seek(txn, prefix, prefix, &row); found;
         found = data_txn_next(txn, prefix, &row))
        shard_writes_add(txn, part, SHARD_CHANGE_SCRIPT, row.key, &row.value, 1);
}

static void run_open(struct shard_txn *t, struct data_txn *txn)
{
    const struct shard_creation *c = t->arg;
    const struct shard_grant *now = &t->reference->grant;

    if (!may_shard(c, t))
        return;
    SHARD_FOR_PARTS (part, t) {
        bool is_new = part->shard >> group_max(now->shard_bits, c->open_bits) != 0;

        if (is_new && part->grant.era != t->parts->grant.attempt &&
            !GROUP_BUG(SHARD_OPENS_OLD_ATTEMPT))
            data_script_fail(txn, -ERR_AGAIN, SUPERSEDED);
        if (part->grant.shard_bits == c->bits)
            continue;
        shard_writes_add_settings(
            txn, part,
            &(struct shard_settings){now->config, now->seed, c->bits, c->ordered, c->bits, 0});
        if (part->grant.shard_bits < now->shard_bits || is_new)
            copy_scripts(txn, part);
    }
    resp_ok(&t->reply);
}

static void on_opened(struct shard_txn *t, int status, struct slice reply)
{
    end(t->arg, status, reply);
}

static void open_shards(struct shard_creation *c)
{
    struct shard_txn *t = shard_txn_new(c->all, c->database, c->bits, on_opened, c);

    if (t != NULL &&
        shard_txn_start_run(t, SHARD_EXCLUSIVE | SHARD_CREATES | SHARD_SCRIPTS, run_open) == 0)
        c->step = CREATION_OPENING;
}

/* Founding. */

static bool has_voters(const struct group_replica *r)
{
    const struct ring_view *view = r->set->view;
    const struct raft_config *config = raft_members(r->raft);
    uint32_t voters = 0;

    for (uint32_t i = 0; i < r->wanted_count; i++) {
        const struct raft_member *m = raft_config_find(config, &r->wanted[i]);

        if (m != NULL && !m->learner)
            voters++;
        else if (view->members[ring_find_anywhere(view, &r->wanted[i])].state != MEMBER_FAULTY)
            return false;
    }
    return voters > r->wanted_count / 2 && config->index <= raft_committed(r->raft);
}

/* A forced recovery of shard 0 can forget the attempts, and this node may not have the map yet. */
static bool has_opened(const struct group_replica *r)
{
    struct group_status status;

    group_set_status(r->set, r->group, &status);
    return status.shards.bits != 0 || group_shard(r->group) >> r->set->open_bits[r->database] == 0;
}

void shard_create_on_found(struct group_replica *r, struct group_peer from,
                           const struct group_msg_FOUND *m)
{
    struct group_set *s = r->set;
    struct group_msg_FOUNDED answer = {.attempt = m->attempt};
    struct raft_status status;

    if (r->life != LIFE_RUNNING || r->founding != s->founding || m->attempt > ATTEMPTS_MOST ||
        group_shard(r->group) == 0)
        return;
    raft_status(r->raft, &status);
    uint32_t era = raft_era_number(status.vote.era);
    bool is_open = era < m->attempt && has_opened(r) && !GROUP_BUG(SHARD_FOUNDS_OPEN_SHARD);

    if (era < m->attempt && !is_open && status.recoverable && m->voter == status.vote.voter)
        (void)group_set_force_recover(s, r->group, m->attempt);
    else if (era < m->attempt && !is_open && status.recoverable)
        answer.voter = status.vote.voter;
    answer.ready = era >= m->attempt && group_lead_serves(r) && has_voters(r);
    if (answer.voter != 0 || answer.ready)
        group_link_send(s, from, r->group,
                        &(struct group_msg){GROUP_MSG_FOUNDED, .u.FOUNDED = answer});
}

void shard_create_on_founded(struct group_set *s, struct group_peer from,
                             const struct group_msg_FOUNDED *m)
{
    struct group_id group = group_id(m->group);
    const struct group_replica *r = &s->replicas[group.number];
    bool is_preferred = node_id_equal(&s->view->members[from.member].id, &r->wanted[0]);

    for (struct shard_creation *c = s->shards != NULL ? s->shards->creations : NULL; c != NULL;
         c = c->next) {
        struct new_shard *shard = &c->shards[group_shard(group)];

        if (c->step != CREATION_FOUNDING || c->database != r->database ||
            c->attempt != m->attempt || group_shard(group) < c->first_new ||
            group_shard(group) >> c->bits != 0 || shard->ready)
            continue;
        bool may_found =
            is_preferred || s->now_ms > c->founding_since_ms +
                                            PREFERENCE_ELECTIONS * (uint64_t)s->options.election_ms;

        if (m->ready) {
            shard->ready = true;
            c->unready--;
        } else if (shard->founder == 0 && may_found) {
            shard->founder = m->voter;
        } else {
            continue;
        }
        c->progress_ms = s->now_ms;
    }
}

static void found(struct shard_creation *c)
{
    struct group_set *s = c->all->set;

    for (uint32_t shard = c->first_new; shard >> c->bits == 0; shard++) {
        const struct group_replica *r = &s->replicas[group_of_shard(c->database, shard).number];

        for (uint32_t i = 0; !c->shards[shard].ready && i < r->wanted_count; i++)
            group_link_send(
                s, group_link_owner(s, ring_find_anywhere(s->view, &r->wanted[i]), r->group),
                r->group,
                &(struct group_msg){
                    GROUP_MSG_FOUND,
                    .u.FOUND = {.attempt = c->attempt, .voter = c->shards[shard].founder}});
    }
}

void shard_create_tick(struct shard_set *all)
{
    const struct group_set *s = all->set;

    for (struct shard_creation *c = all->creations, *next; c != NULL; c = next) {
        bool knows_shards = s->known_bits[c->database] >= c->bits;

        next = c->next;
        if (c->step != CREATION_FOUNDING)
            continue;
        if (s->now_ms > c->progress_ms + PATIENCE_TIMEOUTS * group_timeout_ms(s, c->database))
            end(c, 0, slice_str(STUCK));
        else if (knows_shards)
            (c->unready > 0 ? found : open_shards)(c);
    }
}

/* Announcing. */

static void run_announce(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_creation *c = t->arg;
    const struct shard_grant *now = &t->reference->grant;
    struct shard_part *first = t->parts;

    ASSERT(first->shard == 0);
    if (!may_shard(c, t))
        return;
    c->open_bits = (uint8_t)group_max(now->shard_bits, t->bits);
    c->first_new = 1u << c->open_bits;
    c->attempt = (uint32_t)first->grant.attempt + 1;
    if (now->shard_bits == c->bits)
        resp_ok(&t->reply);
    else if (now->shard_bits > t->bits)
        resp_error(&t->reply, DATA_RESHARDED);
    else if (c->attempt > ATTEMPTS_MOST)
        resp_error(&t->reply, "ERR too many attempts to shard this database have failed");
    else
        shard_writes_add_settings(txn, first,
                                  &(struct shard_settings){first->grant.config, first->grant.seed,
                                                           first->grant.shard_bits,
                                                           first->grant.ordered, c->bits,
                                                           c->attempt});
    if (resp_len(&t->reply) == 0)
        resp_ok(&t->reply);
}

static void on_announced(struct shard_txn *t, int status, struct slice reply)
{
    struct shard_creation *c = t->arg;

    if (status != 0 || reply.data[0] != '+' || c->bits == 0) {
        end(c, status, reply);
        return;
    }
    c->step = CREATION_FOUNDING;
    c->unready = (1u << c->bits) - c->first_new;
    c->founding_since_ms = c->progress_ms = c->all->set->now_ms;
}

int group_set_shard(struct group_set *s, uint32_t database, uint8_t bits, bool ordered,
                    uint64_t token)
{
    struct shard_set *all = shard_set_of(s);
    struct shard_creation *c = all != NULL ? malloc(sizeof *c) : NULL;
    struct shard_txn *t =
        c != NULL ? shard_txn_new(all, database, s->open_bits[database], on_announced, c) : NULL;

    ASSERT(database < LIMIT_DATABASES && bits <= LIMIT_SHARD_BITS);
    if (t == NULL || shard_txn_start_run(t, SHARD_EXCLUSIVE | SHARD_CREATES, run_announce) != 0) {
        free(c);
        return -ERR_NOMEM;
    }
    *c = (struct shard_creation){.next = all->creations,
                                 .all = all,
                                 .token = token,
                                 .database = database,
                                 .bits = bits,
                                 .ordered = ordered && bits > 0};
    all->creations = c;
    return 0;
}

void shard_create_close(struct shard_set *all)
{
    for (struct shard_creation *c; (c = all->creations) != NULL; free(c))
        all->creations = c->next;
}

/* A backup's cut. The shards end the backup when the transaction releases its locks. */

static void run_cut(struct shard_txn *t, struct data_txn *txn)
{
    (void)txn;
    resp_ok(&t->reply);
}

static void on_cut(struct shard_txn *t, int status, struct slice reply)
{
    const struct group_set_host *host = &t->all->set->host;

    host->reply(host->context, t->token, status, reply);
}

int group_set_cut(struct group_set *s, uint32_t database, uint64_t backup, uint64_t token)
{
    struct shard_set *all = shard_set_of(s);
    struct shard_txn *t =
        all != NULL ? shard_txn_new(all, database, s->open_bits[database], on_cut, NULL) : NULL;

    if (t == NULL)
        return -ERR_NOMEM;
    t->token = token;
    t->backup = backup;
    return shard_txn_start_run(t, SHARD_CUTS, run_cut);
}
