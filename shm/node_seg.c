/* node.seg: written by the supervisor, read by tools and INFO. */
#include "shm/node_seg.h"

#include "base/err.h"

#include <string.h>

static const struct segment_field fields[] = {
    SEGMENT_FIELD(struct node_view, id),
    SEGMENT_FIELD(struct node_view, name),
    SEGMENT_FIELD(struct node_view, cluster),
    SEGMENT_FIELD(struct node_view, zone),
    SEGMENT_FIELD(struct node_view, address),
    SEGMENT_FIELD(struct node_view, port),
    SEGMENT_FIELD(struct node_view, worker_port),
    SEGMENT_FIELD(struct node_view, peer_port),
    SEGMENT_FIELD(struct node_view, gossip_port),
    SEGMENT_FIELD(struct node_view, workers),
    SEGMENT_FIELD(struct node_view, q_bits),
    SEGMENT_FIELD(struct node_view, n),
    SEGMENT_FIELD(struct node_view, r),
    SEGMENT_FIELD(struct node_view, w),
    SEGMENT_FIELD(struct node_view, durability),
    SEGMENT_FIELD(struct node_view, data_dir),
    SEGMENT_FIELD(struct node_view, runtime_dir),
    SEGMENT_FIELD(struct node_view, config_file),
    SEGMENT_FIELD(struct node_view, status),
    SEGMENT_FIELD(struct node_view, reload_error),
    SEGMENT_FIELD(struct node_view, clients_tls_ends_s),
    SEGMENT_FIELD(struct node_view, certificates),
    SEGMENT_FIELD(struct node_view, supervisor_pid),
    SEGMENT_FIELD(struct node_view, child_count),
    SEGMENT_FIELD(struct node_view, started_ms),
    SEGMENT_FIELD(struct node_view, children),
    SEGMENT_FIELD(struct node_child, role),
    SEGMENT_FIELD(struct node_child, index),
    SEGMENT_FIELD(struct node_child, pid),
    SEGMENT_FIELD(struct node_child, state),
    SEGMENT_FIELD(struct node_child, restarts),
    SEGMENT_FIELD(struct node_child, incarnation),
    SEGMENT_FIELD(struct node_child, since_ms),
    SEGMENT_FIELD(struct node_child, status),
    SEGMENT_FIELD(struct node_child, last_exit),
};

static const struct segment_view layout = {
    .kind = SEGMENT_NODE,
    .fields = fields,
    .field_count = sizeof fields / sizeof fields[0],
    .bytes = sizeof(struct node_view),
    .counters = true,
};

int node_seg_create(struct node_seg *n, const char *dir, uint64_t incarnation,
                    const struct node_view *first)
{
    return segment_view_create(&n->segment, dir, &layout, incarnation, first);
}

void node_seg_publish(struct node_seg *n, const struct node_view *v)
{
    slot_publish(segment_body(&n->segment), sizeof *v, v, sizeof *v);
}

int node_seg_attach(struct node_seg *n, const char *dir)
{
    return segment_view_attach(&n->segment, dir, &layout);
}

#define END_TEXT(a) ((a)[sizeof(a) - 1] = 0)

static void end_texts(struct node_view *v)
{
    END_TEXT(v->name);
    END_TEXT(v->cluster);
    END_TEXT(v->zone);
    END_TEXT(v->address);
    END_TEXT(v->durability);
    END_TEXT(v->data_dir);
    END_TEXT(v->runtime_dir);
    END_TEXT(v->config_file);
    END_TEXT(v->status);
    END_TEXT(v->reload_error);
    for (uint32_t i = 0; i < NODE_SEG_CHILDREN; i++) {
        END_TEXT(v->children[i].role);
        END_TEXT(v->children[i].status);
        END_TEXT(v->children[i].last_exit);
    }
}

int node_seg_read(const struct node_seg *n, struct node_view *out)
{
    int err = segment_view_read(&n->segment, out, sizeof *out);

    if (err < 0)
        return err;
    end_texts(out);
    return out->child_count <= NODE_SEG_CHILDREN ? 0 : -ERR_CORRUPT;
}

const char *node_seg_child_state_name(uint32_t state)
{
    static const char *const names[] = {"none",    "starting", "ready",  "stopping",
                                        "waiting", "failed",   "stopped"};

    return state < sizeof names / sizeof names[0] ? names[state] : "unknown";
}
