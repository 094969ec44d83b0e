/* Shared by the files of this folder. Everything else uses large.h and large_command.h.
 *
 *   large_key.c      the keys with background work, their turns, and their waiting requests
 *   large_object.c   loads, admits and stores the own object of a key
 *   large_rewrite.c  applies pending edits, joins concurrent siblings, and releases expired trees
 *   large_command.c  runs long commands in slices
 *   large_pull.c     fetches missing pages
 *   large_window.c   sizes those requests
 *   large_source.c   serves them
 *   large_diff.c     sends edits in place of pages to another data centre
 *   large_garbage.c  deletes the pages that nothing reaches, and scrubs
 *   large_patch.c    takes the writes that replicas without the pages have kept */
#ifndef CLOCKWISE_CORE_LARGE_LARGE_IMPL_H
#define CLOCKWISE_CORE_LARGE_LARGE_IMPL_H

#include "base/hashmap.h"
#include "base/rand.h"
#include "core/available/large/large.h"
#include "core/available/object/mergeable_resolve.h"
#include "core/planted.h"

#define LARGE_ANSWER_BYTES (1u << 20)

enum large_event {
#define X(name, counter, text) LARGE_##name,
#include "core/available/large/large_event.def"
#undef X
};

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
    struct large *l;
    struct page_store store; /* `owner` is the key's position */
    uint32_t partition;
    bool ready, fetching;
    uint64_t due_us;

    struct large_waiters waiters; /* for a rewrite, a pull or a long update */
    bool wakes;                   /* they run again, although a pull goes on */
    struct large_pin *pins;
    struct large_page *garbage; /* pages that may be unreachable */

    bool edits_due;           /* in some sibling, perhaps */
    bool join_wanted;         /* a request cannot do without */
    uint32_t forced_siblings; /* so many more get their edits applied, however few those are */
    enum large_release release;
    uint64_t join_us; /* when to look at concurrent siblings; 0: never */
    struct large_rewrite *rewrite;
    bool roots_changed; /* of the own object, since that rewrite began */
    int error;          /* of the last rewrite; it holds for a moment */
    uint64_t error_until_us;

    struct large_job *jobs;   /* of long commands, in the order of their turns */
    struct large_job *update; /* the unfinished update among them */

    bool lost; /* every primary has answered a repair, and pages are still missing */
    struct buf lost_name;

    struct dot refused;       /* the last write of a client that this primary has refused */
    uint64_t behind_until_us; /* 0: it has that write */
    uint64_t behind_check_us;

    struct large_pull *pull;
    uint64_t pull_failed_us;     /* when no source had what was wanted */
    uint64_t yields_until_us;    /* a local primary is copying the key from another data centre */
    uint64_t too_large_until_us; /* for this fallback, as a pull has found */
    uint8_t timeouts;            /* of its fetches; each doubles the time of the next ones */
    uint64_t repair_us;          /* when to repair the own trees; 0: they are not damaged */
};

struct large_scrub {
    uint8_t next[COORD_PAGE_KEY];
    bool running, full, found;
    struct position current; /* whose pages are being checked */
    uint64_t due_us, began_us, full_due_us;
    uint64_t step_pages, dead_keys; /* the pass has released those keys, or found them purged */
};

struct large_window {
    uint64_t bytes, valid_until_us;
};

struct large_jobs {
    struct large_job *entered, *largest;
    struct fiber *spare;
    uint32_t running, updates;
    size_t input_bytes;
    uint64_t progress_us;
    uint64_t loaded_bytes, misses; /* of the pages in this slice or direct execution */
};

struct large {
    uint64_t now_us, wall_ms, due_us;
    uint32_t behind_keys, lost_keys;
    struct large_env env;
    struct coord_host host;
    struct large_hooks hooks;
    struct large_waiters *awaited; /* by the request that has last got this reason: */
    enum wait_reason reason;
    struct hashmap keys;
    struct large_key *first_ready, *last_ready;
    uint64_t timers_us; /* no key is due earlier */
    uint32_t pulls;
    struct large_window windows[2]; /* for local and for remote sources */
    struct rand rand;
    struct large_jobs jobs;
    uint64_t synced_ms[LIMIT_PARTITIONS]; /* see large_note_synced() */
    struct large_scrub scrub;
    struct large_erasure {
        bool is_running, has_forced;
        struct position forced; /* the last key whose edits it has had applied */
        uint64_t began_us;
    } erasure;
    struct page_cache cache;
    struct {
        struct buf object; /* the last that large_command_try() has decoded; empty: none */
        struct mergeable state;
    } tried;
    struct object own, other;
    struct object tried_view; /* a reply may come while those are in use */
};

static inline void large_count(const struct large *l, enum large_event event, uint64_t n)
{
    if (l->host.count != NULL)
        l->host.count(l->host.arg, (int)event, n);
}

static inline uint16_t large_worker_at(const struct large *l, uint16_t member, uint32_t partition)
{
    return ring_worker_of(partition, l->env.view->members[member].workers);
}

/* large_key.c */

struct large_key *large_find(const struct large *l, const struct position *pos);

/* Find or add the key, and give it a turn. NULL if too many keys have work. */
struct large_key *large_activate(struct large *l, const struct position *pos);
void large_wake_at(struct large_key *k, uint64_t due_us);

/* A job has found a page missing or damaged. */
void large_note_damage(struct large *l, const struct position *pos);

/* With `lost`, l->own must be the key's object. */
void large_set_lost(struct large_key *k, bool lost);

/* Returns `reason`. The key must have that job. */
int large_wait(struct large_key *k, enum wait_reason reason);

/* The same after setting one of the key's flags for a rewrite, unless the last one has just failed. */
int large_await_rewrite(struct large_key *k, bool *wanted);

/* Returns false if all these requests have ended. */
bool large_notify(struct large *l, const struct large_waiters *waiters, enum large_notice notice);

/* Commands do not time out while the job for which they wait makes progress. It calls this then. */
void large_extend(struct large_key *k, struct large_waiters *waiters);

uint32_t large_partition(const struct large *l, const struct position *pos);
bool large_is_mine(const struct large *l, const struct position *pos);

/* A step returns 0 if it has nothing to do now, 1 if it has more, or a wait_reason. */
static inline bool large_must_wait(int rc)
{
    return wait_is_needed(rc) || rc == WAIT_RETRY;
}

/* large_object.c */

/* Open the own object as l->own, which is empty if there is none. It is valid until the host is used. */
int large_load_own(struct large *l, const struct position *pos);

/* Does this object cover one of the own siblings? Returns 1, 0 or an error. */
int large_covers_own_sibling(struct large_key *k, struct slice object);

/* A bit for each of the first 64 dots that this valid object covers. It uses l->other. */
uint64_t large_covered_dots(struct large *l, struct slice object, struct slice dots);

/* Admit and store the successor of l->own. */
int large_store_own(struct large_key *k, struct slice object);

/* The same for a write of this vnode. It sets w->dot if that is zero, and with `announces` sends the object to the other primaries. */
int large_write_own(struct large_key *k, struct object_write *w, bool announces);

/* Send the own object to the other primaries. */
void large_announce(const struct large_key *k, struct slice object);

/* Log that pages of l->own are lost. */
void large_report_loss(const struct large_key *k, bool dropped);

/* Drop the own object, whose lost page no other replica has. */
int large_give_up_own(struct large_key *k);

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
void large_scrub_step(struct large *l);

/* large_rewrite.c */

int large_rewrite_step(struct large_key *k);
bool large_is_joining(const struct large_key *k);
int large_rewrite_roots(const struct large_key *k, struct buf *roots);
void large_rewrite_end(struct large_key *k);

/* Start a rewrite if l->own has trees that no concurrent write can need any more. */
void large_release_if_due(struct large *l, const struct position *pos);

/* large_command.c */

int large_command_step(struct large_key *k);
int large_command_roots(const struct large_key *k, struct buf *roots);
void large_command_abort(struct large_key *k);

/* large_pull.c */

int large_pull_step(struct large_key *k);
/* Have all sources lately been asked in vain? */
bool large_pull_has_failed(const struct large_key *k);
void large_pull_end(struct large_key *k);
/* Is much of the key coming from another data centre? */
bool large_pull_is_importing(const struct large_key *k);

/* large_diff.c */

/* The part of an answer that has not been applied. */
struct large_diff {
    struct slice edits, rest; /* of the current tree; the other trees */
    enum page_kind kind;
};

bool large_diff_is_used(const struct large *l, uint16_t member);

/* A transfer with this member has ended. End its pin, or keep that as a base. */
void large_diff_end_pin(struct large_key *k, uint64_t id, uint16_t member, bool is_source);

/* The trees of `old` change. If the key has been idle, other data centres have them, so they become a base. */
void large_diff_note_replaced(struct large_key *k, const struct object *old);

/* These two need l->own. The request creates a pin for the trees that the steps build. */
int large_diff_request(struct large_key *k, uint64_t pin_id, struct buf *request);
int large_diff_answer(struct large_key *k, struct slice request, size_t max_bytes,
                      struct buf *answer);

/* Apply some edits. Returns 1 if none is left, 0, a wait_reason or an error. */
int large_diff_step(struct large_key *k, uint64_t pin_id, struct large_diff *d);

/* large_patch.c */

int large_patch_step(struct large_key *k);

/* large_window.c */

/* The bytes that a running pull may ask this member for. */
uint32_t large_window_share(struct large *l, uint16_t member);
void large_window_adapt(struct large *l, uint16_t member, size_t bytes, uint64_t delay_us);

#endif
