# The unit tests are nearly half of a full build. -Og compiles them four times faster than -O2.
# The code that they test keeps its own flags.
$(call objects,$(UNIT_SRC)): ALL_CFLAGS += -Og -fno-lto

.PHONY: test-arm64
test-arm64:
	@scripts/install-deps --arm64
	+@scripts/test-arm64
