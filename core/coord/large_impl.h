/* Shared by core/coord/large_*.c. Everything else uses large.h.
 *
 *   large_key.c      the keys with background work, their waiting requests, and the admission of objects
 *   large_rewrite.c  applies pending edits, joins concurrent siblings, and releases expired trees
 *   large_command.c  runs long commands in slices
 *   large_pull.c     fetches missing pages
 *   large_window.c   sizes those requests
 *   large_source.c   serves them
 *   large_garbage.c  deletes the pages that nothing reaches, and scrubs
 *   large_patch.c    writes for replicas that lack the pages */
#ifndef CLOCKWISE_CORE_COORD_LARGE_IMPL_H
#define CLOCKWISE_CORE_COORD_LARGE_IMPL_H

#include "base/hashmap.h"
#include "base/rand.h"
#include "core/coord/large.h"
#include "core/object/mergeable_resolve.h"

#define LARGE_ANSWER_BYTES (1u << 20)

/* A page to visit, in a stack. */
struct large_page {
    struct large_page *next;
    struct page_id id;
    bool scrubs;    /* if it is live, check that its children exist */
    size_t key_len; /* of its last key; 0: unknown */
    uint8_t key[];
};

/* Keeps trees from being deleted. Pins do not outlive the process. */
struct large_pin {
    struct large_pin *next;
    uint64_t id, until_us;
    bool partial; /* pages may be missing */
    struct buf roots;
};

struct large_waiters {
    struct buf ids;       /* of requests, oldest first */
    uint64_t extended_us; /* when their deadlines were last looked at */
};

/* Which removed or expired trees the next join drops. */
enum large_release { LARGE_RELEASE_NONE, LARGE_RELEASE_DUE, LARGE_RELEASE_ALL };

struct large_key {
    struct hashmap_node node; /* its hash is also the token of its fetches */
    struct large_key *next_ready;
    struct coord *c;
    struct page_store store; /* `owner` is the key's position */
    uint32_t partition;
    bool ready, fetching;
    uint64_t due_us;

    struct large_waiters waiters; /* for a rewrite, a pull or a long update */
    bool wakes;                   /* they run again, although a pull goes on */
    struct large_pin *pins;
    struct large_page *garbage; /* pages that may be unreachable */

    bool edits_due;   /* in some sibling, perhaps */
    bool join_wanted; /* a request cannot do without */
    enum large_release release;
    uint64_t join_us; /* when to look at concurrent siblings; 0: never */
    struct large_rewrite *rewrite;
    bool roots_changed; /* of the own object, since that rewrite began */
    int error;          /* of the last rewrite; it holds for a moment */
    uint64_t error_until_us;

    struct large_job *jobs;   /* of long commands, in the order of their turns */
    struct large_job *update; /* the unfinished update among them */

    struct dot refused;       /* the last write of a client that this primary has refused */
    uint64_t behind_until_us; /* 0: it has that write */
    uint64_t behind_check_us;

    struct large_pull *pull;
    uint64_t pull_failed_us;  /* when no source had what was wanted */
    uint64_t yields_until_us; /* a local primary is copying the key from another data centre */
    uint8_t timeouts;         /* of its fetches; each doubles the time of the next ones */
    uint64_t repair_us;       /* when to repair the own trees; 0: they are not damaged */
};

struct large_scrub {
    uint8_t next[COORD_PAGE_KEY];
    bool running, full, found;
    struct position current; /* whose pages are being checked */
    uint64_t due_us, began_us, full_due_us;
};

struct large_window {
    uint64_t bytes, valid_until_us;
};

struct large_jobs {
    struct large_job *entered, *largest;
    struct fiber *spare;
    uint32_t running;
    size_t input_bytes;
    uint64_t progress_us;
    uint64_t loaded_bytes, misses; /* of the pages in this slice or direct execution */
};

struct large {
    struct hashmap keys;
    struct large_key *first_ready, *last_ready;
    uint64_t timers_us; /* no key is due earlier */
    uint32_t pulls;
    struct large_window windows[2]; /* for local and for remote sources */
    struct rand rand;
    struct large_jobs jobs;
    uint64_t synced_ms[LIMIT_PARTITIONS]; /* see coord_note_synced() */
    struct large_scrub scrub;
    struct page_cache cache;
    struct object own, other;
};

/* large_key.c */

struct large_key *large_find(const struct coord *c, const struct position *pos);

/* Find or add the key, and give it a turn. NULL if too many keys have work. */
struct large_key *large_activate(struct coord *c, const struct position *pos);
void large_wake_at(struct large_key *k, uint64_t due_us);

/* End the commands, the rewrite, the pulls and the pins, and forget the garbage. */
void large_abort_jobs(struct large_key *k);

/* Run a request that has waited. */
void large_resume(struct coord *c, struct request *r);

/* These return -ERR_COLD. */
int large_wait_in(struct coord *c, struct large_waiters *waiters);
int large_wait(struct large_key *k);

/* The same after setting one of the key's flags for a rewrite, unless the last one has just failed. */
int large_await_rewrite(struct large_key *k, bool *wanted);

/* Commands do not time out while the job for which they wait makes progress. It calls this then. */
void large_extend(struct large_key *k, struct large_waiters *waiters);

/* Open the own object as c->large->own, which is empty if there is none. It is valid until the host is used. */
int large_load_own(struct coord *c, const struct position *pos);

/* Admit and store the successor of c->large->own. */
int large_store_own(struct large_key *k, struct slice object);

/* The same for a write of this vnode. It sets w->dot if that is zero, and with `announces` sends the object to the other primaries. */
int large_write_own(struct large_key *k, struct object_write *w, bool announces);

/* Send the own object to the other primaries. */
void large_announce(const struct large_key *k, struct slice object);

uint32_t large_partition(const struct coord *c, const struct position *pos);
bool large_is_mine(const struct coord *c, const struct position *pos);

/* A step returns 0 if it has nothing to do now, 1 if it has more, -ERR_COLD or -ERR_BUSY. */
static inline bool large_must_wait(int rc)
{
    return rc == -ERR_COLD || rc == -ERR_BUSY;
}

/* large_garbage.c */

/* false without memory. */
bool large_push(struct large_page **stack, const struct page_id *id, struct slice last_key);
void large_free_pages(struct large_page **stack);

/* Take a step's share of the pages off the stack. Those whose visit fails stay on it. A visit may push more. */
typedef int large_visit_fn(void *arg, const struct large_page *page);
int large_visit_pages(struct large_page **stack, large_visit_fn *visit, void *arg);

bool large_has_root(struct slice roots, const struct page_id *root);

/* As page_tree_contains() for any of several roots. */
int large_reaches(const struct large_key *k, struct slice roots, const struct page_id *id,
                  struct slice last_key);

/* Append the roots of the complete trees: those of `own`, of the pins and of the jobs. */
int large_complete_roots(const struct large_key *k, const struct object *own, struct buf *roots);

/* Have the pages of these trees deleted, as far as no other tree reaches them. */
void large_retire(struct large_key *k, struct slice roots);

/* Pin the trees of an object for COORD_PIN_US. */
int large_pin(struct large_key *k, uint64_t id, const struct object *o, bool partial);

/* Find a pin, and keep it for so long from now on. NULL if it has ended. */
struct large_pin *large_renew(struct large_key *k, uint64_t id, uint64_t for_us);
void large_expire_pins(struct large_key *k, uint64_t now_us);

int large_garbage_step(struct large_key *k);
void large_scrub_step(struct coord *c);

/* large_rewrite.c */

int large_rewrite_step(struct large_key *k);
bool large_is_joining(const struct large_key *k);
int large_rewrite_roots(const struct large_key *k, struct buf *roots);
void large_rewrite_end(struct large_key *k);

/* Start a rewrite if c->large->own has trees that no concurrent write can need any more. */
void large_release_if_due(struct coord *c, const struct position *pos);

/* large_command.c */

int large_command_step(struct large_key *k);
int large_command_roots(const struct large_key *k, struct buf *roots);
void large_command_abort(struct large_key *k);

/* large_pull.c */

int large_pull_step(struct large_key *k);
/* Have all sources lately been asked in vain? */
bool large_pull_has_failed(const struct large_key *k);
void large_pull_take(struct coord *c, const struct msg_PAGES *m);
void large_pull_end(struct large_key *k);
/* Is much of the key coming from another data centre? */
bool large_pull_is_importing(const struct large_key *k);

/* large_patch.c */

int large_patch_step(struct large_key *k);

/* large_window.c */

/* The bytes that a running pull may ask this member for. */
uint32_t large_window_share(struct coord *c, uint16_t member);
void large_window_adapt(struct coord *c, uint16_t member, size_t bytes, uint64_t delay_us);

#endif
