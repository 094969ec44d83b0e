# An operator's routine work on large data, with the default settings (tests/rehearsal).
# REHEARSAL has more arguments of the program: make rehearsal SIZE=30mb REHEARSAL='--dir /mnt/disk'
.PHONY: rehearsal
rehearsal: programs $(BUILD)/bench-load
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/rehearsal/rehearsal.py $(if $(SIZE),--size $(SIZE)) $(REHEARSAL)
