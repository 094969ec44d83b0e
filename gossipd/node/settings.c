/* Finds members whose cluster-wide settings differ from this node's. See settings.h. */
#include "gossipd/node/settings.h"

#include "base/err.h"
#include "base/hash.h"
#include "core/member/member_datacenter.h"
#include "gossipd/node/gossipd.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TEXT_MAX      16384 /* holds [cluster] and CONF_PREFIXES sections */
#define NAMED_MAX     4     /* differences that one warning spells out */
#define SENT_PER_TICK 4
#define REFRESH_TICKS 10 /* between two messages to a member that is known to agree */

/* Settings as text are lines of "key<TAB>value". The key of a prefix is its section header. */
struct setting {
    struct slice key, value;
};

struct peer {
    struct node_id id;
    uint64_t incarnation;
    uint64_t hash;      /* of its settings; 0: not known */
    uint64_t has_ours;  /* hash of our settings as it knows them */
    uint64_t text_hash; /* of `text` */
    struct buf text;
    uint64_t sent_tick;
};

struct settings {
    char text[TEXT_MAX];
    size_t len;
    uint64_t hash, tick;
    bool has_databases; /* the text has the [database] sections */
    char declared[LIMIT_DATABASES][WARNING_TEXT];
    uint16_t next;                   /* row whose turn it is */
    struct peer peer[LIMIT_MEMBERS]; /* by row of the membership */
};

/* ---- this node's settings ---- */

/* Nodes with another name or secret are not heard at all. The others may differ on purpose. */
static bool is_compared(const struct conf_key *key)
{
    static const char *const skipped[] = {"name", "seeds", "secret", "protocol_"};

    for (size_t i = 0; i < sizeof skipped / sizeof skipped[0]; i++)
        if (strncmp(key->key, skipped[i], strlen(skipped[i])) == 0)
            return false;
    return strcmp(key->section, "cluster") == 0;
}

static void add_line(struct settings *s, const char *key, const char *value)
{
    size_t room = sizeof s->text - s->len;
    int len = snprintf(s->text + s->len, room, "%s\t%s\n", key, value);

    if (len > 0 && (size_t)len < room)
        s->len += (size_t)len;
}

static void add_prefix(struct settings *s, const struct conf_prefix *p)
{
    char key[LIMIT_NAME + 16], value[96];

    snprintf(key, sizeof key, "[prefix \"%s\"]", p->prefix);
    for (char *c = key; *c != 0; c++)
        if ((unsigned char)*c < ' ')
            *c = '?';
    snprintf(value, sizeof value, "n=%u r=%u w=%u pr=%u pw=%u dw=%u%s%s", p->n, p->r, p->w, p->pr,
             p->pw, p->dw, p->mergeable_types ? "" : " mergeable_types=no",
             p->relaxed ? " relaxed=yes" : "");
    add_line(s, key, value);
}

static void add_database(struct settings *s, uint32_t database, const struct conf_database *d)
{
    char name[LIMIT_NAME], value[DATA_CONFIG_TEXT];

    for (enum data_config_key key = 0; key < DATA_CONFIG_KEYS; key++) {
        snprintf(name, sizeof name, "[database %u] %s", database, data_config_name(key));
        if (d->keys >> key & 1)
            add_line(s, name, data_config_format(&d->config, key, value));
    }
}

static bool next_setting(struct slice *text, struct setting *out)
{
    const uint8_t *end = text->len == 0 ? NULL : memchr(text->data, '\n', text->len);
    const uint8_t *tab = end == NULL ? NULL : memchr(text->data, '\t', (size_t)(end - text->data));

    if (tab == NULL)
        return false;
    out->key = slice_of(text->data, (size_t)(tab - text->data));
    out->value = slice_of(tab + 1, (size_t)(end - tab - 1));
    *text = slice_of(end + 1, text->len - (size_t)(end + 1 - text->data));
    return true;
}

int settings_configure(struct gossipd *g)
{
    char value[CONF_VALUE];

    if (g->settings == NULL && (g->settings = calloc(1, sizeof *g->settings)) == NULL)
        return -ERR_NOMEM;
    struct settings *s = g->settings;

    s->len = 0;
    for (unsigned i = 0; i < CONF_KEYS; i++) {
        if (!is_compared(conf_key_at(i)))
            continue;
        conf_format(&g->conf, i, value);
        add_line(s, conf_key_at(i)->key, value);
    }
    for (uint32_t i = 0; i < g->conf.prefix_count; i++)
        add_prefix(s, &g->conf.prefix[i]);
    for (uint32_t i = 0; s->has_databases && i < LIMIT_DATABASES; i++)
        add_database(s, i, &g->conf.database[i]);
    s->hash = hash64(s->text, s->len) | 1;
    return 0;
}

void settings_close(struct gossipd *g)
{
    for (unsigned i = 0; g->settings != NULL && i < LIMIT_MEMBERS; i++)
        buf_free(&g->settings->peer[i].text);
    free(g->settings);
    g->settings = NULL;
}

/* ---- the exchange ---- */

static struct peer *peer_of(struct gossipd *g, const struct member_row *row)
{
    struct peer *p = &g->settings->peer[row - g->members.row];

    if (!node_id_equal(&p->id, &row->m.id) || p->incarnation != row->m.incarnation) {
        buf_free(&p->text);
        *p = (struct peer){.id = row->m.id, .incarnation = row->m.incarnation};
    }
    return p;
}

/* The hash of the peer's settings, if this node needs to hear no more about them; else 0. */
static uint64_t known_hash(const struct settings *s, const struct peer *p)
{
    return p->hash == s->hash || p->hash == p->text_hash ? p->hash : 0;
}

static void send_settings(struct gossipd *g, const struct member *to, struct peer *p)
{
    const struct member_host *host = &g->members.host;
    struct settings *s = g->settings;
    struct gossip m = {.kind = GOSSIP_SETTINGS,
                       .u.SETTINGS = {.hash = s->hash, .known = known_hash(s, p)}};

    p->sent_tick = s->tick;
    if (p->hash == 0 || p->hash == s->hash || p->has_ours == s->hash) {
        host->send(host->arg, to->address, to->gossip_port, &m, 1, 1);
        return;
    }
    m.u.SETTINGS.text = slice_of(s->text, s->len);
    host->stream(host->arg, to->address, to->gossip_port, &m, 1);
}

void settings_tick(struct gossipd *g)
{
    const struct membership *m = &g->members;
    struct settings *s = g->settings;
    unsigned sent = 0;

    s->tick++;
    if (!s->has_databases && ring_protocol(&g->view) >= PROTOCOL_DECLARED) {
        s->has_databases = true;
        settings_configure(g);
    }
    for (uint16_t k = 1; k < m->count && sent < SENT_PER_TICK; k++) {
        s->next = (uint16_t)(s->next % (m->count - 1) + 1);
        const struct member_row *row = &m->row[s->next];
        struct peer *p = peer_of(g, row);
        bool settled = known_hash(s, p) != 0 && p->has_ours == s->hash;

        if (row->m.state >= MEMBER_FAULTY || (settled && s->tick < p->sent_tick + REFRESH_TICKS))
            continue;
        send_settings(g, &row->m, p);
        sent++;
    }
}

static bool is_well_formed(struct slice text)
{
    struct setting setting;

    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] < ' ' && text.data[i] != '\t' && text.data[i] != '\n')
            return false;
    while (next_setting(&text, &setting))
        continue;
    return text.len == 0;
}

int settings_receive(struct gossipd *g, const struct node_id *sender,
                     const struct gossip_SETTINGS *m)
{
    const struct member_row *row = member_find(&g->members, sender);

    if (m->text.len > TEXT_MAX || !is_well_formed(m->text))
        return -ERR_FORMAT;
    if (row == NULL || row == &g->members.row[0])
        return 0;
    struct peer *p = peer_of(g, row);

    /* The peer waits for an answer that it would otherwise get only at the next refresh. */
    if (m->hash != p->hash || m->text.len > 0)
        p->sent_tick = 0 - (uint64_t)REFRESH_TICKS;
    p->hash = m->hash;
    p->has_ours = m->known;
    if (m->text.len > 0) {
        buf_clear(&p->text);
        p->text_hash = buf_append(&p->text, m->text.data, m->text.len) == 0 ? m->hash : 0;
    }
    return 0;
}

/* ---- naming the difference ---- */

struct difference {
    char text[WARNING_TEXT - 256];
    size_t len;
    unsigned count, named;
    bool remote; /* the other node is in another data centre */
};

static bool find_setting(struct slice text, struct slice key, struct slice *value)
{
    struct setting setting;

    while (next_setting(&text, &setting)) {
        if (slice_equal(setting.key, key)) {
            *value = setting.value;
            return true;
        }
    }
    return false;
}

/* A [cluster] key that only one side has is new in one build, and is no difference. */
static bool is_prefix(struct slice key)
{
    return key.len > 0 && key.data[0] == '[';
}

/* Each data centre has its own quorums. */
static bool is_quorum(struct slice key)
{
    static const char *const keys[] = {"n", "r", "w", "pr", "pw", "dw"};

    for (size_t i = 0; i < sizeof keys / sizeof keys[0]; i++)
        if (slice_equal(key, slice_str(keys[i])))
            return true;
    return slice_has_prefix(key, slice_str("[prefix"));
}

static void note(struct difference *d, struct slice key, struct slice here, struct slice there)
{
    size_t room = sizeof d->text - d->len;

    if (d->remote && is_quorum(key))
        return;
    d->count++;
    if (d->named == NAMED_MAX)
        return;
    int len =
        snprintf(d->text + d->len, room, "%s%.*s is %.*s here and %.*s there",
                 d->named > 0 ? "; " : "", (int)key.len, (const char *)key.data, (int)here.len,
                 (const char *)here.data, (int)there.len, (const char *)there.data);

    if (len > 0 && (size_t)len < room) {
        d->len += (size_t)len;
        d->named++;
    }
    d->text[d->len] = 0;
}

static void compare(struct slice ours, struct slice theirs, struct difference *d)
{
    const struct slice unset = slice_str("not set");
    struct setting setting;

    for (struct slice rest = ours; next_setting(&rest, &setting);) {
        struct slice there = unset;

        if ((find_setting(theirs, setting.key, &there) || is_prefix(setting.key)) &&
            !slice_equal(setting.value, there))
            note(d, setting.key, setting.value, there);
    }
    for (struct slice rest = theirs; next_setting(&rest, &setting);) {
        struct slice here = unset;

        if (is_prefix(setting.key) && !find_setting(ours, setting.key, &here))
            note(d, setting.key, unset, setting.value);
    }
}

int settings_take_declared(struct gossipd *g, const struct control_DECLARED *m)
{
    if (m->database >= LIMIT_DATABASES || m->text.len >= WARNING_TEXT)
        return -ERR_FORMAT;
    slice_copy(g->settings->declared[m->database], m->text);
    g->settings->declared[m->database][m->text.len] = 0;
    return 0;
}

void settings_warnings(struct gossipd *g, warning_fn *each, void *arg)
{
    const struct settings *s = g->settings;
    char text[WARNING_TEXT], more[32];

    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        if (g->conf.database[i].keys != 0 && s->declared[i][0] != 0)
            each(arg, WARNING_DECLARED, s->declared[i]);
    for (uint16_t i = 1; i < g->members.count; i++) {
        const struct member_row *row = &g->members.row[i];
        const struct peer *p = peer_of(g, row);
        struct difference d = {.remote = member_is_remote(&g->members, row)};

        if (row->m.state >= MEMBER_FAULTY || p->hash == s->hash || p->hash != p->text_hash ||
            p->hash == 0)
            continue;
        compare(slice_of(s->text, s->len), buf_slice(&p->text), &d);
        if (d.count == 0)
            continue;
        snprintf(more, sizeof more, "; and %u more", d.count - d.named);
        snprintf(text, sizeof text,
                 "the settings of %s differ: %s%s. Use the same [cluster], [prefix] and [database] "
                 "settings on "
                 "every node",
                 row->m.name, d.text, d.count > d.named ? more : "");
        each(arg, WARNING_SETTINGS, text);
    }
}
