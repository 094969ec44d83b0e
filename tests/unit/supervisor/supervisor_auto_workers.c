/* workers = auto on a host with 96 CPUs. */
#include "supervisor/auto_workers.h"

#include "ipc/msg_codec.h"
#include "store/fs/file.h"
#include "store/fs/ring_file.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

enum { CPUS = 96 };

static struct conf conf;

static int begin(void **state)
{
    const char *tmp = getenv("TMPDIR");
    char error[CONF_ERROR];

    (void)state;
    assert_int_equal(conf_load(&conf, NULL, error), 0);
    assert_int_not_equal(conf.auto_workers, 0);
    conf.auto_workers = CPUS;
    snprintf(conf.node.data_dir, CONF_PATH, "%s/workers-XXXXXX", tmp != NULL ? tmp : "/tmp");
    return mkdtemp(conf.node.data_dir) == NULL;
}

static int end(void **state)
{
    (void)state;
    return file_remove_dir(conf.node.data_dir);
}

static void save_ring(uint8_t protocol_min, uint32_t more_workers)
{
    struct buf content = {0};

    assert_int_equal(ring_file_begin(&content), 0);
    msg_codec_encode_gossip(
        &(struct gossip){.kind = GOSSIP_NEWS, .u.NEWS.more_workers = more_workers}, &content);
    msg_codec_encode_gossip(
        &(struct gossip){.kind = GOSSIP_RING, .u.RING.protocol_min = protocol_min}, &content);
    ring_file_seal(&content);
    assert_int_equal(file_replace(conf.node.data_dir, RING_FILE, buf_slice(&content)), 0);
    buf_free(&content);
}

static uint32_t workers(void)
{
    conf.node.workers = LIMIT_WORKERS_OLD;
    auto_workers_resolve(&conf);
    return conf.node.workers;
}

static void a_new_cluster_uses_all_cpus(void **state)
{
    (void)state;
    assert_int_equal(workers(), CPUS);
    assert_int_equal(conf_protocol(&conf).oldest, PROTOCOL_MANY_WORKERS);
    save_ring(PROTOCOL_NEWEST, 0);
    assert_int_equal(workers(), CPUS);
}

static void a_node_of_an_older_cluster_keeps_its_workers(void **state)
{
    (void)state;
    save_ring(0, 0);
    assert_int_equal(workers(), LIMIT_WORKERS_OLD);
    save_ring(0, CPUS - LIMIT_WORKERS_OLD);
    assert_int_equal(workers(), CPUS);
}

static void a_configuration_that_admits_early_releases_keeps_their_limit(void **state)
{
    (void)state;
    conf.cluster.protocol_min = PROTOCOL_MANY_WORKERS - 1;
    assert_int_equal(workers(), LIMIT_WORKERS_OLD);
    conf.cluster.protocol_min = 0;
    conf.cluster.protocol_max = PROTOCOL_MANY_WORKERS - 1;
    assert_int_equal(workers(), LIMIT_WORKERS_OLD);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_new_cluster_uses_all_cpus, begin, end),
        cmocka_unit_test_setup_teardown(a_node_of_an_older_cluster_keeps_its_workers, begin, end),
        cmocka_unit_test_setup_teardown(
            a_configuration_that_admits_early_releases_keeps_their_limit, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
