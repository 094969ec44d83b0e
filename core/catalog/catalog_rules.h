/* A user's rules as three fields. The rules have the form of ACL LIST, without "user NAME". Empty rules stand for a user that
 * does not exist. Pure. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_RULES_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_RULES_H

#include "base/buf.h"

enum rules_field {
    RULES_STATE,     /* "on" or "off" */
    RULES_PASSWORDS, /* hashes, or "nopass" */
    RULES_RIGHTS,    /* keys, channels, databases, commands and selectors, as one ordered value */
    RULES_FIELDS
};

struct rules {
    struct slice text[RULES_FIELDS];
    uint64_t digest[RULES_FIELDS]; /* 0 if empty. The order of passwords does not count. */
};

/* These bits of a digest are zero, so that a history can use them. */
#define RULES_FLAG_BITS UINT64_C(3)

/* A digest that every user has while it exists. */
#define RULES_EXISTENCE catalog_rules_digest(slice_str("user"))

/* The fields point into the text. */
struct rules catalog_rules_split(struct slice text);

/* A selector counts as one word. False at the end. */
bool catalog_rules_take_word(struct slice *text, struct slice *word);
bool catalog_rules_has_word(struct slice text, struct slice word);
uint64_t catalog_rules_digest(struct slice word);

/* Sorted digests: of a user's existence, of each word, and of the rights as a whole. The caller frees `at`. */
struct rules_digests {
    uint64_t *at;
    size_t count;
};

/* 0, or -ERR_NOMEM with an empty list. */
int catalog_rules_list_digests(struct slice text, struct rules_digests *out);
bool catalog_rules_has_digest(const struct rules_digests *list, uint64_t digest);

#endif
