/* See catalog_library.h. */
#include "core/catalog/catalog_impl.h"

#include "base/hash.h"
#include "base/varint.h"
#include "core/planted.h"

const char *const catalog_library_flags[CATALOG_FUNCTION_FLAGS] = {
    "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"};

struct catalog_library catalog_library_of(struct slice value)
{
    struct slice code;

    if (value.len == 0 || !varint_take_string(&value, &code))
        return (struct catalog_library){slice_str(""), slice_str("")};
    return (struct catalog_library){code, value};
}

int catalog_library_add_function(struct buf *functions, const struct catalog_function *f)
{
    int rc = buf_append_string(functions, f->name);

    rc = rc != 0 ? rc : buf_append_varint(functions, f->flags);
    return rc != 0 ? rc : buf_append_string(functions, f->description);
}

bool catalog_library_take_function(struct slice *functions, struct catalog_function *f)
{
    return varint_take_string(functions, &f->name) && f->name.len <= CATALOG_REGISTER_NAME_MAX &&
           varint_take(functions, &f->flags) && varint_take_string(functions, &f->description);
}

size_t catalog_library_count_functions(struct slice value)
{
    struct slice rest = catalog_library_of(value).functions;
    size_t count = 0;

    for (struct catalog_function f; catalog_library_take_function(&rest, &f);)
        count++;
    return count;
}

size_t catalog_library_total_functions(const struct catalog *c)
{
    return c->functions.count;
}

static struct slice fold_case(struct slice name, uint8_t folded[CATALOG_REGISTER_NAME_MAX])
{
    ASSERT(name.len <= CATALOG_REGISTER_NAME_MAX);
    for (size_t i = 0; i < name.len; i++)
        folded[i] = name.data[i] >= 'A' && name.data[i] <= 'Z' ? name.data[i] | 0x20 : name.data[i];
    return (struct slice){folded, name.len};
}

void catalog_library_index(struct catalog *c, const struct catalog_register *library,
                           struct catalog_indexed *entries)
{
    struct slice rest = catalog_library_of(library->value).functions;
    uint8_t folded[CATALOG_REGISTER_NAME_MAX] = {0};

    for (struct catalog_function f; catalog_library_take_function(&rest, &f); entries++) {
        *entries = (struct catalog_indexed){.library = library, .function = f};
        fold_case(f.name, folded);
        hashmap_add(&c->functions, &entries->node, hash64_seed(folded, f.name.len, c->seed));
    }
}

/* The order of a bucket differs between replicas, so it must decide nothing. */
static bool shadows(const struct catalog_indexed *a, const struct catalog_indexed *b)
{
    if (COORD_BUG(CATALOG_SHADOWS_BY_ARRIVAL))
        return a->library->position > b->library->position;
    if (a->library->timestamp != b->library->timestamp)
        return a->library->timestamp > b->library->timestamp;
    return a->library != b->library ? slice_compare(a->library->name, b->library->name) > 0 : a < b;
}

const struct catalog_register *catalog_library_find(const struct catalog *c, struct slice name,
                                                    struct catalog_function *f)
{
    uint8_t wanted[CATALOG_REGISTER_NAME_MAX], other[CATALOG_REGISTER_NAME_MAX];
    const struct catalog_indexed *best = NULL;

    if (name.len == 0 || name.len > sizeof wanted)
        return NULL;
    name = fold_case(name, wanted);
    for (const struct catalog_indexed *e =
             hashmap_find(&c->functions, hash64_seed(name.data, name.len, c->seed));
         e != NULL; e = hashmap_find_next(&e->node))
        if (slice_equal(fold_case(e->function.name, other), name) &&
            (best == NULL || shadows(e, best)))
            best = e;
    if (best == NULL)
        return NULL;
    *f = best->function;
    return best->library;
}
