/* Names that ACL files of Redis and Valkey may use, but that mean nothing here. A rule with such a name is
 * kept and has no effect. Any other unknown name is an error: a mistyped "-flushal" must not pass.
 * Used by workers. */
#ifndef CLOCKWISE_WORKERS_ACL_FOREIGN_H
#define CLOCKWISE_WORKERS_ACL_FOREIGN_H

#include "base/slice.h"

/* Both take a name in lower case. A command's name may be "container|subcommand". */
bool acl_foreign_command(struct slice name);
bool acl_foreign_category(struct slice name);

#endif
