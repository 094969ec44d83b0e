/* The board's file. Runs in workers. */
#include "shm/board.h"

#include "shm/segment.h"

static_assert(sizeof(struct board_bell) == 64, "one cache line");

int board_open(struct board **out, const char *dir)
{
    void *map = NULL;
    int rc = segment_map_common(dir, BOARD_NAME, sizeof **out, &map);

    *out = map;
    return rc;
}

void board_close(struct board *b)
{
    if (b != NULL)
        segment_unmap_common(b, sizeof *b);
}
