/* CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO. Runs in workers. */
#include "workers/services/tracking_impl.h"

#define SWITCH_TEXT                                                                                \
    " before disabling tracking for this client, and then re-enabling it with a different mode."

struct options {
    bool bcast, optin, optout, noloop, redirects;
    int64_t redirect;
    uint32_t prefix_count;
    uint32_t prefixes[LIMIT_TRACKING_PREFIXES]; /* their places among the arguments */
};

/* Returns NULL, or the error to reply. */
static const char *parse_options(const struct call *call, struct options *o)
{
    for (uint32_t i = 3; i < call->argc; i++) {
        bool more = i + 1 < call->argc;

        if (more && call_is(call, i, "redirect")) {
            if (o->redirects)
                return "ERR A client can only redirect to a single other client";
            if (!call_int64(call, ++i, &o->redirect))
                return "ERR value is not an integer or out of range";
            o->redirects = true;
        } else if (more && call_is(call, i, "prefix")) {
            if (o->prefix_count < LIMIT_TRACKING_PREFIXES)
                o->prefixes[o->prefix_count] = i + 1;
            o->prefix_count++;
            i++;
        } else if (call_is(call, i, "bcast")) {
            o->bcast = true;
        } else if (call_is(call, i, "optin")) {
            o->optin = true;
        } else if (call_is(call, i, "optout")) {
            o->optout = true;
        } else if (call_is(call, i, "noloop")) {
            o->noloop = true;
        } else {
            return "ERR syntax error";
        }
    }
    return NULL;
}

static const char *mode_refusal(enum tracking_mode now, const struct options *o)
{
    if (!o->bcast && o->prefix_count > 0)
        return "ERR PREFIX option requires BCAST mode to be enabled";
    if (now != TRACKING_OFF && (now == TRACKING_BCAST) != o->bcast)
        return "ERR You can't switch BCAST mode on/off" SWITCH_TEXT;
    if (o->bcast && (o->optin || o->optout))
        return "ERR OPTIN and OPTOUT are not compatible with BCAST";
    if (o->optin && o->optout)
        return "ERR You can't use both OPTIN and OPTOUT";
    if ((o->optin && now == TRACKING_OPTOUT) || (o->optout && now == TRACKING_OPTIN))
        return "ERR You can't switch OPTIN/OPTOUT mode" SWITCH_TEXT;
    return NULL;
}

/* Replies the error if one prefix begins with the other. */
static bool overlaps(struct call *call, struct slice prefix, struct slice other, const char *which)
{
    size_t len = prefix.len < other.len ? prefix.len : other.len;

    if (!slice_equal(slice_of(prefix.data, len), slice_of(other.data, len)))
        return false;
    call_errorf(call,
                "ERR Prefix '%.*s' overlaps with %s prefix '%.*s'. Prefixes for a single client "
                "must not overlap.",
                call_shown(prefix), prefix.data, which, call_shown(other), other.data);
    return true;
}

/* Replies the error if they are not. */
static bool prefixes_are_valid(struct call *call, const struct options *o)
{
    const struct tracking_prefix *old = call->conn->tracking.prefixes;
    bool fit =
        (old != NULL ? old->number : 0) + o->prefix_count <= LIMIT_TRACKING_PREFIXES &&
        call->clients->tracking->prefixes.count + o->prefix_count <= LIMIT_TRACKING_ALL_PREFIXES;

    for (uint32_t i = 0; fit && i < o->prefix_count; i++)
        fit = call->argv[o->prefixes[i]].len <= LIMIT_TRACKING_PREFIX;
    if (!fit && o->prefix_count > 0) {
        call_errorf(call,
                    "ERR the prefixes exceed a limit (%u bytes in a prefix, %u prefixes of one "
                    "client, %u in one worker): use fewer and shorter ones",
                    LIMIT_TRACKING_PREFIX, LIMIT_TRACKING_PREFIXES, LIMIT_TRACKING_ALL_PREFIXES);
        return false;
    }
    for (uint32_t i = 0; i < o->prefix_count; i++) {
        struct slice prefix = call->argv[o->prefixes[i]];

        for (const struct tracking_prefix *p = old; p != NULL; p = p->next)
            if (overlaps(call, prefix, slice_of(p->bytes, p->len), "an existing"))
                return false;
        for (uint32_t j = i + 1; j < o->prefix_count; j++)
            if (overlaps(call, prefix, call->argv[o->prefixes[j]], "another provided"))
                return false;
    }
    return true;
}

/* Replies the error if they have not. */
static bool prefixes_have_room(struct call *call, const struct options *o)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < o->prefix_count; i++)
        bytes += tracking_prefix_bytes(call->argv[o->prefixes[i]].len);
    if (bytes <= tracking_prefix_room(call->clients))
        return true;
    call_error(call, "ERR the prefixes exceed a limit (those of all clients may take a quarter of "
                     "limits.total_output): use fewer and shorter ones, or raise the limit");
    return false;
}

static bool add_prefixes(const struct call *call, const struct options *o)
{
    const struct tracking_prefix *last = call->conn->tracking.prefixes;
    bool added = true;

    /* The empty prefix overlaps with any other, so none can follow it. */
    if (o->prefix_count == 0 && (last == NULL || last->len > 0))
        return tracking_add_prefix(call->conn, slice_str(""));
    for (uint32_t i = 0; added && i < o->prefix_count; i++)
        added = tracking_add_prefix(call->conn, call->argv[o->prefixes[i]]);
    return added;
}

/* What the old target has not got yet goes to the new one. */
static void redirect(struct conn *conn, uint64_t target)
{
    struct tracking_client *t = &conn->tracking;

    if (buf_len(&t->outgoing) > 0 && t->target != target) {
        buf_free(&t->outgoing);
        t->delivery = NULL;
        tracking_invalidate_all(conn);
    }
    t->target = target;
    t->broken = false;
}

static enum call_result turn_on(struct call *call, const struct options *o, uint64_t target)
{
    struct conn *conn = call->conn;
    const char *refusal = mode_refusal(conn->tracking.mode, o);

    if (refusal != NULL)
        return call_error(call, refusal);
    if (!prefixes_are_valid(call, o) || !prefixes_have_room(call, o)) {
        /* Others may have taken the room while this command waited for the leaders. */
        if (conn->tracking.mode == TRACKING_BCAST && conn->tracking.prefixes == NULL)
            tracking_stop(conn);
        return CALL_DONE;
    }
    tracking_start(conn, o->bcast    ? TRACKING_BCAST
                         : o->optin  ? TRACKING_OPTIN
                         : o->optout ? TRACKING_OPTOUT
                                     : TRACKING_DEFAULT);
    if (!tracking_leaders_await(conn))
        return CALL_AGAIN;
    if (o->bcast && !add_prefixes(call, o))
        conn_doom(conn); /* no memory */
    conn->tracking.noloop = o->noloop;
    redirect(conn, target);
    return cmd_ok(call);
}

static enum call_result run_tracking(struct call *call)
{
    struct options o = {0};
    uint64_t target = 0;
    const char *error = parse_options(call, &o);

    if (error != NULL)
        return call_error(call, error);
    /* Some libraries send it on every connection. A client of the Sentinel port must learn nothing about keys. */
    if (call->conn->port == CLIENTS_SENTINEL)
        return call_is(call, 2, "on") || call_is(call, 2, "off") ? cmd_ok(call)
                                                                 : call_syntax_error(call);
    if (o.redirect > 0 && !tracking_find_target(call, (uint64_t)o.redirect, &target))
        return CALL_AGAIN;
    if (o.redirects && target == 0)
        return call_error(call, "ERR The client ID you want redirect to does not exist");
    if (call_is(call, 2, "on"))
        return turn_on(call, &o, target);
    if (!call_is(call, 2, "off"))
        return call_syntax_error(call);
    tracking_stop(call->conn);
    return cmd_ok(call);
}

enum call_result cmd_client_tracking(struct call *call)
{
    if (run_tracking(call) == CALL_AGAIN)
        return CALL_AGAIN;
    call->conn->tracking.asked = false;
    call->engine->publish_clients(call->engine->arg);
    return CALL_DONE;
}

enum call_result cmd_client_caching(struct call *call)
{
    struct tracking_client *t = &call->conn->tracking;
    bool yes = call_is(call, 2, "yes");

    if (t->mode == TRACKING_OFF)
        return call_error(call, "ERR CLIENT CACHING can be called only when the client is in "
                                "tracking mode with OPTIN or OPTOUT mode enabled");
    if (!yes && !call_is(call, 2, "no"))
        return call_syntax_error(call);
    if (t->mode != (yes ? TRACKING_OPTIN : TRACKING_OPTOUT))
        return call_errorf(
            call, "ERR CLIENT CACHING %s is only valid when tracking is enabled in %s mode.",
            yes ? "YES" : "NO", yes ? "OPTIN" : "OPTOUT");
    t->caching = true;
    return cmd_ok(call);
}

enum call_result cmd_client_getredir(struct call *call)
{
    resp_integer(call_out(call), cmd_tracking_redirect(call->conn));
    return CALL_DONE;
}

static void write_flags(const struct tracking_client *t, struct resp_out *out)
{
    const char *flags[5] = {t->mode != TRACKING_OFF ? "on" : "off"};
    size_t count = 1;

    if (t->mode == TRACKING_BCAST)
        flags[count++] = "bcast";
    if (t->mode == TRACKING_OPTIN || t->mode == TRACKING_OPTOUT)
        flags[count++] = t->mode == TRACKING_OPTIN ? "optin" : "optout";
    if (t->caching)
        flags[count++] = t->mode == TRACKING_OPTIN ? "caching-yes" : "caching-no";
    if (t->noloop)
        flags[count++] = "noloop";
    if (t->broken)
        flags[count++] = "broken_redirect";
    resp_set(out, count);
    for (size_t i = 0; i < count; i++)
        resp_text(out, flags[i]);
}

enum call_result cmd_client_trackinginfo(struct call *call)
{
    const struct tracking_client *t = &call->conn->tracking;
    struct resp_out *out = call_out(call);

    resp_map(out, 3);
    resp_text(out, "flags");
    write_flags(t, out);
    resp_text(out, "redirect");
    resp_integer(out, cmd_tracking_redirect(call->conn));
    resp_text(out, "prefixes");
    resp_array(out, t->prefixes != NULL ? t->prefixes->number : 0);
    for (const struct tracking_prefix *p = t->prefixes; p != NULL; p = p->next)
        resp_bulk(out, slice_of(p->bytes, p->len));
    return CALL_DONE;
}
