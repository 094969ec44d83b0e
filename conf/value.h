/* Values of single keys: text to field and back, and the checks between keys. Used inside conf/
 * only. */
#ifndef CLOCKWISE_CONF_VALUE_H
#define CLOCKWISE_CONF_VALUE_H

#include "base/amount.h"
#include "conf/conf.h"

#define CONF_MASK "********" /* what conf_print_masked() shows for a secret */

static inline bool conf_key_is_secret(unsigned index)
{
    return index == CONF_cluster_secret || index == CONF_cluster_secret_alternate ||
           index == CONF_security_requirepass || index == CONF_security_sentinel_password;
}

/* Is text a spelling of the known key? Letter case does not matter, and '-' may stand for '_'. */
bool conf_key_is(const char *known, const char *text, size_t len);

/* Say what is wrong with a line without '=', or with a key that its section does not have (section "":
 * before the first). Both return -ERR_INVAL. may_be_secret: do not repeat an unfamiliar key. */
int conf_key_explain_line(const char *line, char reason[CONF_ERROR]);
int conf_key_explain(const char *section, const char *key, bool may_be_secret,
                     char reason[CONF_ERROR]);

/* The search for the flag that was meant. Set `edits` to UINT_MAX, and offer lists of the form "a|b|c". */
struct conf_nearest {
    const char *typed;
    unsigned edits;
    char name[LIMIT_NAME];
};
void conf_nearest_offer(struct conf_nearest *n, const char *names);

/* Returns 0, or -ERR_INVAL with a reason; or_auto: the reason mentions that "auto" is allowed too. */
int conf_amount_parse(const char *text, enum amount_kind kind, int64_t min, int64_t max,
                      bool or_auto, int64_t *out, char reason[CONF_ERROR]);

/* The index of a key, or -ERR_NOTFOUND. */
int conf_key_find(const char *section, const char *key);
bool conf_section_exists(const char *section);

/* Parse text into the field of key index. 0, or -ERR_INVAL with a reason (without file and line).
 * The text of a secret never appears in the reason. */
int conf_value_set(struct conf *c, unsigned index, const char *text, char reason[CONF_ERROR]);

/* Parse a number that consists of digits only. */
int conf_value_number(const char *text, int64_t min, int64_t max, int64_t *out);

/* Where a field lies: pointer and size in bytes. */
void *conf_field(struct conf *c, unsigned index, size_t *size);

/* Fill what may be left open: directories, workers, ports, name, announced address. Reads the
 * environment and the CPU set. 0 or -ERR_INVAL; *blame is then the key at fault. */
int conf_resolve(struct conf *c, unsigned *blame, char reason[CONF_ERROR]);

/* The checks that concern more than one key. 0 or -ERR_INVAL; *blame is then the key at fault. */
int conf_check(const struct conf *c, unsigned *blame, char reason[CONF_ERROR]);

/* Why this database can have no section, or NULL. */
const char *conf_database_fault(const struct conf *c, uint32_t database);

/* Is this numeric address one of the loopback, one that stands for all, one that no host has? */
bool conf_address_loopback(const char *address);
bool conf_address_wildcard(const char *address);

/* Does a socket bound to `listener` accept connections to `address`? False if either is a name. */
bool conf_address_covers(const char *listener, const char *address);

/* Parse one host, a list of hosts, a list of host:port. 0, or -ERR_INVAL with a reason. */
int conf_host_parse(const char *text, size_t len, char out[CONF_HOST], char reason[CONF_ERROR]);
int conf_hosts_parse(const char *text, struct conf_hosts *out, char reason[CONF_ERROR]);
int conf_endpoints_parse(const char *text, struct conf_endpoints *out, char reason[CONF_ERROR]);

/* conf_listen_on() without the checks. */
void conf_host_set_listen(struct conf *c, const struct conf_hosts *listen,
                          const struct conf_hosts *announced);

/* Format a reason and return -ERR_INVAL. */
int conf_refuse(char reason[CONF_ERROR], const char *format, ...)
    __attribute__((format(printf, 2, 3)));

#endif
