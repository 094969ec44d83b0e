/* A bounded HTTP server on libevent's evhttp. It serves GET and HEAD, one request for each connection.
 * No other file knows libevent. Runs in httpd. */
#ifndef CLOCKWISE_HTTPD_SERVER_H
#define CLOCKWISE_HTTPD_SERVER_H

#include <stdio.h>

#define SERVER_CONNECTIONS  64        /* a further one displaces the oldest */
#define SERVER_HEADER_BYTES 16384     /* of the request line and the headers together */
#define SERVER_DEADLINE_US  10000000u /* from the accept until the reply is sent */

enum server_status {
    SERVER_OK = 200,
    SERVER_NOT_FOUND = 404,
    SERVER_NOT_ALLOWED = 405,
    SERVER_UNAVAILABLE = 503
};

/* Prints the body for a path, which has no query. May change *content_type from plain text. */
typedef enum server_status server_answer_fn(const char *path, const char **content_type,
                                            FILE *body);

struct server;

/* NULL without memory or descriptors. */
struct server *server_new(server_answer_fn *answer);
void server_free(struct server *s);

/* Accept connections from a listening socket, which the server then owns. 0 or -ERR_NOMEM. */
int server_listen(struct server *s, int fd);

/* Serves what is ready. If nothing is, waits for up to 100 ms. */
void server_turn(struct server *s);

#endif
