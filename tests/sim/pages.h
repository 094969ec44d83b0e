/* The pages of large collections on the simulated disks, as store/pages.h promises them, and their invariants. Only runs
 * with conf.leaf_bytes have pages. */
#ifndef CLOCKWISE_TESTS_SIM_PAGES_H
#define CLOCKWISE_TESTS_SIM_PAGES_H

#include "core/available/pages/page.h"
#include "tests/sim/sim.h"

/* As the images of struct disk. The last one is always empty. */
enum pages_image { PAGES_LIVE, PAGES_DURABLE, PAGES_BACKUP, PAGES_NONE, PAGES_IMAGES };

/* A value for conf.leaf_bytes with which a few members make a tree. */
uint32_t pages_leaf_bytes(uint64_t seed);

/* Set the callbacks for pages. */
void pages_fill_host(struct coord_host *host);

/* For the checkers: all pages of a key that any node has ever stored. */
struct page_store pages_of_all_nodes(struct sim *s, unsigned key);

/* Events of the disk. `key` may be any row. */

void pages_apply(const struct op *op, unsigned node, enum pages_image image);
void pages_copy(struct sim *s, unsigned node, unsigned key, enum pages_image to,
                enum pages_image from);
/* The vnode has been deleted. */
void pages_erase(struct sim *s, unsigned node, unsigned key);
/* The object has been purged, and its pages remain. */
void pages_note_purge(struct sim *s, unsigned node, unsigned key);
/* A node replaces an expired collection with a version without members. */
void pages_note_release(struct sim *s, unsigned key);
/* The periodic scrub releases an expired key at any time. Let those writes end that have just begun. */
void pages_await_releases(struct sim *s);
/* Lose one page, if there is any. */
bool pages_damage(struct sim *s, unsigned node, unsigned key);
bool pages_were_damaged(const struct sim *s, unsigned node, unsigned key);
bool pages_has_trees(struct sim *s, unsigned node, unsigned key);
/* Does the node's object reach a page that it has lost? */
bool pages_are_missing(struct sim *s, unsigned node, unsigned key);
/* Start the repair of each key that lacks a root page, as workers/available/replica/root_check.h does after damage. */
void pages_repair_roots(struct worker *w);
/* A pull that has lost a message holds up its key until its timeout. May one have done so since then? */
bool pages_pull_stalled_since(const struct sim *s, unsigned key, uint64_t since);
uint64_t pages_last_put_us(const struct sim *s, unsigned key);

/* Checks. */

/* The node has all pages of its object, unless some were damaged. */
void pages_check_complete(struct sim *s, unsigned node, unsigned key, const char *when);

/* After healing: each node has exactly the pages of its objects, and then writes nothing more. */
void pages_check_final(struct sim *s);

#endif
