/* For tests of antientropyd's parts: its state, with the segment of one worker. */
#ifndef CLOCKWISE_TESTS_UNIT_ANTIENTROPYD_KIT_H
#define CLOCKWISE_TESTS_UNIT_ANTIENTROPYD_KIT_H

#include "antientropyd/antientropyd.h"
#include "tests/unit/kit/store_kit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static char dir[256];
static struct antientropyd a;

static void kit_begin(void)
{
    memset(&a, 0, sizeof a);
    kit_dir(dir, sizeof dir);
    a.conf.node.workers = 1;
    assert_int_equal(worker_seg_create(&a.workers[0], dir, 0, 1, 16, 0, 1), 0);
}

static int kit_end(void **state)
{
    (void)state;
    worker_seg_close(&a.workers[0]);
    kit_remove(dir);
    return 0;
}

#endif
