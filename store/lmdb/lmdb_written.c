/* The bytes that commits write. See lmdb_written.h. */
#include "store/lmdb/lmdb_written.h"

#include "base/paths.h"

#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#define UNKNOWN UINT64_MAX

static _Atomic uint64_t written[LMDB_OWNERS];

/* wchar counts the bytes of write calls, so it also works on tmpfs (proc(5)). */
static uint64_t written_by_thread(void)
{
    static const char name[] = "wchar:";
    char text[80];

    paths_read_text(AT_FDCWD, "/proc/thread-self/io", text, sizeof text);
    const char *field = strstr(text, name);

    return field != NULL ? strtoull(field + strlen(name), NULL, 10) : UNKNOWN;
}

uint64_t lmdb_written_begin(void)
{
    return written_by_thread();
}

void lmdb_written_end(enum lmdb_owner owner, uint64_t before)
{
    uint64_t after = before != UNKNOWN ? written_by_thread() : UNKNOWN;

    if (after != UNKNOWN)
        atomic_fetch_add(&written[owner], after - before);
}

uint64_t lmdb_written_bytes(enum lmdb_owner owner)
{
    return atomic_load(&written[owner]);
}
