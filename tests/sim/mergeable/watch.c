/* The linker sends the calls that begin a write here (scripts/sim.mk). See watch.h. */
#include "tests/sim/mergeable/watch.h"

#include "core/coord/coord_impl.h"

// NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)
__typeof__(coord_put_here) __real_coord_put_here, __wrap_coord_put_here;
__typeof__(coord_put_after_read) __real_coord_put_after_read, __wrap_coord_put_after_read;

int __wrap_coord_put_here(struct coord *c, const struct asker *asker, const struct place *place,
                          const struct msg_PUT *put)
{
    if ((put->flags & PUT_READ_FIRST) == 0)
        history_predict(c->host.arg, put);
    return __real_coord_put_here(c, asker, place, put);
}

int __wrap_coord_put_after_read(struct coord *c, const struct asker *asker,
                                const struct place *place, const struct msg_PUT *put,
                                uint64_t confirmed)
{
    history_predict(c->host.arg, put);
    return __real_coord_put_after_read(c, asker, place, put, confirmed);
}
// NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)
