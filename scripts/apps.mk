# make test-apps: real libraries, unmodified, on a cluster of three nodes (tests/apps). It needs the network once.
# The scenarios run a second time on four shards.
.PHONY: test-apps
test-apps:
	@scripts/install-deps --apps
	@$(MAKE) --no-print-directory -j2 programs
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/apps/run.py
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/apps/run.py --shards 4
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/apps/run.py --relaxed
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/apps/partition.py
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/apps/failover.py
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/apps/large_jobs.py
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/apps/sentinel.py
