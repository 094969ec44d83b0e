/* See catalog_rules.h. */
#include "core/catalog/catalog_rules.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"

static bool is(struct slice word, const char *text)
{
    return slice_equal(word, slice_str(text));
}

/* Selectors come last, and no word within one starts with a parenthesis. */
bool catalog_rules_take_word(struct slice *text, struct slice *word)
{
    bool is_selector = text->len > 0 && text->data[0] == '(';
    size_t len = 0;

    if (text->len == 0)
        return false;
    while (len < text->len &&
           (text->data[len] != ' ' ||
            (is_selector && (len + 1 == text->len || text->data[len + 1] != '('))))
        len++;
    *word = slice_of(text->data, len);
    slice_skip(text, len + (len < text->len));
    return true;
}

bool catalog_rules_has_word(struct slice text, struct slice word)
{
    for (struct slice own; catalog_rules_take_word(&text, &own);)
        if (slice_equal(own, word))
            return true;
    return false;
}

uint64_t catalog_rules_digest(struct slice word)
{
    return hash64(word.data, word.len) & ~RULES_FLAG_BITS;
}

struct rules catalog_rules_split(struct slice text)
{
    struct rules r = {0};
    struct slice word;

    if (!catalog_rules_take_word(&text, &r.text[RULES_STATE]))
        return r;
    const uint8_t *start = text.data;

    for (struct slice rest = text; catalog_rules_take_word(&rest, &word); text = rest) {
        if (!is(word, "nopass") && !slice_has_prefix(word, slice_str("#")))
            break;
        r.text[RULES_PASSWORDS] = slice_of(start, (size_t)(word.data - start) + word.len);
        r.digest[RULES_PASSWORDS] += catalog_rules_digest(word);
    }
    r.text[RULES_RIGHTS] = text;
    r.digest[RULES_STATE] = catalog_rules_digest(r.text[RULES_STATE]);
    r.digest[RULES_RIGHTS] = catalog_rules_digest(text);
    return r;
}

int catalog_rules_list_digests(struct slice text, struct rules_digests *out)
{
    size_t most = 4;
    bool names_databases = false;

    *out = (struct rules_digests){0};
    if (text.len == 0)
        return 0;
    for (size_t i = 0; i < text.len; i++)
        most += text.data[i] == ' ';
    if ((out->at = malloc(most * sizeof *out->at)) == NULL)
        return -ERR_NOMEM;
    out->at[out->count++] = RULES_EXISTENCE;
    out->at[out->count++] = catalog_rules_split(text).digest[RULES_RIGHTS];
    for (struct slice word; catalog_rules_take_word(&text, &word);) {
        if (!is(word, "resetchannels"))
            out->at[out->count++] = catalog_rules_digest(word);
        names_databases |= slice_has_prefix(word, slice_str("db=")) || is(word, "resetdbs");
    }
    if (!names_databases)
        out->at[out->count++] = catalog_rules_digest(slice_str("alldbs"));
    ASSERT(out->count <= most);
    qsort(out->at, out->count, sizeof *out->at, compare_u64);
    return 0;
}

bool catalog_rules_has_digest(const struct rules_digests *list, uint64_t digest)
{
    return list->count > 0 &&
           bsearch(&digest, list->at, list->count, sizeof digest, compare_u64) != NULL;
}
