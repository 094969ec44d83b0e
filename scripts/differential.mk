# A long comparison with redis-server 7.0. `make test` and `make check` run the same tests briefly, with fixed seeds.
# Each of ROUNDS rounds takes the next seed, starting at SEED (default: from the clock).
# Each round runs once for each number in SHARDS: 0 is an unsharded database. differential tests database 0, which has none.
DIFFERENTIAL_TESTS := differential_data differential_collections differential_streams differential_changes \
                      differential_pipelines differential
ROUNDS   ?= 10
COMMANDS ?= 30000
SHARDS   ?= 0 4

.PHONY: test-differential
test-differential: programs $(BUILD)/data-driver
	@first=$(or $(SEED),$$(date +%s)); \
	for seed in $$(seq $$first $$((first + $(ROUNDS) - 1))); do \
	  for shards in $(SHARDS); do \
	    for test in $(DIFFERENTIAL_TESTS); do \
	      [ $$shards = 0 ] || [ $$test != differential ] || continue; \
	      echo "SEED=$$seed COMMANDS=$(COMMANDS) SHARDS=$$shards $$test"; \
	      SEED=$$seed COMMANDS=$(COMMANDS) SHARDS=$$shards CLOCKWISE_BUILD=$(abspath $(BUILD)) \
	        PYTHONPATH=tests/integration/lib tests/integration/clients/$$test.py || exit 1; \
	    done; \
	  done; \
	done
