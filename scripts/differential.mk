# A long comparison with redis-server 7.0, and with valkey-server 9 if it is installed.
# `make test` and `make check` run the same tests briefly, with fixed seeds.
# Each of ROUNDS rounds takes the next seed, starting at SEED (default: from the clock).
# Each round runs once for each number in SHARDS: 0 is an unsharded database. differential tests database 0, which has none.
DIFFERENTIAL_TESTS := differential_data differential_collections differential_streams differential_changes \
                      differential_pipelines differential
# Debian 12 has no Valkey 9. Without it, these repeat the one run that `make record-valkey` has recorded.
VALKEY_TESTS := differential_valkey differential_fields
ROUNDS   ?= 2
COMMANDS ?= 30000
SHARDS   ?= 0 4

.PHONY: test-differential
test-differential: programs $(BUILD)/data-driver
	@first=$(or $(SEED),$$(date +%s)); \
	for seed in $$(seq $$first $$((first + $(ROUNDS) - 1))); do \
	  for shards in $(SHARDS); do \
	    for test in $(DIFFERENTIAL_TESTS) $(VALKEY_TESTS); do \
	      [ $$shards = 0 ] || [ $$test != differential ] || continue; \
	      echo "SEED=$$seed COMMANDS=$(COMMANDS) SHARDS=$$shards $$test"; \
	      SEED=$$seed COMMANDS=$(COMMANDS) SHARDS=$$shards CLOCKWISE_BUILD=$(abspath $(BUILD)) \
	        PYTHONPATH=tests/integration/lib tests/integration/clients/$$test.py || exit 1; \
	    done; \
	  done; \
	done

.PHONY: record-valkey
record-valkey: programs $(BUILD)/data-driver
	@for test in $(VALKEY_TESTS:%=clients/%) clients/command_docs groups/commands; do \
	  CLOCKWISE_RECORD_VALKEY=1 SHARDS=0 CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/integration/$$test.py || exit 1; \
	done
