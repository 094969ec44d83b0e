/* The verb behind CW.IMPORT GATE and CW.RESTORE GATE (docs/internals/import.md#gates). Runs in gossipd. */
#include "base/clock.h"
#include "base/err.h"
#include "base/text.h"
#include "gossipd/admin/admin.h"
#include "gossipd/node/gossipd.h"

#include <inttypes.h>
#include <strings.h>

/* gate import|restore ACTION TOKEN DATABASES */
bool admin_gate_run(struct gossipd *g, const struct admin_words *w, FILE *out)
{
    struct gate_table *table = &g->gates.table;
    bool restores = strcasecmp(w->at[1], "restore") == 0, has_opened = false;
    bool aborts = restores && strcasecmp(w->at[2], "abort") == 0;
    struct gate wanted = {.kind = aborts ? GATE_ABORT : restores ? GATE_RESTORE : GATE_IMPORT};
    uint64_t wall_ms = clock_wall_ms();
    int rc = 0;

    if (!text_parse_u64(slice_str(w->at[3]), &wanted.token) ||
        !text_parse_u64(slice_str(w->at[4]), &wanted.databases) ||
        wanted.databases >> LIMIT_DATABASES != 0)
        return admin_fail(out, "expected a token and a bit mask of databases");
    /* After a start, the version in force is unknown until the ring is. */
    if (ring_protocol(&g->view) < PROTOCOL_GATES)
        return fputs(ring_protocol(&g->view) == 0 ? "WAIT" : "UNSUPPORTED", out) >= 0;
    if (strcasecmp(w->at[2], "last-abort") == 0)
        return fprintf(out, "%" PRIu64, gate_table_last_abort(table, wanted.databases)) >= 0;
    if (strcasecmp(w->at[2], "renew") == 0)
        return fputs(gate_table_renew(table, &wanted, wall_ms) == 0 ? "OK" : "OPEN", out) >= 0;
    if (strcasecmp(w->at[2], "open") == 0)
        has_opened = gate_table_open(table, &wanted, wall_ms);
    else if (wanted.token != 0 && (aborts || strcasecmp(w->at[2], "close") == 0))
        rc = gate_table_close(table, &wanted, wall_ms);
    else
        return admin_fail(out, "expected CLOSE with a token, ENTER, RENEW or OPEN");
    if (rc == -ERR_BUSY)
        return admin_fail(out, "the restore of database 0 is unfinished: run clockwise restore "
                               "again, or with --abort");
    if (rc != 0)
        return admin_fail(out, "%d imports are running already: wait for one to end", RING_GATES);
    bool is_done = gates_spread(g);

    return fputs(has_opened ? "OPENING" : is_done ? "OK" : "WAIT", out) >= 0;
}
