/* The master names that a Sentinel answers to. See sentinel_names.h. */
#include "core/sentinel/sentinel_names.h"

#include "base/number.h"

#include <string.h>

#define SEPARATORS ", \t"

static_assert(SENTINEL_NAMES_MAX == 64 && LIMIT_NAME <= 64, "the errors give these limits");

const struct sentinel_name *sentinel_names_find(const struct sentinel_names *names,
                                                struct slice text)
{
    for (uint32_t i = 0; i < names->count; i++)
        if (slice_equal(slice_str(names->at[i].text), text))
            return &names->at[i];
    return NULL;
}

static const char *add(struct sentinel_names *names, struct slice text, uint8_t database,
                       bool configured)
{
    const struct sentinel_name *known = sentinel_names_find(names, text);
    size_t at = known != NULL ? (size_t)(known - names->at) : names->count;

    if (text.len == 0 || text.len >= LIMIT_NAME)
        return "a name must have 1 to 63 bytes";
    if (at == SENTINEL_NAMES_MAX)
        return "more than 64 names, counting mymaster and the cluster's name";
    names->at[at] = (struct sentinel_name){.database = database, .configured = configured};
    memcpy(names->at[at].text, text.data, text.len);
    names->count += known == NULL;
    return NULL;
}

static const char *add_entry(struct sentinel_names *names, struct slice entry, uint32_t databases)
{
    const uint8_t *colon = memchr(entry.data, ':', entry.len);
    size_t len = colon != NULL ? (size_t)(colon - entry.data) : entry.len;
    int64_t database = SENTINEL_NO_DATABASE;

    for (size_t i = 0; i < len; i++)
        if (entry.data[i] < '!' || entry.data[i] > '~')
            return "a name must consist of printable ASCII characters";
    if (colon != NULL &&
        (!number_parse_int64(slice_of(colon + 1, entry.len - len - 1), &database) || database < 0 ||
         database >= databases))
        return "a colon must be followed by the number of a database, as in jobs:2";
    return add(names, slice_of(entry.data, len), (uint8_t)database, true);
}

const char *sentinel_names_parse(const char *cluster, const char *list, uint32_t databases,
                                 struct sentinel_names *out)
{
    out->count = 0;
    const char *error = add(out, slice_str("mymaster"), SENTINEL_NO_DATABASE, false);

    if (error == NULL)
        error = add(out, slice_str(cluster), SENTINEL_NO_DATABASE, false);
    while (error == NULL && *(list += strspn(list, SEPARATORS)) != '\0') {
        size_t len = strcspn(list, SEPARATORS);

        error = add_entry(out, slice_of(list, len), databases);
        list += len;
    }
    return error;
}
