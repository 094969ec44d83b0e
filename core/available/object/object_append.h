/* Which objects may a vnode store as they are, if it lacks their keys? A merge would do nothing more with them. Pure; runs on the
 * flush thread and in the simulator. */
#ifndef CLOCKWISE_CORE_OBJECT_OBJECT_APPEND_H
#define CLOCKWISE_CORE_OBJECT_OBJECT_APPEND_H

#include "core/available/object/object.h"

/* `vnode` is the vnode's ID, and `horizon_ms` its tombstone GC watermark or 0. False: the object needs a merge. */
bool object_append_is_safe(const struct object *o, uint64_t vnode, uint64_t horizon_ms,
                           uint64_t now_ms);

#endif
