# The simulator compiles base/ and core/ on its own, because planted bugs exist only in its build.
SIM_SRC := $(call folder,base core tests/sim tests/group) tests/raft/timeline.c
SIM_OBJ := $(patsubst %.c,$(BUILD)/obj-sim/%.o,$(SIM_SRC))

$(BUILD)/obj-sim/%.o: %.c | check-headers
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CC    $< (sim)")
	$(Q)$(CC) $(ALL_CPPFLAGS) $(ALL_CFLAGS) -DCLOCKWISE_PLANTED_BUGS -MMD -MP -c -o $@ $<

# tests/group watches the leaders execute requests, and counts allocations.
SIM_WRAPPED := data_request_execute malloc calloc realloc free

$(BUILD)/sim: $(SIM_OBJ)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) $(SIM_WRAPPED:%=-Wl,--wrap=%) -o $@ $^ $(LIBS)

-include $(SIM_OBJ:.o=.d)
