/* Gossips, saves and publishes the table of gates. See gates.h. */
#include "gossipd/node/gates.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "gossipd/node/gossipd.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#define GATES_FILE "gates"

/* The file. */

static void encode_file(struct gates *s)
{
    static const char header[GATES_HEADER_BYTES] = STATE_FILE_GATES_MAGIC;
    struct slice body = gate_table_encode(&s->table, s->file + sizeof header);

    memcpy(s->file, header, sizeof header);
    store_le64(s->file + STATE_FILE_MAGIC_BYTES, hash64(body.data, body.len));
    s->file_len = sizeof header + body.len;
    s->saved = s->table;
}

/* On the background thread. */
static int save(void *arg)
{
    const struct gossipd *g = arg;

    return file_replace(g->conf.node.data_dir, GATES_FILE,
                        slice_of(g->gates.file, g->gates.file_len));
}

static void on_saved(void *arg, int rc)
{
    struct gossipd *g = arg;

    if (rc != 0 && g->gates.save_error == 0)
        log_error("cannot save %s/" GATES_FILE ": %s", g->conf.node.data_dir, err_text(rc));
    g->gates.save_error = rc;
}

static bool is_unsaved(const struct gates *s)
{
    return s->save_error != 0 || memcmp(&s->saved, &s->table, sizeof s->table) != 0;
}

static void save_if_due(struct gossipd *g)
{
    struct gates *s = &g->gates;

    if (s->disk.busy || !is_unsaved(s))
        return;
    encode_file(s);
    int rc = aside_run(&s->disk, save, on_saved, g);

    if (rc != 0)
        on_saved(g, rc);
}

void gates_open(struct gossipd *g)
{
    struct gates *s = &g->gates;
    char path[FILE_PATH];
    size_t len = 0;

    if (aside_open(&s->disk, g->loop) != 0)
        child_give_up(&g->child, 1, "start: out of file descriptors or memory");
    file_path(path, "%s/" GATES_FILE, g->conf.node.data_dir);
    int rc = file_load(path, s->file, sizeof s->file, &len);

    if (rc == 0 && (len < GATES_HEADER_BYTES ||
                    !state_file_verify_framed(path, s->file, len, STATE_FILE_GATES_MAGIC) ||
                    !gate_table_merge(&s->table, slice_of(s->file + GATES_HEADER_BYTES,
                                                          len - GATES_HEADER_BYTES))))
        rc = -ERR_CORRUPT;
    s->saved = s->table;
    s->save_error = rc != -ERR_NOTFOUND ? rc : 0;
    if (s->save_error != 0)
        log_error("cannot read %s: %s. Only the other members know now whether a tool has closed a "
                  "database",
                  path, err_text(rc));
}

void gates_close(struct gossipd *g)
{
    aside_close(&g->gates.disk);
    if (!is_unsaved(&g->gates))
        return;
    encode_file(&g->gates);
    on_saved(g, save(g));
}

/* Gossip. */

/* Returns whether the published view has the table already. */
static bool publish(struct gossipd *g)
{
    struct ring_gate view[RING_GATES];

    gate_table_fill_view(&g->gates.table, clock_wall_ms(), view);
    if (memcmp(view, g->view.gates, sizeof view) == 0)
        return true;
    gossipd_changed(g, false);
    return false;
}

static uint64_t confirmation(const struct node_id *node, struct slice table)
{
    return hash64_seed(table.data, table.len, hash64(node, sizeof *node));
}

static bool has_gates(const struct gates *s)
{
    return memcmp(&s->table, &(struct gate_table){0}, sizeof s->table) != 0;
}

static void send_table(struct gossipd *g, const struct member *to, bool is_answer)
{
    const struct member_host *host = &g->members.host;
    uint8_t bytes[GATE_TABLE_BYTES];
    const struct gossip m = {.kind = GOSSIP_GATES,
                             .u.GATES = {is_answer, gate_table_encode(&g->gates.table, bytes)}};

    if (to->protocol >= PROTOCOL_GATES)
        host->send(host->arg, to->address, to->gossip_port, &m, 1, 1);
}

bool gates_spread(struct gossipd *g)
{
    struct gates *s = &g->gates;
    uint8_t bytes[GATE_TABLE_BYTES];
    struct slice table = gate_table_encode(&s->table, bytes);

    save_if_due(g);
    bool is_done = publish(g) && (!s->disk.busy || s->save_error != 0);

    for (uint16_t i = 0; has_gates(s) && i < ring_node_count(&g->view); i++) {
        const struct member *m = &g->view.members[i];

        if (i == g->view.self || m->state == MEMBER_FAULTY ||
            (m->state == MEMBER_LEFT && !m->lingers) ||
            s->confirmed[i] == confirmation(&m->id, table))
            continue;
        send_table(g, m, false);
        is_done &= m->state == MEMBER_LEFT;
    }
    return is_done;
}

void gates_remind(struct gossipd *g, const struct node_id *node)
{
    uint16_t member = ring_find_anywhere(&g->view, node);

    if (member == RING_NO_OWNER || !has_gates(&g->gates))
        return;
    g->gates.confirmed[member] = 0;
    send_table(g, &g->view.members[member], false);
}

/* A node outside the ring may have the table of an earlier cluster. */
int gates_receive(struct gossipd *g, const struct node_id *sender, const struct gossip_GATES *m)
{
    uint16_t member = ring_find_anywhere(&g->view, sender);

    if (member == RING_NO_OWNER)
        return 0;
    if (!gate_table_merge(&g->gates.table, m->table))
        return -ERR_FORMAT;
    if (m->answer)
        g->gates.confirmed[member] = confirmation(sender, m->table);
    save_if_due(g);
    if (publish(g) && !m->answer)
        send_table(g, &g->view.members[member], true);
    return 0;
}
