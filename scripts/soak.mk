# Random faults against real processes, and a check of what their clients were promised (tests/soak).
# SOAK has more arguments of the program: make soak SEED=7 SOAK='--nodes 5 --strict'
# It runs one data centre and then two, each for SECONDS. SOAK='--datacenters 2' runs only the latter.
SECONDS ?= 60

.PHONY: soak
soak: programs
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/soak/soak.py $(if $(SEED),--seed $(SEED)) --seconds $(SECONDS) $(SOAK)
