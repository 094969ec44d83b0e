/* TLS by OpenSSL. The only file that includes its protocol headers. Runs in every process that speaks
 * TCP; blocks for files alone. */
#include "ipc/tls.h"

#include "base/check.h"
#include "base/err.h"
#include "base/mac.h"

#include <errno.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>

#define CIPHERS_1_2   "ECDHE+AESGCM:ECDHE+CHACHA20:!aNULL:!PSK"
#define BINDING_LABEL "EXPORTER-clockwise-cluster-secret"

/* In ALPN's wire format: a length, then the name. */
static const unsigned char binding_alpn[] = "\x11"
                                            "clockwise-bound/1";
#define BINDING_ALPN_BYTES (sizeof binding_alpn - 1)

struct binding {
    bool offered;
    uint8_t key[MAC_BYTES];       /* derived from the cluster secret */
    uint8_t alternate[MAC_BYTES]; /* from the alternate secret; without one, the same as `key` */
};

struct tls_context {
    SSL_CTX *ssl;
    struct binding binding;
    bool accepts_plain, connects_plain;
};

struct tls {
    SSL *ssl;
    struct binding binding; /* a copy: a reload may free the context during the handshake */
    bool proof_sent;
};

/* ---- reasons ---- */

/* The oldest error in OpenSSL's queue is the cause; later ones are its consequences. -ERR_INVAL, unless
 * something was short. */
static int explain(char why[TLS_WHY], const char *what)
{
    unsigned long code = ERR_get_error();
    const char *reason = code != 0 ? ERR_reason_error_string(code) : NULL;
    int rc = -ERR_INVAL;

    if (code != 0 && ERR_SYSTEM_ERROR(code)) {
        reason = strerror(ERR_GET_REASON(code));
        rc = err_from_errno(ERR_GET_REASON(code));
    } else if (ERR_GET_REASON(code) == ERR_R_MALLOC_FAILURE) {
        rc = -ERR_NOMEM;
    }
    snprintf(why, TLS_WHY, "%s: %s", what, reason != NULL ? reason : "not usable");
    ERR_clear_error();
    return err_is_shortage(rc) ? rc : -ERR_INVAL;
}

/* ---- contexts ---- */

/* A key with a passphrase must fail and not ask at a terminal. */
static int no_passphrase(char *to, int size, int writing, void *arg)
{
    (void)to;
    (void)size;
    (void)writing;
    (void)arg;
    return 0;
}

static int verify_mode(enum tls_verify verify)
{
    if (verify == TLS_VERIFY_NONE)
        return SSL_VERIFY_NONE;
    return SSL_VERIFY_PEER | (verify == TLS_VERIFY_REQUIRED ? SSL_VERIFY_FAIL_IF_NO_PEER_CERT : 0);
}

/* A peer applies the same test to every certificate of the chain, and would reject each connection. */
static bool chain_allows(SSL_CTX *ssl, int purpose)
{
    STACK_OF(X509) *chain = NULL;
    bool allows = X509_check_purpose(SSL_CTX_get0_certificate(ssl), purpose, 0) > 0;

    SSL_CTX_get0_chain_certs(ssl, &chain);
    for (int i = 0; i < sk_X509_num(chain) && allows; i++) {
        X509 *issuer = sk_X509_value(chain, i);

        allows = X509_check_ca(issuer) == 0 || X509_check_purpose(issuer, purpose, 1) > 0;
    }
    return allows;
}

static int check_node_usage(SSL_CTX *ssl, const char *cert, char why[TLS_WHY])
{
    bool server = chain_allows(ssl, X509_PURPOSE_SSL_SERVER);

    if (server && chain_allows(ssl, X509_PURPOSE_SSL_CLIENT))
        return 0;
    snprintf(why, TLS_WHY,
             "%s: the certificate does not allow TLS %s use; tls_cluster needs one with both "
             "serverAuth and clientAuth",
             cert, server ? "client" : "server");
    return -ERR_INVAL;
}

static int load_identity(SSL_CTX *ssl, const struct tls_conf *conf, char why[TLS_WHY])
{
    if (SSL_CTX_use_certificate_chain_file(ssl, conf->cert) != 1)
        return explain(why, conf->cert);
    bool loaded = SSL_CTX_use_PrivateKey_file(ssl, conf->key, SSL_FILETYPE_PEM) == 1;
    unsigned long code = ERR_peek_error();

    if (!loaded &&
        (ERR_GET_LIB(code) != ERR_LIB_X509 || ERR_GET_REASON(code) != X509_R_KEY_VALUES_MISMATCH))
        return explain(why, conf->key);
    /* OpenSSL has a slot for each algorithm, so an RSA key loads beside an EC certificate. */
    if (!loaded || SSL_CTX_check_private_key(ssl) != 1) {
        ERR_clear_error();
        snprintf(why, TLS_WHY, "%s: the key does not match the certificate %s", conf->key,
                 conf->cert);
        return -ERR_INVAL;
    }
    return conf->role == TLS_ROLE_NODE ? check_node_usage(ssl, conf->cert, why) : 0;
}

static int load_files(SSL_CTX *ssl, const struct tls_conf *conf, char why[TLS_WHY])
{
    ERR_clear_error();
    SSL_CTX_set_default_passwd_cb(ssl, no_passphrase);
    int rc = conf->cert[0] != 0 ? load_identity(ssl, conf, why) : 0;

    if (rc != 0 || conf->verify == TLS_VERIFY_NONE)
        return rc;
    if (conf->role == TLS_ROLE_CLIENT && conf->ca[0] == 0)
        return SSL_CTX_set_default_verify_paths(ssl) == 1
                   ? 0
                   : explain(why, "the system's certificate authorities");
    return SSL_CTX_load_verify_file(ssl, conf->ca) == 1 ? 0 : explain(why, conf->ca);
}

/* A peer that does not offer channel binding still completes OpenSSL's part of the handshake. */
static int select_binding(SSL *ssl, const unsigned char **out, unsigned char *out_len,
                          const unsigned char *offer, unsigned offer_len, void *arg)
{
    unsigned char *chosen = NULL;

    (void)ssl;
    (void)arg;
    if (SSL_select_next_proto(&chosen, out_len, binding_alpn, BINDING_ALPN_BYTES, offer,
                              offer_len) != OPENSSL_NPN_NEGOTIATED)
        return SSL_TLSEXT_ERR_NOACK;
    *out = chosen;
    return SSL_TLSEXT_ERR_OK;
}

static int offer_binding(struct tls_context *c, const struct tls_conf *conf, char why[TLS_WHY])
{
    if (conf->secret == NULL || conf->secret[0] == 0)
        return 0;
    c->binding.offered = true;
    mac_compute(slice_str(conf->secret), slice_str(BINDING_LABEL), c->binding.key);
    bool has_alternate = conf->alternate != NULL && conf->alternate[0] != 0;

    mac_compute(slice_str(has_alternate ? conf->alternate : conf->secret), slice_str(BINDING_LABEL),
                c->binding.alternate);
    SSL_CTX_set_alpn_select_cb(c->ssl, select_binding, NULL);
    if (SSL_CTX_set_alpn_protos(c->ssl, binding_alpn, BINDING_ALPN_BYTES) != 0)
        return explain(why, "TLS channel binding");
    return 0;
}

static bool set_versions(SSL_CTX *ssl, const struct tls_conf *conf)
{
    ASSERT(!conf->allows_1_2 || conf->role != TLS_ROLE_NODE);
    SSL_CTX_set_options(ssl, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
    return SSL_CTX_set_min_proto_version(ssl, conf->allows_1_2 ? TLS1_2_VERSION : TLS1_3_VERSION) ==
               1 &&
           SSL_CTX_set_cipher_list(ssl, CIPHERS_1_2) == 1;
}

int tls_context_new(struct tls_context **out, const struct tls_conf *conf, char why[TLS_WHY])
{
    struct tls_context *c = calloc(1, sizeof *c);

    *out = NULL;
    if (c != NULL)
        c->ssl = SSL_CTX_new(TLS_method());
    if (c == NULL || c->ssl == NULL || !set_versions(c->ssl, conf)) {
        snprintf(why, TLS_WHY, "out of memory while setting up TLS");
        tls_context_free(c);
        return -ERR_NOMEM;
    }
    c->accepts_plain = conf->accepts_plain;
    c->connects_plain = conf->connects_plain;
    /* Streams give their buffers back between records; output may move while it waits. */
    SSL_CTX_set_mode(c->ssl, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ENABLE_PARTIAL_WRITE |
                                 SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    /* Messages say themselves where they end: a stream cut off is as good as one closed. */
    SSL_CTX_set_options(c->ssl, SSL_OP_NO_TICKET | SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_session_cache_mode(c->ssl, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_num_tickets(c->ssl, 0);
    SSL_CTX_set_verify(c->ssl, verify_mode(conf->verify), NULL);
    int rc = load_files(c->ssl, conf, why);
    if (rc == 0)
        rc = offer_binding(c, conf, why);
    if (rc != 0) {
        tls_context_free(c);
        return rc;
    }
    *out = c;
    return 0;
}

int tls_context_from_copies(struct tls_context **out, const struct tls_conf *conf,
                            const char *runtime_dir, char why[TLS_WHY])
{
    char cert[PATH_MAX], key[PATH_MAX], ca[PATH_MAX];
    struct tls_conf copies = *conf;

    snprintf(cert, sizeof cert, "%s/" TLS_COPY_CERT, runtime_dir);
    snprintf(key, sizeof key, "%s/" TLS_COPY_KEY, runtime_dir);
    snprintf(ca, sizeof ca, "%s/" TLS_COPY_CA, runtime_dir);
    copies.cert = cert;
    copies.key = key;
    copies.ca = ca;
    return tls_context_new(out, &copies, why);
}

void tls_context_free(struct tls_context *c)
{
    if (c == NULL)
        return;
    SSL_CTX_free(c->ssl);
    free(c);
}

/* ---- verifying a node's own files ---- */

enum { TRIAL_STEPS = 64 }; /* of a handshake in memory; a step carries up to 17 KiB */

static uint64_t unix_time(const ASN1_TIME *time)
{
    struct tm fields;
    time_t seconds = ASN1_TIME_to_tm(time, &fields) == 1 ? timegm(&fields) : 0;

    return seconds > 0 ? (uint64_t)seconds : 0;
}

static void note_validity(struct tls_validity *first, const X509 *certificate)
{
    uint64_t expires_s = unix_time(X509_get0_notAfter(certificate));

    if (first->expires_s == 0 || expires_s < first->expires_s)
        *first = (struct tls_validity){unix_time(X509_get0_notBefore(certificate)), expires_s};
}

/* Any authority may have signed a peer. A bundle often keeps some that expired long ago, so those do not count. */
static int check_authorities(SSL_CTX *ssl, const char *ca, struct tls_validity *first,
                             char why[TLS_WHY])
{
    STACK_OF(X509) *all = X509_STORE_get1_all_certs(SSL_CTX_get_cert_store(ssl));

    for (int i = 0; i < sk_X509_num(all); i++)
        if (X509_cmp_current_time(X509_get0_notAfter(sk_X509_value(all, i))) > 0)
            note_validity(first, sk_X509_value(all, i));
    sk_X509_pop_free(all, X509_free);
    if (first->expires_s != 0)
        return 0;
    snprintf(why, TLS_WHY, "%s: every certificate in it has expired", ca);
    return -ERR_INVAL;
}

/* Clients may trust an authority that the node does not know. */
static int accept_unknown_root(int ok, X509_STORE_CTX *check)
{
    int error = X509_STORE_CTX_get_error(check);

    return ok || error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT ||
           error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY ||
           error == X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE ||
           error == X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT ||
           error == X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN;
}

static int explain_chain(X509_STORE_CTX *check, const struct tls_conf *conf, char why[TLS_WHY])
{
    const X509 *culprit = X509_STORE_CTX_get_current_cert(check);
    int error = X509_STORE_CTX_get_error(check);
    char subject[64] = "";

    if (culprit != NULL)
        X509_NAME_oneline(X509_get_subject_name(culprit), subject, sizeof subject);
    snprintf(why, TLS_WHY, "%s: %s would reject the certificate %s: %s", conf->cert,
             conf->role == TLS_ROLE_NODE ? "nodes with this tls_ca" : "clients", subject,
             X509_verify_cert_error_string(error));
    return error == X509_V_ERR_CERT_NOT_YET_VALID ? -ERR_AGAIN : -ERR_INVAL;
}

static int check_chain(SSL_CTX *ssl, const struct tls_conf *conf, X509_STORE_CTX *check,
                       struct tls_validity out[TLS_CERTIFICATES], char why[TLS_WHY])
{
    STACK_OF(X509) *chain = NULL;

    SSL_CTX_get0_chain_certs(ssl, &chain);
    if (check == NULL || X509_STORE_CTX_init(check, SSL_CTX_get_cert_store(ssl),
                                             SSL_CTX_get0_certificate(ssl), chain) != 1)
        return explain(why, conf->cert);
    X509_STORE_CTX_set_purpose(check, X509_PURPOSE_SSL_SERVER);
    if (conf->role == TLS_ROLE_SERVER) {
        /* The known roots end the chain where a client would end it. */
        SSL_CTX_set_default_verify_dir(ssl);
        SSL_CTX_load_verify_file(ssl, conf->ca);
        X509_STORE_CTX_set_verify_cb(check, accept_unknown_root);
    }
    if (X509_verify_cert(check) != 1)
        return explain_chain(check, conf, why);
    chain = X509_STORE_CTX_get0_chain(check);
    for (int i = 0; i < sk_X509_num(chain); i++) {
        X509 *certificate = sk_X509_value(chain, i);
        bool is_root = X509_self_signed(certificate, 0) == 1;

        note_validity(&out[i == 0    ? TLS_LEAF
                           : is_root ? TLS_AUTHORITY
                                     : TLS_INTERMEDIATE],
                      certificate);
    }
    return 0;
}

/* Returns the side that has failed, or NULL. In TLS 1.3 the client finishes before the server has verified it. */
static SSL *run_handshake(SSL *client, SSL *server)
{
    SSL *side = client;

    for (int step = 0; step < TRIAL_STEPS; step++, side = side == client ? server : client) {
        int rc = SSL_do_handshake(side);

        if (rc != 1 && !SSL_want_read(side) && !SSL_want_write(side))
            break;
        if (SSL_is_init_finished(client) && SSL_is_init_finished(server))
            return NULL;
    }
    return side;
}

static int explain_handshake(const SSL *failed, const struct tls_conf *conf, char why[TLS_WHY])
{
    long error = SSL_get_verify_result(failed);
    int reason = ERR_GET_REASON(ERR_peek_error());
    char what[TLS_WHY];

    /* Clients may support more than the trial did. But OpenSSL sends a weak chain to none of them. */
    if (conf->role != TLS_ROLE_NODE && reason != SSL_R_CA_KEY_TOO_SMALL &&
        reason != SSL_R_CA_MD_TOO_WEAK)
        return 0;
    snprintf(what, sizeof what,
             "%s: with this certificate and tls_ca, every handshake %s would fail", conf->cert,
             conf->role == TLS_ROLE_NODE ? "between nodes" : "with a client");
    if (error == X509_V_OK)
        return explain(why, what);
    snprintf(why, TLS_WHY, "%.180s: %s", what,
             error == X509_V_ERR_INVALID_PURPOSE
                 ? "each authority must allow both serverAuth and clientAuth"
                 : X509_verify_cert_error_string(error));
    return -ERR_INVAL;
}

/* The node connects to itself in memory. A handshake checks more than X509_verify_cert() does by default: the chain for
 * both purposes, the security level, and whether the protocol can use the key. */
static int try_handshake(SSL_CTX *ssl, const struct tls_conf *conf, char why[TLS_WHY])
{
    SSL *client = SSL_new(ssl), *server = SSL_new(ssl);
    BIO *client_end = NULL, *server_end = NULL;
    int rc = -ERR_NOMEM;

    if (client != NULL && server != NULL && BIO_new_bio_pair(&client_end, 0, &server_end, 0) == 1) {
        SSL_set_bio(client, client_end, client_end);
        SSL_set_bio(server, server_end, server_end);
        SSL_set_connect_state(client);
        SSL_set_accept_state(server);
        if (conf->role !=
            TLS_ROLE_NODE) { /* real clients have other certificates and authorities */
            SSL_set_verify(client, SSL_VERIFY_NONE, NULL);
            SSL_set_verify(server, SSL_VERIFY_NONE, NULL);
        }
        ERR_clear_error();
        const SSL *failed = run_handshake(client, server);

        rc = failed != NULL ? explain_handshake(failed, conf, why) : 0;
    } else {
        snprintf(why, TLS_WHY, "out of memory while setting up TLS");
    }
    SSL_free(server);
    SSL_free(client);
    ERR_clear_error();
    return rc;
}

int tls_verify_files(const struct tls_conf *conf, struct tls_validity out[TLS_CERTIFICATES],
                     char why[TLS_WHY])
{
    X509_STORE_CTX *check = X509_STORE_CTX_new();
    struct tls_context *c;
    int rc = tls_context_new(&c, conf, why);

    memset(out, 0, TLS_CERTIFICATES * sizeof *out);
    if (rc == 0 && conf->verify != TLS_VERIFY_NONE)
        rc = check_authorities(c->ssl, conf->ca, &out[TLS_AUTHORITY], why);
    if (rc == 0) {
        /* check_chain() adds authorities to the context, so it comes second. Its reason is the more exact one. */
        int handshake = try_handshake(c->ssl, conf, why);

        rc = check_chain(c->ssl, conf, check, out, why);
        rc = rc != 0 ? rc : handshake;
    }
    X509_STORE_CTX_free(check);
    tls_context_free(c);
    ERR_clear_error();
    return rc;
}

/* ---- streams ---- */

bool tls_context_allows_plain(const struct tls_context *c, bool called)
{
    return called ? c->accepts_plain : c->connects_plain;
}

struct tls *tls_new(struct tls_context *c, int fd, bool called)
{
    struct tls *t = malloc(sizeof *t);
    SSL *s = SSL_new(c->ssl);
    bool made = t != NULL && s != NULL && SSL_set_fd(s, fd) == 1;

    ERR_clear_error();
    if (!made) {
        SSL_free(s);
        free(t);
        return NULL;
    }
    if (called)
        SSL_set_accept_state(s);
    else
        SSL_set_connect_state(s);
    *t = (struct tls){.ssl = s, .binding = c->binding};
    return t;
}

int tls_expect_name(struct tls *t, const char *name)
{
    X509_VERIFY_PARAM *param = SSL_get0_param(t->ssl);

    X509_VERIFY_PARAM_set_hostflags(param, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
    /* An empty name would turn the check off. */
    bool set = name[0] != 0 && (X509_VERIFY_PARAM_set1_ip_asc(param, name) == 1 ||
                                (X509_VERIFY_PARAM_set1_host(param, name, 0) == 1 &&
                                 SSL_set_tlsext_host_name(t->ssl, name) == 1));

    ERR_clear_error();
    return set ? 0 : -ERR_INVAL;
}

void tls_free(struct tls *t)
{
    ERR_clear_error();
    if (SSL_is_init_finished(t->ssl))
        SSL_shutdown(t->ssl);
    SSL_free(t->ssl);
    ERR_clear_error();
    free(t);
}

/* Translates the result of a handshake step that did not complete. */
static int handshake_stopped(struct tls *t, int rc, uint32_t *events, char why[TLS_WHY])
{
    switch (SSL_get_error(t->ssl, rc)) {
    case SSL_ERROR_WANT_READ:
        *events = EPOLLIN;
        return -ERR_AGAIN;
    case SSL_ERROR_WANT_WRITE:
        *events = EPOLLOUT;
        return -ERR_AGAIN;
    case SSL_ERROR_SYSCALL:
    case SSL_ERROR_ZERO_RETURN:
        snprintf(why, TLS_WHY, "%s", errno != 0 ? strerror(errno) : "the connection was closed");
        ERR_clear_error();
        return -ERR_CLOSED;
    default: {
        long verdict = SSL_get_verify_result(t->ssl);
        explain(why, verdict == X509_V_OK ? "handshake" : X509_verify_cert_error_string(verdict));
        return -ERR_DENIED;
    }
    }
}

static int deny(char why[TLS_WHY], const char *reason)
{
    ERR_clear_error();
    snprintf(why, TLS_WHY, "%s", reason);
    return -ERR_DENIED;
}

/* The side is part of the proof, so that a peer cannot send ours back. */
static bool binding_proof(struct tls *t, const uint8_t key[MAC_BYTES], bool of_server,
                          uint8_t out[MAC_BYTES])
{
    uint8_t text[1 + MAC_BYTES] = {of_server ? 'S' : 'C'};

    if (SSL_export_keying_material(t->ssl, text + 1, MAC_BYTES, BINDING_LABEL,
                                   sizeof BINDING_LABEL - 1, NULL, 0, 0) != 1)
        return false;
    mac_compute(slice_of(key, MAC_BYTES), slice_of(text, sizeof text), out);
    return true;
}

static int exchange_proofs(struct tls *t, uint32_t *events, char why[TLS_WHY])
{
    bool server = SSL_is_server(t->ssl) == 1;
    uint8_t ours[MAC_BYTES], expected[MAC_BYTES], alternate[MAC_BYTES];
    uint8_t got[MAC_BYTES + 1]; /* the spare byte reveals a record that is too long */
    size_t n = 0;

    if (!binding_proof(t, t->binding.key, server, ours) ||
        !binding_proof(t, t->binding.key, !server, expected) ||
        !binding_proof(t, t->binding.alternate, !server, alternate))
        return deny(why, "cannot derive the TLS exporter value");
    if (!t->proof_sent && SSL_write_ex(t->ssl, ours, sizeof ours, &n) != 1)
        return handshake_stopped(t, 0, events, why);
    t->proof_sent = true;
    if (SSL_read_ex(t->ssl, got, sizeof got, &n) != 1)
        return handshake_stopped(t, 0, events, why);
    if (n != MAC_BYTES ||
        !(mac_equal(got, expected, MAC_BYTES) || mac_equal(got, alternate, MAC_BYTES)))
        return deny(why, "the peer has a different cluster secret, or a proxy terminates TLS "
                         "between the nodes");
    return 0;
}

int tls_handshake(struct tls *t, uint32_t *events, char why[TLS_WHY])
{
    const unsigned char *agreed = NULL;
    unsigned agreed_len = 0;

    ERR_clear_error();
    errno = 0;
    int rc = SSL_do_handshake(t->ssl);

    if (rc != 1)
        return handshake_stopped(t, rc, events, why);
    if (!t->binding.offered)
        return 0;
    SSL_get0_alpn_selected(t->ssl, &agreed, &agreed_len);
    if (agreed_len > 0)
        return exchange_proofs(t, events, why);
    return deny(why, "this node requires TLS channel binding, but the peer offers none: it has no "
                     "secret, or a proxy terminates TLS between the nodes");
}

/* What recv() or send() would have said. Without renegotiation TLS reads without having to write
 * and the other way round; a stream that wants it otherwise is given up. */
static ssize_t failed(SSL *s, int rc, int expected)
{
    int error = SSL_get_error(s, rc), saved = errno;

    ERR_clear_error();
    if (error == SSL_ERROR_ZERO_RETURN)
        return 0;
    if (error == expected)
        errno = EAGAIN;
    else if (error == SSL_ERROR_SYSCALL && saved != 0)
        errno = saved == EAGAIN ? ECONNRESET : saved;
    else
        errno = EPROTO;
    return -1;
}

ssize_t tls_recv(struct tls *t, void *to, size_t room)
{
    size_t got = 0;

    ASSERT(room >= TLS_RECORD);
    ERR_clear_error();
    errno = 0;
    int rc = SSL_read_ex(t->ssl, to, room, &got);

    return rc == 1 ? (ssize_t)got : failed(t->ssl, rc, SSL_ERROR_WANT_READ);
}

ssize_t tls_send(struct tls *t, const void *data, size_t len)
{
    size_t sent = 0;

    while (sent < len) {
        size_t n = 0;

        ERR_clear_error();
        errno = 0;
        int rc = SSL_write_ex(t->ssl, (const char *)data + sent, len - sent, &n);
        if (rc != 1) {
            ssize_t verdict = failed(t->ssl, rc, SSL_ERROR_WANT_WRITE);
            if (verdict == 0)
                errno = EPIPE;
            return sent > 0 && verdict < 0 && errno == EAGAIN ? (ssize_t)sent : -1;
        }
        sent += n;
    }
    return (ssize_t)sent;
}
