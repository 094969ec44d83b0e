/* Addresses and host names in the configuration: their syntax, and which address serves the cluster.
 * Never resolves a name. */
#include "conf/value.h"

#include "base/err.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>

#define SEPARATORS  ", \t"
#define LABEL_BYTES 63 /* RFC 1035, section 2.3.4 */
#define QUOTED      80 /* bytes of a wrong value that an error repeats */

/* Read a numeric address. IPv4 becomes IPv4-mapped, so both spellings of an address compare equal. */
static bool parse_address(const char *text, struct in6_addr *out)
{
    *out = (struct in6_addr){.s6_addr = {[10] = 0xff, [11] = 0xff}};
    return inet_pton(AF_INET, text, &out->s6_addr[12]) == 1 || inet_pton(AF_INET6, text, out) == 1;
}

bool conf_host_is_name(const char *host)
{
    struct in6_addr a;

    return !parse_address(host, &a);
}

bool conf_address_loopback(const char *address)
{
    struct in6_addr a;

    return parse_address(address, &a) &&
           (IN6_IS_ADDR_LOOPBACK(&a) || (IN6_IS_ADDR_V4MAPPED(&a) && a.s6_addr[12] == 127));
}

bool conf_address_wildcard(const char *address)
{
    struct in6_addr a;

    return strcmp(address, "0.0.0.0") == 0 ||
           (parse_address(address, &a) && IN6_IS_ADDR_UNSPECIFIED(&a));
}

bool conf_address_covers(const char *listener, const char *address)
{
    struct in6_addr a, b;

    if (!parse_address(listener, &a) || !parse_address(address, &b))
        return false;
    return IN6_ARE_ADDR_EQUAL(&a, &b) || (conf_address_wildcard(listener) &&
                                          IN6_IS_ADDR_V4MAPPED(&a) == IN6_IS_ADDR_V4MAPPED(&b));
}

/* Letters, digits, '-' and '_' between dots. The last label must not be a number, so that a mistyped
 * address such as 10.0.0 or 10.0.0.256 never reaches the resolver. */
static bool name_valid(const char *text)
{
    for (;;) {
        size_t len = 0;

        while (isalnum((unsigned char)text[len]) || text[len] == '-' || text[len] == '_')
            len++;
        if (len == 0 || len > LABEL_BYTES || text[0] == '-')
            return false;
        if (text[len] == 0 || strcmp(text + len, ".") == 0)
            return strspn(text, "0123456789") < len;
        if (text[len] != '.')
            return false;
        text += len + 1;
    }
}

/* Why text is not a host, or NULL. */
static const char *host_fault(const char *text)
{
    const char *colon = strchr(text, ':');
    struct in_addr v4;
    struct in6_addr v6;

    if (inet_pton(AF_INET, text, &v4) == 1) {
        uint32_t a = ntohl(v4.s_addr);

        return a == 0 || (a >= 0x01000000u && a < 0xe0000000u) ? NULL : "is not a unicast address";
    }
    if (inet_pton(AF_INET6, text, &v6) == 1)
        return IN6_IS_ADDR_MULTICAST(&v6) ? "is not a unicast address" : NULL;
    if (colon != NULL && colon == strrchr(text, ':') && isdigit((unsigned char)colon[1]))
        return "must not include a port; set the port key instead";
    if (strcmp(text, "*") == 0)
        return "is not an address; write 0.0.0.0 or :: for all interfaces";
    return name_valid(text) ? NULL : "is not an IP address or a host name";
}

int conf_host_parse(const char *text, size_t len, char out[CONF_HOST], char reason[CONF_ERROR])
{
    const char *fault = "is too long for a host name";
    size_t bracket = len > 2 && text[0] == '[' && text[len - 1] == ']';
    char host[CONF_HOST] = {0};

    if (len < CONF_HOST) {
        memcpy(host, text + bracket, len - 2 * bracket);
        fault = host_fault(host);
    }
    if (fault != NULL)
        return conf_refuse(reason, "\"%.*s\" %s", (int)(len < QUOTED ? len : QUOTED), text, fault);
    memcpy(out, host, CONF_HOST);
    return 0;
}

/* Move *text to the next item of a list and return its length; 0 at the end. */
static size_t next_item(const char **text)
{
    *text += strspn(*text, SEPARATORS);
    return strcspn(*text, SEPARATORS);
}

int conf_hosts_parse(const char *text, struct conf_hosts *out, char reason[CONF_ERROR])
{
    memset(out, 0, sizeof *out);
    for (size_t len; (len = next_item(&text)) > 0; text += len) {
        if (out->count == CONF_BINDS)
            return conf_refuse(reason, "more than %d addresses", CONF_BINDS);
        int optional = text[0] == CONF_OPTIONAL && len < CONF_HOST;
        char host[CONF_HOST];

        if (conf_host_parse(text + optional, len - (size_t)optional, host, reason) != 0)
            return -ERR_INVAL;
        out->at[out->count][0] = CONF_OPTIONAL;
        memcpy(out->at[out->count++] + optional, host, strlen(host) + 1);
    }
    return out->count > 0 ? 0 : conf_refuse(reason, "must not be empty");
}

/* "host:port" or "[IPv6 address]:port". */
static int parse_endpoint(const char *text, size_t len, struct conf_endpoint *out,
                          char reason[CONF_ERROR])
{
    const char *colon = memrchr(text, ':', len);
    int quoted = (int)(len < QUOTED ? len : QUOTED);
    char digits[16];
    int64_t port;

    if (colon == NULL || text[len - 1] == ']')
        return conf_refuse(reason, "\"%.*s\" has no port; write HOST:GOSSIP_PORT, as in db1:17379",
                           quoted, text);
    size_t host_len = (size_t)(colon - text), port_len = len - host_len - 1;
    if (memchr(text, '/', len) != NULL)
        return conf_refuse(reason, "write HOST:GOSSIP_PORT, not a URL or a path");
    if (text[0] != '[' && memchr(text, ':', host_len) != NULL)
        return conf_refuse(reason, "\"%.*s\" is ambiguous; write an IPv6 address as [ADDRESS]:PORT",
                           quoted, text);
    if (snprintf(digits, sizeof digits, "%.*s", (int)port_len, colon + 1) >= (int)sizeof digits ||
        conf_value_number(digits, 1, 65535, &port) != 0)
        return conf_refuse(reason, "\"%.*s\" needs a port between 1 and 65535", quoted, text);
    if (conf_host_parse(text, host_len, out->address, reason) != 0)
        return -ERR_INVAL;
    if (conf_address_wildcard(out->address))
        return conf_refuse(reason, "\"%.*s\" is a wildcard, not the address of a node", quoted,
                           text);
    out->port = (uint16_t)port;
    return 0;
}

int conf_endpoints_parse(const char *text, struct conf_endpoints *out, char reason[CONF_ERROR])
{
    size_t formatted = 0;

    memset(out, 0, sizeof *out);
    for (size_t len; (len = next_item(&text)) > 0; text += len) {
        if (out->count == CONF_SEEDS)
            return conf_refuse(reason, "more than %d addresses", CONF_SEEDS);
        if (parse_endpoint(text, len, &out->at[out->count++], reason) != 0)
            return -ERR_INVAL;
        formatted += len + strlen(", ");
        if (formatted >= CONF_VALUE)
            return conf_refuse(reason, "the list is longer than %d bytes", CONF_VALUE - 1);
    }
    return 0;
}

/* The listen address that accepts connections to `announced`. Without one (NAT, or nothing is
 * announced), the first that other hosts can reach. */
static const char *pick_cluster_address(const struct conf_hosts *listen,
                                        const struct conf_hosts *announced)
{
    for (uint32_t i = 0; i < announced->count; i++)
        for (uint32_t j = 0; j < listen->count; j++)
            if (conf_address_covers(listen->at[j], announced->at[i]))
                return listen->at[j];
    for (uint32_t j = 0; j < listen->count; j++)
        if (!conf_address_loopback(listen->at[j]))
            return listen->at[j];
    return listen->at[0];
}

void conf_host_set_listen(struct conf *c, const struct conf_hosts *listen,
                          const struct conf_hosts *announced)
{
    c->listen = *listen;
    memcpy(c->cluster_address, pick_cluster_address(listen, announced), CONF_HOST);
}

const char *conf_announced(const struct conf *c)
{
    return c->node.announce[0] != 0 ? c->node.announce : c->cluster_address;
}

bool conf_needs_password(const struct conf *c)
{
    for (uint32_t i = 0; i < c->listen.count; i++)
        if (!conf_address_loopback(c->listen.at[i]))
            return c->security.protected_mode;
    return false;
}
