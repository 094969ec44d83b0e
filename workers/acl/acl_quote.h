/* Names a wrong word of an ACL file in an error message, without revealing a password. Used by workers. */
#ifndef CLOCKWISE_WORKERS_ACL_QUOTE_H
#define CLOCKWISE_WORKERS_ACL_QUOTE_H

#include "base/slice.h"

#define ACL_QUOTE 96 /* bytes of the text, with the final 0 */

/* Write "word 5, '+@raed'" for `word`, which lies within `line`. A word that may be a password gets only
 * its number. */
void acl_quote_word(struct slice line, struct slice word, char out[ACL_QUOTE]);

#endif
