/* httpd: metrics, health checks and the status page of one node. It maps the node's segments read-only,
 * writes nothing, and talks to no process but the supervisor. */
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "conf/conf.h"
#include "httpd/metrics.h"
#include "httpd/server.h"
#include "httpd/status.h"
#include "ipc/child.h"

#include <string.h>

static const unsigned char httpd_page[] = {
#embed "page.html"
    , 0};

static struct child child;
static struct conf conf;
static struct snapshot snapshot;
static struct history history;
static struct loop *loop;
static struct loop_timer sample_timer;
static bool stopping;

static bool get_page(FILE *out)
{
    fputs((const char *)httpd_page, out);
    return true;
}

static bool get_metrics(FILE *out)
{
    metrics_print(&snapshot, out);
    return true;
}

static bool get_status(FILE *out)
{
    status_json(&snapshot, &history, out);
    return true;
}

static bool get_liveness(FILE *out)
{
    return status_liveness(&snapshot, out);
}

static bool get_readiness(FILE *out)
{
    return status_readiness(&snapshot, SNAPSHOT_ANY_DATABASE, out);
}

static bool get_replicas(FILE *out)
{
    return status_readiness(&snapshot, SNAPSHOT_REPLICAS, out);
}

static const struct route {
    const char *path, *content_type;
    bool (*print)(FILE *out); /* false: the status is 503 */
} routes[] = {
    {"/", "text/html; charset=utf-8", get_page},
    {"/metrics", "text/plain; version=0.0.4; charset=utf-8", get_metrics},
    {"/status.json", "application/json", get_status},
    {"/healthz", "text/plain; charset=utf-8", get_liveness},
    {"/readyz", "text/plain; charset=utf-8", get_readiness},
    {"/readyz/replicas", "text/plain; charset=utf-8", get_replicas},
};

/* The number in /readyz/DB. */
static bool parse_database(const char *path, int64_t *database)
{
    static const char prefix[] = "/readyz/";

    return strncmp(path, prefix, strlen(prefix)) == 0 &&
           number_parse_int64(slice_str(path + strlen(prefix)), database) && *database >= 0 &&
           *database < LIMIT_DATABASES;
}

static enum server_status answer(const char *path, const char **content_type, FILE *body)
{
    int64_t database;
    bool names_database = parse_database(path, &database);

    for (const struct route *r = routes; r < routes + sizeof routes / sizeof routes[0]; r++) {
        if (strcmp(names_database ? "/readyz" : path, r->path) != 0)
            continue;
        int rc = snapshot_take(&snapshot);
        if (rc != 0) {
            fprintf(body, "cannot read node.seg: %s\n", err_text(rc));
            return SERVER_UNAVAILABLE;
        }
        *content_type = r->content_type;
        bool ok =
            names_database ? status_readiness(&snapshot, (uint32_t)database, body) : r->print(body);

        return ok ? SERVER_OK : SERVER_UNAVAILABLE;
    }
    fputs("not found: use /, /metrics, /status.json, /healthz or /readyz\n", body);
    return SERVER_NOT_FOUND;
}

static void sample(void *arg)
{
    if (snapshot_take(&snapshot) == 0)
        history_add(&history, &snapshot);
    loop_arm(loop, &sample_timer, loop_now_us(loop) + HISTORY_EVERY_US, sample, arg);
}

static bool on_reload(void *arg, char why[CHILD_WHY])
{
    static struct conf fresh;

    (void)arg;
    if (conf_load(&fresh, child.config, why) != 0)
        return false;
    log_setup(child.process_name, (enum log_level)conf_log_level(&fresh));
    return true;
}

static void on_drain(void *arg)
{
    (void)arg;
    stopping = true;
}

int main(int argc, char **argv)
{
    static const struct child_ops ops = {.reload = on_reload, .drain = on_drain};
    char error[CONF_ERROR];
    int fd;

    child_start(&child, "httpd", false, argc, argv);
    if (conf_load(&conf, child.config, error) != 0)
        child_give_up(&child, 1, "configuration: %s", error);
    log_setup(child.process_name, (enum log_level)conf_log_level(&conf));
    snapshot.dir = conf.node.runtime_dir;
    loop = loop_new();
    struct server *server = server_new(answer);
    if (loop == NULL || server == NULL)
        child_give_up(&child, 1, "cannot start: out of file descriptors or memory");
    for (unsigned i = 0; (fd = child_fd_at(&child, "http", i)) >= 0; i++)
        if (server_listen(server, fd) != 0)
            child_give_up(&child, 1, "cannot accept connections on port %u", conf.node.http_port);
    child_attach(&child, loop, &ops, NULL);
    child_ready(&child);
    sample(NULL);
    /* libevent does the waiting. The supervisor's messages and the sampling can wait for its tick. */
    while (!stopping) {
        server_turn(server);
        loop_turn(loop, 0);
    }
    server_free(server);
    return 0;
}
