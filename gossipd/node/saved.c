/* Saves the members and the ring in DATA_DIR/ring (store/fs/ring_file.h), so that a node that starts while
 * the others are down knows its ring. A damaged file is reported and ignored. Runs in gossipd. */
#include "base/err.h"
#include "base/log.h"
#include "gossipd/node/gossipd.h"
#include "gossipd/node/migrate.h"
#include "store/fs/file.h"
#include "store/fs/ring_file.h"

static void emit(void *arg, const struct gossip *g)
{
    msg_codec_encode_gossip(g, arg);
}

/* Members and ring as they are now, in g->saving. -ERR_NOMEM. */
static int write_down(struct gossipd *g)
{
    struct buf *b = &g->saving;

    upgrade_host_prepare(g);
    buf_clear(b);
    if (ring_file_begin(b) != 0)
        return -ERR_NOMEM;
    member_tell_all(&g->members, emit, b);
    ring_file_seal(b);
    return 0;
}

/* In a thread of its own. */
static int save(void *arg)
{
    struct gossipd *g = arg;
    int rc = upgrade_host_write(g);

    return rc != 0 ? rc : file_replace(g->conf.node.data_dir, RING_FILE, buf_slice(&g->saving));
}

static void on_saved(void *arg, int rc)
{
    struct gossipd *g = arg;

    if (rc != 0 && !g->save_again)
        log_error("cannot save the ring in %s: %s", g->conf.node.data_dir, err_text(rc));
    upgrade_host_written(g);
    gossipd_saved(g, rc == 0);
}

void gossipd_save(struct gossipd *g)
{
    /* A clone that fails its start check must find its old address in the file at the next start. */
    if (g->members.split.checking) {
        gossipd_saved(g, false);
        return;
    }
    int rc = write_down(g);

    if (rc == 0 && aside_run(&g->saver, save, on_saved, g) != 0)
        rc = save(g); /* without a thread the loop waits */
    else if (rc == 0)
        return;
    on_saved(g, rc);
}

void gossipd_save_last(struct gossipd *g)
{
    aside_close(&g->saver);
    if (g->ring_changed && !g->members.split.checking && !groups_hold_ring(g) && write_down(g) == 0)
        save(g);
    buf_free(&g->saving);
}

static void restore(struct gossipd *g, struct gossip *m)
{
    static const struct member_endpoint nowhere = {.address = "saved"};
    static const struct node_id nobody;

    if (m->kind == GOSSIP_NEWS)
        migrate_saved_member(&m->u.NEWS);
    if (m->kind == GOSSIP_NEWS && g->upgrade.last_offer == 0)
        g->upgrade.last_offer = m->u.NEWS.protocol;
    /* Through the same checks as if somebody had said it. */
    member_receive(&g->members, &nobody, &nowhere, m, loop_now_us(g->loop));
}

void gossipd_load(struct gossipd *g)
{
    const char *dir = g->conf.node.data_dir;
    struct buf content = {0};
    struct slice in = {0};
    struct gossip m;
    int rc = ring_file_load(dir, &content, &in);

    while (rc == 0 && in.len > 0 && msg_codec_next_gossip(&in, &m) == 0)
        restore(g, &m);
    if (rc != 0 && rc != -ERR_NOTFOUND)
        log_error("cannot read %s/" RING_FILE
                  ": %s. This node will fetch the ring from the other members",
                  dir, err_text(rc));
    buf_free(&content);
}
