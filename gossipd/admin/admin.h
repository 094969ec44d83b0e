/* Administrators' commands: a worker that a client has asked connects to admin.sock, sends one frame
 * (ipc/frame.h) and receives one.
 *
 *   request  the words, each followed by a 0; the last one may be JSON: then the answer is
 *   answer   '+' or '-' (an error), then text; if something has been changed, when it has been saved and
 *            others know of it, for whom it waits a second at most
 *
 * Only processes of this node can reach the socket; whether the client may ask is judged by the worker.
 * Bounded in number, size and time. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_ADMIN_H
#define CLOCKWISE_GOSSIPD_ADMIN_H

#include "gossipd/admin/admin_recover.h"
#include "gossipd/health/admin_health.h"

#include <stdio.h>

#define ADMIN_WORDS   9
#define ADMIN_REQUEST 4096
#define ADMIN_ANSWER  (4u << 20) /* the list of 4,096 shards takes about 1.3 MB */

struct admin_words {
    unsigned count; /* without JSON */
    const char *at[ADMIN_WORDS];
    bool json;
};

struct admin_request {
    struct admin_words words; /* count 0: the request is malformed */
    uint64_t arrived_us;
    struct report_poll poll;
    bool again;       /* set by a verb: discard its answer, poll again, and run it again */
    bool has_ordered; /* an earlier run has given its order about the upgrade */
    struct recover_requests orders;
};

/* Listen on this descriptor (-1: nobody will ask). -ERR_NOMEM. */
int admin_open(struct gossipd *g, int listen_fd);
void admin_close(struct gossipd *g);

/* admin_verb.c: carry a request out and print the answer, or the error without a final newline.
 * Returns false for an error. If admin_needs_reports(), the poll must have finished. */
bool admin_needs_reports(const struct admin_words *w);
bool admin_run(struct gossipd *g, struct admin_request *request, FILE *out);

/* admin_superseded.c: one verb, with the meaning of admin_run(). */
bool admin_superseded_run(struct gossipd *g, struct admin_request *r, FILE *out);

/* admin_upgrade.c: likewise. */
bool admin_upgrade_run(struct gossipd *g, struct admin_request *r, FILE *out);

/* admin_archives.c: likewise. The second verb is for CW.BACKUP REPORT. */
bool admin_archives_run(struct gossipd *g, const struct admin_words *w, FILE *out);
bool admin_archives_report(struct gossipd *g, const struct admin_words *w, FILE *out);

/* admin_gate.c: likewise. */
bool admin_gate_run(struct gossipd *g, const struct admin_words *w, FILE *out);

/* admin_show.c: what a plan comes to, and how the cluster is. */
void admin_show_plan(struct gossipd *g, const struct member_plan *plan, const struct health *h,
                     bool json, FILE *out);
void admin_show_status(struct gossipd *g, const struct health *h, bool json, FILE *out);
/* How many replicas the ring change in progress has to copy, and how many it has copied. */
void admin_show_progress(struct gossipd *g, const struct ring_view *v, uint32_t *to_copy,
                         uint32_t *copied);
/* Seconds that the rest of a change will take by the average rate so far, when so many replicas are filled after
 * elapsed_s, and nothing has come of it for idle_s. 0: that cannot be said, for that is much longer than usual. */
uint64_t admin_time_to_go(uint32_t filled, uint32_t to_fill, uint64_t elapsed_s, uint64_t idle_s);
/* A change in words: "join node4 (127.0.0.1:17400)". */
void admin_describe(struct gossipd *g, const struct ring_change *c, char *out, size_t size);

/* Print why a command fails, and return false. */
bool admin_fail(FILE *out, const char *format, ...) __attribute__((format(printf, 2, 3)));

#endif
