/* Lists dropped keys, and verifies whole files. See offline_damage.h. */
#include "store/offline/offline_damage.h"

#include "base/err.h"
#include "base/hash.h"
#include "store/runs/mixed_table.h"

#include <stdlib.h>

void offline_damage_keep(struct offline_damage *d, const uint8_t id[OFFLINE_ID_BYTES])
{
    struct offline_dropped *key = hashmap_find(&d->dropped, hash64(id, OFFLINE_ID_BYTES));

    while (key != NULL && memcmp(key->id, id, sizeof key->id) != 0)
        key = hashmap_find_next(&key->node);
    if (key != NULL)
        hashmap_remove(&d->dropped, &key->node);
    free(key);
}

static void add_key(struct offline_damage *d, struct hashmap *keys,
                    const uint8_t id[OFFLINE_ID_BYTES], struct slice name)
{
    struct offline_dropped *key = malloc(sizeof *key + name.len);

    d->has_unnamed |= key == NULL;
    if (key == NULL)
        return;
    memcpy(key->id, id, sizeof key->id);
    memcpy(key->name, name.data, key->len = name.len);
    hashmap_add(keys, &key->node, hash64(id, OFFLINE_ID_BYTES));
}

void offline_damage_drop(struct offline_damage *d, const uint8_t id[OFFLINE_ID_BYTES],
                         struct slice name)
{
    offline_damage_keep(d, id);
    add_key(d, &d->dropped, id, name);
}

void offline_damage_note_incomplete(struct offline_damage *d, const uint8_t id[OFFLINE_ID_BYTES],
                                    struct slice name)
{
    add_key(d, &d->incomplete, id, name);
}

void *offline_find_or_add(struct hashmap *map, uint64_t number, size_t size)
{
    struct hashmap_node *node = hashmap_find(map, number);

    if (node == NULL && (node = calloc(1, size)) != NULL)
        hashmap_add(map, node, number);
    return node;
}

void offline_damage_free(struct offline_damage *d)
{
    hashmap_free_entries(&d->dropped);
    hashmap_free_entries(&d->incomplete);
    *d = (struct offline_damage){0};
}

/* A scan does not use the keys in a B-tree's branches, so it also looks each row up. */
static int check_table(struct lmdb_env *env, enum lmdb_db db)
{
    struct mixed_cursor c = {.table = mixed_table_of(env, db), .scrubs = true};
    int err = mixed_table_seek(&c, slice_str(""));

    for (; err == 0; err = mixed_table_next(&c)) {
        struct slice key = c.key;

        if (!c.in_runs && (mixed_table_seek(&c, key) != 0 || c.key.data != key.data))
            return -ERR_CORRUPT;
    }
    return err == -ERR_NOTFOUND ? 0 : err;
}

int offline_damage_check_file(const char *folder)
{
    struct lmdb_env *env = NULL;
    int err = lmdb_env_open_offline(&env, folder);

    for (enum lmdb_db db = 0; err == 0 && (int)db < RUNS_TABLES; db++)
        err = check_table(env, db);
    lmdb_env_close(env);
    return err == -ERR_AGAIN || err == -ERR_IO ? -ERR_CORRUPT : err;
}
