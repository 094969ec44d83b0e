/* In a healthy cluster, all commands on one key have one order that respects real time (core/available/coord/coord_order.h). */
#ifndef CLOCKWISE_TESTS_SIM_ORDER_H
#define CLOCKWISE_TESTS_SIM_ORDER_H

#include "tests/sim/sim.h"

#define ORDER_SCENE "order"

/* In a cluster of its own, without faults. The clocks differ if the seed is odd. Returns the trace. */
uint64_t order_run(const struct sim_options *options);

/* How much longer the node's next cold read takes. It is 0, except in some races of that run. */
uint64_t order_fetch_delay_us(struct sim *s, unsigned node);

#endif
