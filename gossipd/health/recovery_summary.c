/* See recovery_summary.h. Gossip is not encrypted, so it carries no key names. CW.DATABASE TORN has those. */
#include "gossipd/health/recovery_summary.h"

#include "base/table.h"
#include "gossipd/health/admin_finding.h"

#define TEXT_BYTES 256

enum progress { NOT_APPLICABLE, BLOCKED, REPAIRING, AUDITING, AUDITED };

static const struct group_recovery_status *report_of(const struct health *h, uint32_t database)
{
    return &h->groups[database].best->recovery;
}

static enum progress progress_of(const struct health *h, uint32_t databases, uint32_t database)
{
    uint32_t shards = group_shards(&h->view, database), eras = 0;
    bool repairs = false;

    if (!(databases >> database & 1) || shards == 1 || ring_protocol(&h->view) == 0)
        return NOT_APPLICABLE;
    for (uint32_t shard = 0; shard < shards; shard++) {
        const struct group_status *best = h->groups[group_of_shard(database, shard).number].best;

        if (best == NULL || !best->serving)
            return BLOCKED;
        repairs |= (best->split.splitting & DATA_SPLIT_MERGES) != 0;
        eras += best->era - 1;
    }
    return repairs ? REPAIRING : eras > report_of(h, database)->audited_eras ? AUDITING : AUDITED;
}

static const char *describe(const struct health *h, uint32_t database, enum progress progress,
                            char out[TEXT_BYTES])
{
    if (progress == BLOCKED)
        return "still has a shard without a leader: see clockwise health, and plan another "
               "recovery if that shard has no majority";
    if (progress == REPAIRING)
        return "is moving keys to their shards after a forced recovery: some requests fail with "
               "TRYAGAIN until it has finished";
    if (progress == AUDITING)
        return "is being checked for torn transactions: clockwise health will report any";
    const struct group_recovery_status *report = report_of(h, database);
    char count[TABLE_NUMBER];

    if (report->torn == 0)
        return report->has_gap
                   ? "may have transactions that a forced recovery has left half applied, but "
                     "knows none: check its data, and run CW.DATABASE CLEAR-TORN in it"
                   : "has no torn transaction";
    snprintf(out, TEXT_BYTES,
             "has %s%s torn transaction%s, half applied by a forced recovery: list the keys with "
             "CW.DATABASE TORN, correct them, and run CW.DATABASE CLEAR-TORN",
             report->has_gap ? "at least " : "", number_count(count, report->torn),
             report->torn == 1 ? "" : "s");
    return out;
}

/* A survivor's log may have held a switch of which the map has yet to learn. */
bool recovery_summary_is_pending(const struct health *h, uint32_t databases)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        const struct group_status *first = databases >> db & 1 ? h->groups[db].best : NULL;
        enum progress progress = progress_of(h, databases, db);

        if ((progress != NOT_APPLICABLE && progress != AUDITED) ||
            (first != NULL && first->shards.bits > h->view.shards[db].bits))
            return true;
    }
    return false;
}

void recovery_summary_print(const struct health *h, uint32_t databases, FILE *out)
{
    char text[TEXT_BYTES];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        enum progress progress = progress_of(h, databases, db);

        if (progress != NOT_APPLICABLE)
            fprintf(out, "database %u %s\n", db, describe(h, db, progress, text));
    }
}

void recovery_summary_json(const struct health *h, uint32_t databases, struct json *j)
{
    json_array(j, "torn_transactions");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        enum progress progress = progress_of(h, databases, db);

        if (progress == NOT_APPLICABLE)
            continue;
        json_object(j, NULL);
        json_number(j, "database", db);
        json_bool(j, "checked", progress == AUDITED);
        if (progress == AUDITED) {
            json_number(j, "count", report_of(h, db)->torn);
            json_bool(j, "exact", !report_of(h, db)->has_gap);
        }
        json_end(j);
    }
    json_end(j);
}

/* A shard without a leader has a finding of its own. */
void recovery_summary_check(struct health *h)
{
    char text[TEXT_BYTES];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        enum progress progress = progress_of(h, UINT32_MAX, db);

        if (progress == REPAIRING || progress == AUDITING)
            admin_finding_add(h, HEALTH_OK, SAFE, "database %u %s", db,
                              describe(h, db, progress, text));
        if (h->groups[db].best != NULL && (report_of(h, db)->torn > 0 || report_of(h, db)->has_gap))
            admin_finding_add(h, HEALTH_OK, SAFE, "database %u %s", db,
                              describe(h, db, AUDITED, text));
    }
}
