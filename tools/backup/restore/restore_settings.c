/* Chooses the settings of a restored database. The settings of a cache would make a durable database evict keys and skip syncs, so only
 * an unused database of the same number takes those of the backup. */
#include "tools/backup/restore/restore.h"

#include "base/err.h"
#include "base/shell.h"
#include "core/linearizable/data/data_config.h"

#include <stdio.h>

int restore_settings_learn(struct restore_source *source, const struct data_effect *record)
{
    return record->kind != DATA_EFFECT_PUT || !slice_equal(record->row.key, DATA_RESTORE_CONFIG) ||
                   data_config_decode(record->row.value, &source->settings)
               ? 0
               : -ERR_FORMAT;
}

struct data_config restore_settings_choose(const struct restore_source *source,
                                           const struct restore_status *status)
{
    /* All shards must agree. One that is in use may also have got its settings from an earlier attempt. */
    for (uint32_t i = 0; i < status->shards; i++)
        if (!status->shard[i].is_unused)
            return status->shard[i].settings;
    return source->count > 0 && source->files[0].database == source->database
               ? source->settings
               : (struct data_config){};
}

bool restore_settings_report(struct job *job, const struct restore_source *source)
{
    char kept_text[DATA_CONFIG_TEXT], saved_text[DATA_CONFIG_TEXT];
    char differences[DATA_CONFIG_KEYS * 96] = "", pairs[DATA_CONFIG_KEYS * 64] = "";
    struct restore_status status;
    bool is_known = true;

    if (source->count == 0)
        return true;
    if (!restore_rows_status(job, source->database, &status))
        return false;
    const struct data_config kept = restore_settings_choose(source, &status);

    for (uint32_t i = 0; i < status.shards; i++)
        is_known &= status.shard[i].has_settings;
    for (enum data_config_key key = 0; key < DATA_CONFIG_KEYS; key++) {
        const char *ours = data_config_format(&kept, key, kept_text);
        const char *theirs = data_config_format(&source->settings, key, saved_text);
        size_t len = strlen(differences);

        if (strcmp(ours, theirs) == 0)
            continue;
        snprintf(differences + len, sizeof differences - len, "%s%s %s", len > 0 ? ", " : "",
                 data_config_name(key), SHELL_QUOTED(ours));
        len = strlen(pairs);
        snprintf(pairs + len, sizeof pairs - len, " %s %s", data_config_name(key),
                 SHELL_QUOTED(theirs));
    }
    if (pairs[0] != 0)
        job_warn(job,
                 "database %u keeps %s. To adopt the backup's settings, run clockwise database set "
                 "%u%s",
                 source->database, is_known ? differences : "its settings", source->database,
                 pairs);
    return true;
}
