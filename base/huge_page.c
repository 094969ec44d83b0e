/* See huge_page.h. */
#include "base/huge_page.h"

#include "base/clock.h"

#include <stdlib.h>
#include <sys/mman.h>

enum { OFTEN_US = 400000 };

void *huge_page_new(void)
{
    static thread_local uint64_t often_until_us;
    const uint64_t now_us = clock_mono_us();
    void *page = aligned_alloc(HUGE_PAGE, HUGE_PAGE);

    if (page != NULL)
        madvise(page, HUGE_PAGE, now_us < often_until_us ? MADV_HUGEPAGE : MADV_NOHUGEPAGE);
    often_until_us = now_us + OFTEN_US;
    return page;
}
