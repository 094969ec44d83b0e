# make test-backup: backup and restore under faults (tests/backup). make check includes it.
.PHONY: test-backup
test-backup: deps
	@$(MAKE) --no-print-directory -j2 programs
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/backup/faults.py
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/backup/history.py
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/backup/log_archiving.py
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/backup/store_faults.py
