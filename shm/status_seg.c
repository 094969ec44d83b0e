/* status.seg: written by gossipd, read by httpd. */
#include "shm/status_seg.h"

#include "base/check.h"
#include "base/err.h"

#include <string.h>

#define JSON_AT offsetof(struct status_view, json)

static const struct segment_field fields[] = {
    SEGMENT_FIELD(struct status_view, expires_us),
    SEGMENT_FIELD(struct status_view, verdict),
    SEGMENT_FIELD(struct status_view, members),
    SEGMENT_FIELD(struct status_view, groups),
    SEGMENT_FIELD(struct status_view, replicas_to_copy),
    SEGMENT_FIELD(struct status_view, disk),
    SEGMENT_FIELD(struct status_view, text),
    SEGMENT_FIELD(struct status_view, json),
};

static const struct segment_view layout = {
    .kind = SEGMENT_STATUS,
    .fields = fields,
    .field_count = sizeof fields / sizeof fields[0],
    .bytes = sizeof(struct status_view),
};

int status_seg_create(struct status_seg *s, const char *dir, uint64_t incarnation)
{
    return segment_view_create(&s->segment, dir, &layout, incarnation, NULL);
}

void status_seg_publish(struct status_seg *s, const struct status_view *v)
{
    size_t len = strnlen(v->json, sizeof v->json);

    ASSERT(len < sizeof v->json);
    slot_publish(segment_body(&s->segment), sizeof *v, v, JSON_AT + len + 1);
}

int status_seg_attach(struct status_seg *s, const char *dir)
{
    return segment_view_attach(&s->segment, dir, &layout);
}

int status_seg_read(const struct status_seg *s, struct status_view *out)
{
    uint64_t generation;
    size_t len;

    if (!segment_mapped(&s->segment))
        return -ERR_NOTFOUND;
    int err = slot_read(segment_body(&s->segment), sizeof *out, out, &len, &generation);
    if (err < 0)
        return err;
    if (len <= JSON_AT || out->verdict >= HEALTH_UNKNOWN)
        return -ERR_CORRUPT;
    out->text[sizeof out->text - 1] = 0;
    out->json[len - JSON_AT - 1] = 0;
    return 0;
}

const char *status_seg_verdict_name(enum health_verdict verdict)
{
    static const char *const names[] = {"OK", "DEGRADED", "UNAVAILABLE", "UNKNOWN"};

    ASSERT(verdict <= HEALTH_UNKNOWN);
    return names[verdict];
}

const char *status_seg_folder_name(enum status_folder folder)
{
    static const char *const names[] = {"vnodes", "groups", "journal", "quarantine", "other"};

    ASSERT(folder < STATUS_FOLDERS);
    return names[folder];
}
