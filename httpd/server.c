/* The HTTP server: see server.h. Runs in httpd.
 *
 * evhttp 2.1 limits neither the number of connections nor the total time of a request, and it does not
 * report that a connection has ended. So the server creates the bufferevent of each connection and keeps
 * a reference to it. When evhttp frees the connection, it clears the bufferevent's callbacks. */
#include "httpd/server.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"

#include <errno.h>
#include <event2/buffer.h>
#include <event2/bufferevent.h>
#include <event2/event.h>
#include <event2/http.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#define TICK_US     100000
#define INPUT_BYTES (4 * SERVER_HEADER_BYTES) /* received, but not parsed */
#define WRITE_BYTES ((size_t)4 << 20)
#define PLAIN_TEXT  "text/plain; charset=utf-8"

/* The page loads nothing from elsewhere. Trusted Types make the browser refuse to parse a string as HTML. */
#define CONTENT_POLICY                                                                             \
    "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; img-src data:; "   \
    "connect-src 'self'; base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'"

struct connection {
    struct bufferevent *bev; /* NULL: the slot is free */
    uint64_t accepted_us;
};

struct server {
    struct event_base *base;
    struct evhttp *http;
    struct event *tick;
    server_answer_fn *answer;
    struct connection connections[SERVER_CONNECTIONS];
};

/* ---- connections ---- */

static bool has_ended(const struct connection *c)
{
    bufferevent_event_cb on_event;

    bufferevent_getcb(c->bev, NULL, NULL, &on_event, NULL);
    return on_event == NULL;
}

static void release(struct connection *c)
{
    bufferevent_decref(c->bev);
    c->bev = NULL;
}

/* Closes a connection. The client learns why, unless its reply has begun. */
static void drop(struct connection *c, const char *status, const char *why)
{
    char reply[256];
    int len = snprintf(reply, sizeof reply,
                       "HTTP/1.1 %s\r\nContent-Type: " PLAIN_TEXT
                       "\r\nContent-Length: %zu\r\nConnection: close\r\n\r\n%s\n",
                       status, strlen(why) + 1, why);

    ASSERT(len > 0 && (size_t)len < sizeof reply);
    if (evbuffer_get_length(bufferevent_get_output(c->bev)) == 0)
        send(bufferevent_getfd(c->bev), reply, (size_t)len, MSG_DONTWAIT | MSG_NOSIGNAL);
    bufferevent_trigger_event(c->bev, BEV_EVENT_READING | BEV_EVENT_TIMEOUT, 0);
    release(c);
}

static void sweep(struct server *s)
{
    uint64_t now_us = clock_mono_us();

    for (struct connection *c = s->connections; c < s->connections + SERVER_CONNECTIONS; c++) {
        if (c->bev == NULL)
            continue;
        if (has_ended(c))
            release(c);
        else if (evbuffer_get_length(bufferevent_get_input(c->bev)) > INPUT_BYTES)
            drop(c, "413 Content Too Large", "the request is too large");
        else if (now_us - c->accepted_us > SERVER_DEADLINE_US)
            drop(c, "408 Request Timeout", "the request took too long");
    }
}

/* Displacing the oldest connection keeps idle clients from locking out a health check. */
static struct connection *free_slot(struct server *s)
{
    struct connection *oldest = s->connections;

    for (struct connection *c = s->connections; c < s->connections + SERVER_CONNECTIONS; c++) {
        if (c->bev != NULL && has_ended(c))
            release(c);
        if (c->bev == NULL)
            return c;
        if (c->accepted_us < oldest->accepted_us)
            oldest = c;
    }
    drop(oldest, "503 Service Unavailable", "too many connections");
    return oldest;
}

static struct bufferevent *on_connection(struct event_base *base, void *arg)
{
    struct connection *c = free_slot(arg);

    c->bev = bufferevent_socket_new(base, -1, BEV_OPT_CLOSE_ON_FREE);
    ASSERT(c->bev != NULL); /* otherwise evhttp would make one that has no limits */
    /* evhttp drops the unsent part of a reply when the client closes its side, as nc -N does. By
     * default, libevent writes only 16 KiB at a time. */
    bufferevent_set_max_single_write(c->bev, WRITE_BYTES);
    bufferevent_incref(c->bev);
    c->accepted_us = clock_mono_us();
    return c->bev;
}

/* ---- requests ---- */

static enum server_status answer(struct server *s, struct evhttp_request *request,
                                 const char **type, FILE *body)
{
    enum evhttp_cmd_type method = evhttp_request_get_command(request);
    const struct evhttp_uri *uri = evhttp_request_get_evhttp_uri(request);
    const char *path = uri != NULL ? evhttp_uri_get_path(uri) : NULL;

    if (method == EVHTTP_REQ_GET || method == EVHTTP_REQ_HEAD)
        return s->answer(path != NULL ? path : "", type, body);
    evhttp_add_header(evhttp_request_get_output_headers(request), "Allow", "GET, HEAD");
    fputs("this server is read-only: use GET or HEAD\n", body);
    return SERVER_NOT_ALLOWED;
}

static void on_request(struct evhttp_request *request, void *arg)
{
    struct evkeyvalq *headers = evhttp_request_get_output_headers(request);
    struct evkeyvalq *received = evhttp_request_get_input_headers(request);
    const char *type = PLAIN_TEXT;
    char *text = NULL, length[24];
    size_t len = 0;
    FILE *body = open_memstream(&text, &len);
    enum server_status status =
        body != NULL ? answer(arg, request, &type, body) : SERVER_UNAVAILABLE;

    if (body == NULL || fclose(body) != 0 ||
        (evhttp_request_get_command(request) != EVHTTP_REQ_HEAD &&
         evbuffer_add(evhttp_request_get_output_buffer(request), text, len) != 0)) {
        status = SERVER_UNAVAILABLE;
        len = 0;
    }
    free(text);
    /* With this header, evhttp would promise keep-alive to an HTTP/1.0 client. */
    evhttp_remove_header(received, "Connection");
    snprintf(length, sizeof length, "%zu", len);
    evhttp_add_header(headers, "Content-Type", type);
    evhttp_add_header(headers, "Content-Length", length);
    evhttp_add_header(headers, "Cache-Control", "no-store");
    evhttp_add_header(headers, "X-Content-Type-Options", "nosniff");
    evhttp_add_header(headers, "Content-Security-Policy", CONTENT_POLICY);
    evhttp_add_header(headers, "Connection", "close");
    evhttp_send_reply(request, (int)status, NULL, NULL);
}

/* ---- the server ---- */

static void on_tick(evutil_socket_t fd, short events, void *arg)
{
    (void)fd;
    (void)events;
    (void)arg; /* its only job is to end the wait in server_turn() */
}

static void on_libevent_log(int severity, const char *text)
{
    static struct log_limit limit;

    /* The supervisor shuts the listening socket down when the node stops. */
    if (strstr(text, "accept()") != NULL && strstr(text, strerror(EINVAL)) != NULL)
        return;
    if (severity >= EVENT_LOG_WARN)
        log_limited(&limit, LOG_WARN, "libevent: %s", text);
}

struct server *server_new(server_answer_fn *answer_fn)
{
    const struct timeval every = {.tv_usec = TICK_US};
    struct server *s = calloc(1, sizeof *s);

    if (s == NULL)
        return NULL;
    event_set_log_callback(on_libevent_log);
    s->answer = answer_fn;
    if ((s->base = event_base_new()) == NULL || (s->http = evhttp_new(s->base)) == NULL ||
        (s->tick = event_new(s->base, -1, EV_PERSIST, on_tick, NULL)) == NULL ||
        event_add(s->tick, &every) != 0) {
        server_free(s);
        return NULL;
    }
    evhttp_set_max_headers_size(s->http, SERVER_HEADER_BYTES);
    evhttp_set_max_body_size(s->http, SERVER_HEADER_BYTES);
    /* The other methods reach on_request(), which answers 405 where evhttp would answer 501. */
    evhttp_set_allowed_methods(s->http, EVHTTP_REQ_GET | EVHTTP_REQ_HEAD | EVHTTP_REQ_POST |
                                            EVHTTP_REQ_PUT | EVHTTP_REQ_DELETE | EVHTTP_REQ_PATCH |
                                            EVHTTP_REQ_OPTIONS);
    evhttp_set_bevcb(s->http, on_connection, s);
    evhttp_set_gencb(s->http, on_request, s);
    return s;
}

void server_free(struct server *s)
{
    if (s->http != NULL)
        evhttp_free(s->http);
    for (struct connection *c = s->connections; c < s->connections + SERVER_CONNECTIONS; c++)
        if (c->bev != NULL)
            release(c);
    if (s->tick != NULL)
        event_free(s->tick);
    if (s->base != NULL)
        event_base_free(s->base);
    free(s);
}

int server_listen(struct server *s, int fd)
{
    return evhttp_accept_socket(s->http, fd) == 0 ? 0 : -ERR_NOMEM;
}

void server_turn(struct server *s)
{
    event_base_loop(s->base, EVLOOP_ONCE);
    sweep(s);
}
