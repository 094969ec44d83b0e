/* Which CPU a disk interrupts, from files that look like /proc and /sys; how CPUs are shared out. */
#include "base/cpus.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <cmocka.h>

#define PCI "sys/devices/pci0/2.0"

static char root[] = "/tmp/clockwise-cpus-XXXXXX";

static void run(const char *format, const char *words)
{
    char line[1024], command[1100];

    snprintf(line, sizeof line, format, words);
    snprintf(command, sizeof command, "cd %s && %s", root, line);
    assert_int_equal(system(command), 0);
}

/* A disk with interrupts 35 and 36, and a volume on a part of it, which has the file. */
static int make(void **state)
{
    char link[200];
    struct stat st;

    (void)state;
    if (mkdtemp(root) == NULL || stat(root, &st) != 0)
        return -1;
    run("mkdir -p proc sys/dev/block " PCI "/msi_irqs " PCI "/virtio1/block/vda/vda1/slaves %s",
        "sys/devices/virtual/dm-0/slaves");
    run("touch %s", PCI "/msi_irqs/35 " PCI "/msi_irqs/36");
    run("ln -s ../../../../../%s sys/devices/virtual/dm-0/slaves/vda1",
        PCI "/virtio1/block/vda/vda1");
    snprintf(link, sizeof link, "sys/dev/block/%u:%u", major(st.st_dev), minor(st.st_dev));
    run("ln -s ../../devices/virtual/dm-0 %s", link);
    return 0;
}

static int clean(void **state)
{
    char command[128];

    (void)state;
    snprintf(command, sizeof command, "rm -rf %s", root);
    return system(command);
}

static int when(const char *table)
{
    run("printf '%s' > proc/interrupts", table);
    return cpus_of_disk(root, root);
}

static void a_disk_that_interrupts_one_cpu_is_found_below_its_volumes(void **state)
{
    (void)state;
    assert_int_equal(when("    CPU0 CPU1 CPU3\n 24: 9000 0 0 IO-APIC 5-edge x\n 35: 1 0 0 PCI-MSIX "
                          "0-edge virtio1-config\n"
                          " 36: 0 0 500 PCI-MSIX 1-edge virtio1-req.0\nNMI: 7 7 7 Non-maskable\n"),
                     3);
    assert_int_equal(when("    CPU0 CPU1\n 36: 950 50 PCI-MSIX 1-edge virtio1-req.0\n"), 0);
}

static void a_disk_that_interrupts_several_has_none(void **state)
{
    (void)state;
    assert_int_equal(
        when("    CPU0 CPU1\n 35: 500 0 PCI-MSIX 0-edge a\n 36: 0 500 PCI-MSIX 1-edge b\n"), -1);
    assert_int_equal(when("    CPU0 CPU1\n 35: 0 0 PCI-MSIX 0-edge a\n"), -1);
    assert_int_equal(when(""), -1);
    assert_int_equal(when("garbage\n36\n36:\n"), -1);
}

static void interrupts_of_the_bridge_above_a_disk_are_not_the_disks(void **state)
{
    static const char table[] = "    CPU0 CPU1\n 35: 0 7 PCI-MSI 0-edge pciehp\n";

    (void)state;
    assert_int_equal(when(table), 1);
    run("touch %s", PCI "/virtio1/irq"); /* a PCI device by itself, without such interrupts */
    assert_int_equal(when(table), -1);
    run("rm %s", PCI "/virtio1/irq");
}

static void what_has_no_disk_has_no_cpu_either(void **state)
{
    (void)state;
    assert_int_equal(cpus_of_disk(root, "/proc/self/stat"), -1);
    assert_int_equal(cpus_of_disk(root, "/nowhere"), -1);
    assert_int_equal(cpus_of_disk("/nowhere", root), -1);
}

static void each_cpu_is_given_once_in_a_round_and_the_first_one_first(void **state)
{
    (void)state;
    unsigned count = cpus_usable();
    int last = cpus_share(-1, count - 1);

    assert_int_equal(cpus_share(last, 0), last);
    for (unsigned i = 0; i < count; i++) {
        assert_int_equal(cpus_share(-1, i), cpus_share(-1, i + count));
        assert_int_equal(cpus_share(last, i), cpus_share(last, i + count));
        for (unsigned j = 0; j < i; j++)
            assert_int_not_equal(cpus_share(last, i), cpus_share(last, j));
    }
    assert_int_equal(cpus_share(1 << 20, 0), cpus_share(-1, 0));
    assert_int_equal(cpus_stay(last), 0);
    assert_int_equal(cpus_usable(), 1);
    assert_int_equal(cpus_share(-1, 5), last);
}

static cpu_set_t near_to(int cpu, unsigned allowed)
{
    cpu_set_t set;

    CPU_ZERO(&set);
    for (int i = 0; i < 8; i++)
        if (allowed >> i & 1)
            CPU_SET(i, &set);
    cpus_keep_near(root, cpu, &set);
    return set;
}

static void assert_cpus(cpu_set_t set, unsigned want)
{
    for (int i = 0; i < 8; i++)
        assert_int_equal(CPU_ISSET(i, &set) != 0, want >> i & 1);
}

/* Even CPUs are on node 0, and odd ones on node 12. */
static void a_set_of_cpus_is_narrowed_to_one_numa_node(void **state)
{
    (void)state;
    run("for c in 0 1 2 3 4 5; do n=$((c %% 2 * 12)); mkdir -p %s; done",
        "sys/devices/system/cpu/cpu$c/node$n sys/devices/system/node/node$n/cpu$c "
        "sys/devices/system/node/node$n/cpulist");
    assert_int_equal(cpus_numa_node(root, 2), 0);
    assert_int_equal(cpus_numa_node(root, 3), 12);
    assert_int_equal(cpus_numa_node(root, 6), -1);
    assert_cpus(near_to(2, 0x3f), 0x15);
    assert_cpus(near_to(3, 0x3f), 0x2a);
    assert_cpus(near_to(3, 0x0f), 0x0a);
    assert_cpus(near_to(1, 0x07), 0x07); /* the only one of its node */
    assert_cpus(near_to(6, 0x7f), 0x7f); /* its node is unknown */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_disk_that_interrupts_one_cpu_is_found_below_its_volumes),
        cmocka_unit_test(a_disk_that_interrupts_several_has_none),
        cmocka_unit_test(interrupts_of_the_bridge_above_a_disk_are_not_the_disks),
        cmocka_unit_test(what_has_no_disk_has_no_cpu_either),
        cmocka_unit_test(a_set_of_cpus_is_narrowed_to_one_numa_node),
        cmocka_unit_test(each_cpu_is_given_once_in_a_round_and_the_first_one_first),
    };

    return cmocka_run_group_tests(tests, make, clean);
}
