# make test-backup: the cases of backup and restore that are too long for make test (tests/backup).
.PHONY: test-backup
test-backup: deps
	@$(MAKE) --no-print-directory -j2 programs
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/backup/faults.py
