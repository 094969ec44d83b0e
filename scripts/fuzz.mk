# Fuzz targets: tests/fuzz/fuzz_NAME.c becomes build/fuzz/fuzz_NAME. With clang it is linked with
# libFuzzer and sanitizers; with gcc, or where libFuzzer is missing, with the small driver.
# tests/fuzz/corpus/NAME/ holds seeds. `make fuzz FUZZ_SECONDS=60` runs each for so long.
#
# Warnings are for the ordinary build; with sanitizers gcc finds some that are none.
# All targets share one instrumented archive of the server's code. fuzz_NAME_SRC names further sources.
FUZZ_SECONDS ?= 10
# The probe runs once, when FUZZ_CC is first used, so other targets do not pay for it.
FUZZ_PROBE    = command -v clang-22 >/dev/null && echo 'int LLVMFuzzerTestOneInput(const char *d, unsigned long n){return d == 0 && n;}' \
  | clang-22 -x c -fsanitize=fuzzer,address,undefined -o /dev/null - 2>/dev/null && echo clang-22 || echo '$(CC)'
FUZZ_CC      ?= $(eval FUZZ_CC := $$(shell $$(FUZZ_PROBE)))$(FUZZ_CC)
FUZZ_TARGETS := $(patsubst tests/fuzz/%.c,%,$(wildcard tests/fuzz/fuzz_*.c))
FUZZ_FLAGS    = $(ALL_CPPFLAGS) $(if $(FUZZ_CLANG),-std=gnu23,$(STANDARD)) -O1 -g -pthread \
  -w -fno-sanitize-recover=all

FUZZ_CLANG    = $(filter clang%,$(FUZZ_CC))
FUZZ_OBJ     := build/fuzz/obj

fuzz_psync_SRC := tools/move/format/psync.c tools/move/format/source_position.c
fuzz_rdb_file_SRC := $(patsubst %,tools/move/format/rdb_%.c,file input module open value) tools/move/format/aof.c tools/move/format/psync.c
fuzz_script_LDFLAGS := -Xlinker --wrap=group_set_expect_pause
fuzz_packed_SRC := tests/fuzz/paged_state.c
fuzz_group_SRC := tests/group/memory_disk.c tests/group/memory_image.c tests/group/memory_items.c

$(FUZZ_OBJ)/%.o: %.c
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CC    $< (fuzz)")
	$(Q)$(FUZZ_CC) $(FUZZ_FLAGS) -fsanitize=$(if $(FUZZ_CLANG),fuzzer-no-link$(,))address,undefined -MMD -MP -c -o $@ $<

build/fuzz/libfuzzed.a: $(patsubst %.c,$(FUZZ_OBJ)/%.o,$(call folder,base core ipc shm conf store) $(call body,workers) gossipd/node/packet.c gossipd/health/datacenter_report.c)
	@rm -f $@
	$(Q)$(AR) rcs $@ $^

define fuzz_rule
build/fuzz/$(1): $(patsubst %.c,$(FUZZ_OBJ)/%.o,tests/fuzz/$(1).c $($(1)_SRC)) build/fuzz/libfuzzed.a tests/fuzz/driver.c
	$$(Q)$$(FUZZ_CC) $$(FUZZ_FLAGS) -fsanitize=$$(if $$(FUZZ_CLANG),fuzzer$$(,))address,undefined \
	  -o $$@ $$(if $$(FUZZ_CLANG),,tests/fuzz/driver.c) $$(filter-out %.c,$$^) $($(1)_LDFLAGS) $$(LDFLAGS) $$(SCRIPT_LIBS) $$(LIBS)
endef
$(foreach t,$(FUZZ_TARGETS),$(eval $(call fuzz_rule,$(t))))
-include $(shell find $(FUZZ_OBJ) -name '*.d' 2>/dev/null)

# A failed assertion resets the handler of SIGABRT. handle_abort=2 keeps it, so that libFuzzer saves the input.
fuzz: $(addprefix build/fuzz/,$(FUZZ_TARGETS))
	@for t in $(FUZZ_TARGETS); do echo "$$t:"; mkdir -p build/fuzz/work/$$t; \
	  (cd build/fuzz/work/$$t && mkdir -p found && \
	   ASAN_OPTIONS="handle_abort=2 $$ASAN_OPTIONS" ../../$$t -max_total_time=$(FUZZ_SECONDS) $(if $(FUZZ_CLANG),-verbosity=0 -print_final_stats=1 -max_len=4096) \
	     found $$(ls -d ../../../../tests/fuzz/corpus/$${t#fuzz_} 2>/dev/null)) || exit 1; done

# For tests/fuzz/short.sh in `make check`: the same targets with the driver and the objects of the ordinary build.
define fuzz_driver_rule
$(BUILD)/fuzz-drivers/$(1): $(call objects,tests/fuzz/driver.c tests/fuzz/$(1).c $($(1)_SRC)) $(BUILD)/libworkers.a $(BUILD)/libgossipd.a $(LIB)
	@mkdir -p $$(@D)
	$(if $(V),,@echo "  LD    $$@")
	$(Q)$(CC) $$(ALL_LDFLAGS) $($(1)_LDFLAGS) -o $$@ $$^ $$(LIBS)
endef
$(foreach t,$(FUZZ_TARGETS),$(eval $(call fuzz_driver_rule,$(t))))
$(call objects,$(wildcard tests/fuzz/*.c)): ALL_CFLAGS += -Og -fno-lto

.PHONY: fuzz-drivers
fuzz-drivers: $(addprefix $(BUILD)/fuzz-drivers/,$(FUZZ_TARGETS))

# The bench of the client side needs the workers' files.
$(BUILD)/bench-resp: $(BUILD)/obj/tests/bench/bench-resp.o $(call objects,$(call body,workers)) $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) $(FAKE_LDFLAGS) -o $@ $^ $(LIBS)
