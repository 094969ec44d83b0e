/* What health and force-recover make of the catalog's status. This node is the first of three voters. */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#include "core/protocol.h"
#include "gossipd/admin/catalog_recover.h"
#include "gossipd/health/catalog_health.h"

#include <string.h>

enum { NODES = 3, HOUR_MS = 3600 * 1000 };

static struct health h;
static struct catalog_status *const status = &h.catalog.status;

static int setup(void **state)
{
    (void)state;
    h.wall_ms = 10 * (uint64_t)HOUR_MS;
    h.view = (struct ring_view){.epoch = 1, .member_count = NODES};
    h.catalog =
        (struct health_catalog){.is_published = true,
                                .has_seeds = true,
                                .status = {.era = 1, .voter_count = NODES, .voters_up = NODES}};
    for (unsigned i = 0; i < NODES; i++) {
        h.view.members[i] = (struct member){.id = {{i + 1}}, .protocol = PROTOCOL_OLDEST};
        snprintf(h.view.members[i].name, LIMIT_NAME, "node%u", i + 1);
        status->voters[i] = h.view.members[i].id;
    }
    return 0;
}

static void stop(unsigned member)
{
    h.view.members[member].state = MEMBER_FAULTY;
    status->voters_up--;
}

/* `words` NULL: there is no finding. */
static void assert_health(enum health_verdict verdict, bool safe, const char *words)
{
    bool found = false;

    h.count = 0;
    h.verdict = HEALTH_OK;
    h.safe_to_stop = true;
    catalog_health_check(&h);
    for (unsigned i = 0; words != NULL && i < h.count; i++)
        found |= strstr(h.finding[i].text, words) != NULL;
    assert_true(words != NULL ? found : h.count == 0);
    assert_int_equal(h.verdict, verdict);
    assert_int_equal(h.safe_to_stop, safe);
}

static void a_lost_majority_degrades_and_gives_the_age_of_the_users(void **state)
{
    (void)state;
    status->confirmed_ms = 7 * (uint64_t)HOUR_MS;
    stop(1);
    assert_health(HEALTH_OK, true, NULL);
    assert_int_equal(catalog_recover_era(&h), 0);
    stop(2);
    assert_health(HEALTH_DEGRADED, true, "cannot be changed");
    assert_health(HEALTH_DEGRADED, true,
                  "last confirmed 3h 00m ago. Start or reconnect node2 and node3");
    assert_int_equal(catalog_recover_era(&h), 2);
}

static void a_plan_has_the_users_before_worker_0_knows_of_the_loss(void **state)
{
    (void)state;
    h.view.members[1].state = h.view.members[2].state = MEMBER_FAULTY;
    catalog_health_count_voters(&h);
    assert_int_equal(catalog_recover_era(&h), 2);
    assert_int_equal(catalog_recover_state(&h, 2), CATALOG_RECOVERY_PENDING);
}

static void an_unpublished_status_means_nothing(void **state)
{
    (void)state;
    h.catalog = (struct health_catalog){.has_seeds = true};
    h.view.members[1].state = MEMBER_FAULTY;
    assert_health(HEALTH_OK, true, NULL);
    assert_int_equal(catalog_recover_era(&h), 0);
}

static void wait_awaits_the_order_only_if_it_can_begin(void **state)
{
    (void)state;
    status->era = 0;
    assert_health(HEALTH_OK, false, "still agreeing");
    stop(2);
    assert_health(HEALTH_OK, true, "until all members have answered");
    assert_int_equal(catalog_recover_era(&h), 1);
    h.view.members[1].protocol = 0;
    assert_health(HEALTH_OK, true, NULL);
    assert_int_equal(catalog_recover_era(&h), 0);
}

static void a_waiting_node_reports_a_missing_or_old_copy(void **state)
{
    (void)state;
    *status = (struct catalog_status){0};
    h.view.datacenters[0].state = DATACENTER_WAITING;
    assert_health(HEALTH_OK, true,
                  "cannot reach the cluster, and this node's users come only from its files");
    h.catalog.has_copy = h.catalog.reaches_cluster = true;
    h.catalog.copy_confirmed_ms = h.wall_ms;
    assert_health(HEALTH_OK, true, NULL);
    h.wall_ms += HOUR_MS;
    assert_health(HEALTH_OK, true, "last confirmed 1h 00m ago");
    assert_int_equal(catalog_recover_era(&h), 0);
}

static void edits_and_conflicts_are_notes(void **state)
{
    (void)state;
    status->edit_waits = 1;
    assert_health(HEALTH_OK, true, "has not taken effect");
    strcpy(status->conflicts, "app, shop");
    assert_health(HEALTH_OK, true, "app, shop. ACL SETUSER or ACL DELUSER");
    strcpy(status->refused, "late");
    assert_health(HEALTH_OK, true, "were refused: late.");
    strcpy(status->drifted, "gone");
    assert_health(HEALTH_OK, true, "in force for these users: gone.");
}

static void a_recovery_ends_with_its_era_or_with_an_ordered_majority(void **state)
{
    (void)state;
    assert_int_equal(catalog_recover_state(&h, 2), CATALOG_RECOVERY_NEEDLESS);
    status->era = 0;
    assert_int_equal(catalog_recover_state(&h, 1), CATALOG_RECOVERY_PENDING);
    status->era = 1;
    stop(1);
    uint64_t id = catalog_recover_hash(&h, 2, 0);

    stop(2);
    assert_int_not_equal(catalog_recover_hash(&h, 2, 0), id);
    assert_int_equal(catalog_recover_state(&h, 2), CATALOG_RECOVERY_PENDING);
    status->era = 3;
    assert_int_equal(catalog_recover_state(&h, 2), CATALOG_RECOVERY_DONE);
}

#define CASE(name) cmocka_unit_test_setup(name, setup)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CASE(a_lost_majority_degrades_and_gives_the_age_of_the_users),
        CASE(a_plan_has_the_users_before_worker_0_knows_of_the_loss),
        CASE(an_unpublished_status_means_nothing),
        CASE(wait_awaits_the_order_only_if_it_can_begin),
        CASE(a_waiting_node_reports_a_missing_or_old_copy),
        CASE(edits_and_conflicts_are_notes),
        CASE(a_recovery_ends_with_its_era_or_with_an_ordered_majority),
    };

    return cmocka_run_group_tests_name("health of the users and libraries", tests, NULL, NULL);
}
