/* TLS by OpenSSL: contexts (certificate, key, whom to trust) and the streams made from them. Only
 * ipc/wire.h uses the streams: it gives a connected socket, plain or encrypted, one face. Used by
 * every process that speaks TCP, and by the supervisor to check files before anything starts.
 *
 * Nodes speak TLS 1.3. Client connections may also use TLS 1.2, with ECDHE and an AEAD cipher. There is no
 * renegotiation, resumption or early data: nothing of one connection is good for another.
 *
 * Channel binding. Between nodes that have a cluster secret, the handshake has one
 * more step. The nodes agree on it by ALPN (RFC 7301). Each then sends one record: an HMAC, keyed by the
 * secret, over its side and the connection's exporter value (RFC 8446, section 7.5). A relay that holds a
 * valid certificate but not the secret has two connections with different exporter values, so it cannot
 * pass the proofs on. */
#ifndef CLOCKWISE_IPC_TLS_H
#define CLOCKWISE_IPC_TLS_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#define TLS_WHY    256         /* bytes of a reason, with the final 0 */
#define TLS_RECORD (16u << 10) /* most bytes that one record carries */

/* What the other side has to show. */
enum tls_verify {
    TLS_VERIFY_NONE,     /* nothing */
    TLS_VERIFY_OPTIONAL, /* a certificate that it does show must be good */
    TLS_VERIFY_REQUIRED  /* a certificate signed by somebody in `ca` */
};

/* Where a context is used. */
enum tls_role {
    TLS_ROLE_NODE,   /* between nodes: the certificate must allow server use and client use */
    TLS_ROLE_SERVER, /* on the client ports */
    TLS_ROLE_CLIENT  /* in a tool */
};

/* Paths of PEM files. The certificate may be followed by intermediate ones; the key has no
 * passphrase. ca may be empty with TLS_VERIFY_NONE, and with TLS_ROLE_CLIENT, which then trusts the system's
 * authorities. cert may be empty, for a client that shows none. */
struct tls_conf {
    const char *cert, *key, *ca;
    enum tls_verify verify;
    enum tls_role role;
    bool allows_1_2;                    /* never between nodes */
    bool accepts_plain, connects_plain; /* see tls_context_allows_plain() */
    /* Between nodes. With a secret, channel binding is required. */
    const char *secret;    /* may be NULL */
    const char *alternate; /* a second secret whose proof is accepted; may be NULL or empty */
};

struct tls_context;
struct tls;

/* Read the files, and check that the key matches the certificate and that the certificate suits its role.
 * 0; -ERR_INVAL with a reason that names the file; -ERR_NOMEM, -ERR_NOFILES. Blocks for the files. */
int tls_context_new(struct tls_context **out, const struct tls_conf *conf, char why[TLS_WHY]);

/* The supervisor keeps a verified copy of each file in the runtime directory, and its children read only those. */
#define TLS_COPY_CERT "effective.crt"
#define TLS_COPY_KEY  "effective.key"
#define TLS_COPY_CA   "effective-ca.crt"

/* As tls_context_new(), with those copies in place of the paths in `conf`. */
int tls_context_from_copies(struct tls_context **out, const struct tls_conf *conf,
                            const char *runtime_dir, char why[TLS_WHY]);

enum tls_certificate { TLS_LEAF, TLS_INTERMEDIATE, TLS_AUTHORITY, TLS_CERTIFICATES };

/* Unix times. All zero: there is no such certificate. */
struct tls_validity {
    uint64_t starts_s, expires_s;
};

/* Load the files, and verify the certificate as a peer would now. `out` gets the first certificate of each kind to expire.
 * Errors are those of tls_context_new(), and -ERR_AGAIN if a certificate is not valid yet. */
int tls_verify_files(const struct tls_conf *conf, struct tls_validity out[TLS_CERTIFICATES],
                     char why[TLS_WHY]);

/* While a cluster turns TLS on or off: may a peer connect without it (`called`), or do we connect without it? */
bool tls_context_allows_plain(const struct tls_context *c, bool called);

/* Streams made from it keep what they need. NULL is fine. */
void tls_context_free(struct tls_context *c);

/* A stream over a connected, non-blocking socket, which stays the caller's. called: the other side
 * connected to us. NULL without memory. */
struct tls *tls_new(struct tls_context *c, int fd, bool called);

/* Before a client's handshake: the server's certificate must be valid for this host name or IP address.
 * A host name is also sent as SNI. -ERR_INVAL. */
int tls_expect_name(struct tls *t, const char *name);

/* Tells the other side that this is the end if that can be done at once, and frees the stream. */
void tls_free(struct tls *t);

/* One step of the handshake. 0: done. -ERR_AGAIN: when *events (EPOLLIN or EPOLLOUT) is due. Else it
 * has failed, with a reason. */
int tls_handshake(struct tls *t, uint32_t *events, char why[TLS_WHY]);

/* After the handshake: as recv() and send() with MSG_DONTWAIT, errno included. room must be at least
 * TLS_RECORD, so that nothing stays behind where epoll cannot see it. A send that was not taken
 * whole must be repeated with the rest, the same bytes first. */
ssize_t tls_recv(struct tls *t, void *to, size_t room);
ssize_t tls_send(struct tls *t, const void *data, size_t len);

#endif
