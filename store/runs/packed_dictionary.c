/* The dictionaries of a file. See packed_dictionary.h, and for the public functions runs.h and runs_write.h. */
#include "store/runs/packed_dictionary.h"

#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "store/runs/runs_write.h"

#include <stdatomic.h>
#include <stdlib.h>

enum { REPAIR_TXN_BYTES = 256 << 10 };

static atomic_bool is_allowed;

/* The last choice of a file that shares. With one dictionary for all vnodes, a read finds it in the CPU's cache. */
static thread_local uint64_t shared_id;

/* It is odd during an erasure. The thread's shared_id is from that erasure or later. */
static atomic_uint_fast64_t erasures;
static thread_local uint64_t shared_erasure;

void runs_allow_dictionaries(bool allows)
{
    atomic_store_explicit(&is_allowed, allows, memory_order_relaxed);
}

static bool may_have_dictionaries(void)
{
    return atomic_load_explicit(&is_allowed, memory_order_relaxed);
}

static uint64_t page_id(const struct runs_dictionary *d, unsigned copy, size_t offset)
{
    return (copy == 0 ? RUN_VALUE_PAGE : 0) + d->first_pages[copy] + offset / PACKED_PAGE;
}

/* Reading. */

int packed_dictionary_read(struct run_source *s, const struct runs_dictionary *d, unsigned copy,
                           uint8_t *out)
{
    int err = 0;

    /* It goes on after a cold page, so that all are fetched together. */
    for (size_t at = 0; at < d->len && (err == 0 || err == -ERR_COLD); at += PACKED_PAGE) {
        const uint8_t *page;
        int rc = s->page(s, page_id(d, copy, at), &page);

        if (rc == 0)
            memcpy(out + at, page + PACKED_PAGE_HEAD, min_u64(d->len - at, PACKED_PAGE));
        err = rc != 0 ? rc : err;
    }
    return err == 0 && dictionary_of(slice_of(out, d->len)).id != d->id ? -ERR_CORRUPT : err;
}

int packed_dictionary_load(struct run_source *s, const struct runs_dictionary *d,
                           struct dictionary *out)
{
    *out = dictionary_find(d->id);
    if (out->id != 0 || d->id == 0)
        return out->id != 0 ? 0 : -ERR_CORRUPT;
    uint8_t *bytes = malloc(d->len);
    int err = bytes != NULL ? packed_dictionary_read(s, d, 0, bytes) : -ERR_NOMEM;

    if (err == -ERR_CORRUPT || err == -ERR_IO) {
        int rc = packed_dictionary_read(s, d, 1, bytes);

        /* A failed read may succeed later, so it is no damage yet. */
        err = rc == -ERR_CORRUPT ? err : rc;
    }
    if (err == 0)
        *out = dictionary_keep((struct dictionary){d->id, slice_of(bytes, d->len)});
    free(bytes);
    return err == 0 && out->id == 0 ? -ERR_NOMEM : err;
}

/* Set a bit in `damaged` for each copy that is. */
static int find_damage(struct runs_view *v, uint16_t damaged[RUNS_COPIES])
{
    uint8_t bytes[DICTIONARY_MAX];

    for (unsigned slot = 0; slot < RUNS_DICTIONARIES; slot++) {
        const struct runs_dictionary *d = &v->state.dictionaries[slot];

        for (unsigned copy = 0; d->id != 0 && copy < RUNS_COPIES; copy++) {
            int err = packed_dictionary_read(&v->source, d, copy, bytes);

            if (err != 0 && err != -ERR_CORRUPT)
                return err;
            damaged[copy] |= (uint16_t)((err != 0) << slot);
        }
    }
    return 0;
}

int runs_check_dictionaries(struct runs_view *v)
{
    uint16_t damaged[RUNS_COPIES] = {0};
    int err = v != NULL ? find_damage(v, damaged) : 0;

    return (damaged[0] | damaged[1]) != 0 ? -ERR_CORRUPT : err;
}

/* Erasing. */

void runs_begin_erasure(void)
{
    erasures = (erasures + 1) | 1;
}

void runs_end_erasure(void)
{
    erasures += erasures % 2;
}

bool packed_dictionary_is_distrusted(const struct runs_view *v, uint64_t id)
{
    for (int i = 0; id != 0 && i < RUNS_DICTIONARIES; i++)
        if (v->distrust.ids[i] == id)
            return true;
    return false;
}

/* A trial has built the same dictionary from live values. */
static void trust(struct runs_view *v, uint64_t id)
{
    for (int i = 0; i < RUNS_DICTIONARIES; i++)
        if (v->distrust.ids[i] == id)
            v->distrust.ids[i] = 0;
}

static bool may_share(const struct runs_view *v)
{
    const uint64_t erasure = erasures;

    /* No trial may have run during the last erasure. */
    if (shared_erasure != (erasure + 1) / 2)
        shared_id = 0;
    shared_erasure = (erasure + 1) / 2;
    return erasure % 2 == 0 || v->distrust.erasure == erasure;
}

static int with_view(struct lmdb_env *e, int (*use)(struct runs_view *v))
{
    struct runs_view *v;

    if (!lmdb_write_has(e, LMDB_RANGES))
        return 0;
    int err = lmdb_write_begin(e);

    if (err != 0)
        return err;
    if ((err = runs_writer(e, &v)) == 0)
        err = use(v);
    lmdb_write_abort(e);
    return err;
}

static int distrust(struct runs_view *v)
{
    v->distrust = (struct runs_distrust){.erasure = erasures};
    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
        v->distrust.ids[slot] = v->state.dictionaries[slot].id;
    packed_trainer_reset(v->trainer);
    return 0;
}

static int confirm(struct runs_view *v)
{
    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
        if (packed_dictionary_is_distrusted(v, v->state.dictionaries[slot].id))
            return -ERR_STALE;
    return 0;
}

int runs_distrust_dictionaries(struct lmdb_env *e)
{
    return with_view(e, distrust);
}

int runs_confirm_replacement(struct lmdb_env *e)
{
    return with_view(e, confirm);
}

/* Choosing. */

static int find_slot(const struct runs_edit *edit, uint64_t id)
{
    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
        if (edit->state.dictionaries[slot].id == id)
            return slot;
    return -1;
}

static int load_slot(struct runs_edit *edit, int slot, struct dictionary *out)
{
    const struct runs_dictionary *d = &edit->state.dictionaries[slot];

    if (buf_len(&edit->new_dictionaries[slot]) == 0)
        return packed_dictionary_load(&edit->view->source, d, out);
    *out = (struct dictionary){d->id, buf_slice(&edit->new_dictionaries[slot])};
    return 0;
}

int packed_dictionary_adopt(struct runs_edit *edit, struct dictionary d)
{
    ASSERT(d.id != 0 && edit->state.is_packed);
    int slot = find_slot(edit, d.id);

    if (packed_dictionary_is_distrusted(edit->view, d.id))
        return -1;
    if (slot >= 0)
        return slot;
    slot = may_have_dictionaries() ? find_slot(edit, 0) : -1;
    if (slot < 0 || buf_append(&edit->new_dictionaries[slot], d.bytes.data, d.bytes.len) != 0)
        return -1;
    edit->state.dictionaries[slot] = (struct runs_dictionary){.id = d.id, .len = d.bytes.len};
    return slot;
}

void packed_dictionary_use_commonest(struct runs_edit *edit)
{
    const struct runs_dictionary *all = edit->state.dictionaries;
    struct dictionary d = {0};
    int most = -1;

    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
        if (all[slot].id != 0 && !packed_dictionary_is_distrusted(edit->view, all[slot].id) &&
            (most < 0 || all[slot].ranges > all[most].ranges))
            most = slot;
    /* Without it, the values only take more space. */
    if (most >= 0)
        (void)load_slot(edit, most, &d);
    packed_trainer_use(edit->view->trainer, d);
}

void packed_dictionary_prepare(struct runs_edit *edit, bool allows_new, bool shares)
{
    struct packed_trainer *t = edit->view->trainer;

    edit->view->history.trainer = may_have_dictionaries() ? t : NULL;
    if (edit->view->history.trainer == NULL)
        return;
    if (!t->has_chosen && t->id == 0)
        packed_dictionary_use_commonest(edit);
    if (!t->is_due)
        return;
    shares = shares && may_share(edit->view);
    struct dictionary stored[RUNS_DICTIONARIES];
    struct packed_candidates candidates = {.stored = stored,
                                           .allows_new = allows_new && find_slot(edit, 0) >= 0,
                                           .preferred = dictionary_find(shares ? shared_id : 0)};

    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
        if (!packed_dictionary_is_distrusted(edit->view, edit->state.dictionaries[slot].id))
            candidates.stored_count += load_slot(edit, slot, &stored[candidates.stored_count]) == 0;
    packed_plan_train(&edit->view->history, &candidates);
    trust(edit->view, t->id);
    if (shares && t->id != 0)
        shared_id = dictionary_keep(packed_trainer_dictionary(t)).id;
}

/* Writing. */

static int write_copy(struct runs_edit *edit, struct runs_dictionary *d, unsigned copy,
                      struct slice bytes)
{
    int err = 0;

    d->first_pages[copy] = copy == 0 ? edit->next_value_page : edit->next_page;
    for (size_t at = 0; err == 0 && at < bytes.len; at += PACKED_PAGE) {
        uint8_t page[RUN_PAGE] = {0};

        memcpy(store_le64(page, page_id(d, copy, at)), bytes.data + at,
               min_u64(bytes.len - at, PACKED_PAGE));
        err = copy == 0 ? runs_edit_store_value_page(edit, page)
                        : edit->builder.store(edit, edit->next_page, page);
    }
    edit->builder.run.first_page = edit->next_page;
    return err;
}

static int write_missing_copies(struct runs_edit *edit, int slot)
{
    const bool is_new = buf_len(&edit->new_dictionaries[slot]) > 0;
    struct dictionary d = {0};
    int err = 0;

    for (unsigned copy = 0; err == 0 && copy < RUNS_COPIES; copy++)
        if ((is_new || edit->lost_copies[copy] >> slot & 1) &&
            (d.id != 0 || (err = load_slot(edit, slot, &d)) == 0))
            err = write_copy(edit, &edit->state.dictionaries[slot], copy, d.bytes);
    return err;
}

static int retire(struct runs_edit *edit, int slot)
{
    struct runs_dictionary *d = &edit->state.dictionaries[slot];
    const bool has_pages = buf_len(&edit->new_dictionaries[slot]) == 0;
    int err = 0;

    for (unsigned copy = 0; err == 0 && has_pages && copy < RUNS_COPIES; copy++)
        err = runs_edit_retire(edit, page_id(d, copy, 0), (d->len + PACKED_PAGE - 1) / PACKED_PAGE);
    /* It consists of values that are gone, and so do the samples. */
    if (edit->view->trainer->id == d->id)
        packed_trainer_reset(edit->view->trainer);
    if (shared_id == d->id)
        shared_id = 0;
    *d = (struct runs_dictionary){0};
    return err;
}

int packed_dictionary_settle(struct runs_edit *edit)
{
    int err = 0;

    for (int slot = 0; err == 0 && slot < RUNS_DICTIONARIES; slot++) {
        const struct runs_dictionary *d = &edit->state.dictionaries[slot];

        if (d->id != 0)
            err = d->ranges > 0 ? write_missing_copies(edit, slot) : retire(edit, slot);
    }
    return err;
}

/* The damaged pages stay in the file. LMDB would trust their headers if it freed them. -ERR_NOTFOUND: all is sound. */
static int replace_damaged_copies(struct runs_edit *edit, struct lmdb_env *e)
{
    int err = runs_edit_begin(edit, e, REPAIR_TXN_BYTES);

    if (err != 0 || (err = find_damage(edit->view, edit->lost_copies)) != 0)
        return err;
    return (edit->lost_copies[0] | edit->lost_copies[1]) != 0 ? runs_edit_apply(edit)
                                                              : -ERR_NOTFOUND;
}

int runs_repair_dictionaries(struct lmdb_env *e)
{
    struct runs_edit *edit = lmdb_write_has(e, LMDB_RANGES) ? calloc(1, sizeof *edit) : NULL;

    if (edit == NULL)
        return 0;
    int err = runs_edit_end(edit, replace_damaged_copies(edit, e));

    free(edit);
    if (err == 0 && (err = lmdb_write_commit(e)) == 0)
        log_warn("replaced a damaged copy of a compression dictionary; no row is lost, but check "
                 "the disk");
    return err == -ERR_NOTFOUND || err_is_shortage(err) ? 0 : err;
}
