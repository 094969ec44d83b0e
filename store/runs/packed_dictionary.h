/* The dictionaries of a file. docs/internals/packed-values.md gives the reasons.
 *
 * The state of the runs lists them (struct runs_dictionary), and a packed row names one by its slot. Each has two copies, in
 * consecutive pages that look like value pages: the first in LMDB_VALUE_PAGES, and the second in LMDB_PAGES. An edit writes those
 * pages at its end, and deletes them when no range uses the dictionary. */
#ifndef CLOCKWISE_STORE_RUNS_PACKED_DICTIONARY_H
#define CLOCKWISE_STORE_RUNS_PACKED_DICTIONARY_H

#include "store/runs/runs_edit.h"

/* Read the d->len bytes of one copy. -ERR_CORRUPT if they are not the dictionary, or the source's error. */
int packed_dictionary_read(struct run_source *s, const struct runs_dictionary *d, unsigned copy,
                           uint8_t *out);

/* Get it from the thread's cache, or else from either copy. The result is valid as that of dictionary_keep(). */
int packed_dictionary_load(struct run_source *s, const struct runs_dictionary *d,
                           struct dictionary *out);

/* See runs_distrust_dictionaries(). */
bool packed_dictionary_is_distrusted(const struct runs_view *v, uint64_t id);

/* The slot of this dictionary, which it takes if it is new. Negative if the file cannot have it. */
int packed_dictionary_adopt(struct runs_edit *edit, struct dictionary d);

/* Before a value is compressed: give the view's trainer the file's dictionaries to choose from. `shares` is as in struct
 * runs_options. */
void packed_dictionary_prepare(struct runs_edit *edit, bool allows_new, bool shares);

/* Have the trainer choose the dictionary that most ranges use. */
void packed_dictionary_use_commonest(struct runs_edit *edit);

/* After the last change of a range: write the copies that are missing, and retire unused dictionaries. It may commit. */
int packed_dictionary_settle(struct runs_edit *edit);

#endif
