/* The URL of a Redis or Valkey database: redis[s]://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]. */
#ifndef CLOCKWISE_TOOLS_MOVE_SERVER_URL_H
#define CLOCKWISE_TOOLS_MOVE_SERVER_URL_H

#include <stdint.h>

struct url {
    bool tls;
    char user[256], password[2048]; /* decoded; empty if absent */
    char host[256], port[6];
    uint32_t database;
};

/* Returns NULL, or what is wrong. The reason quotes nothing, because the URL may hold a password. */
const char *url_parse(const char *text, struct url *url);

/* Overwrites the user and password in place, which hides them from the process list. */
void url_hide_credentials(char *text);

#endif
