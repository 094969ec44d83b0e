# build/gossip-sim: core/member/member*.c alone, in virtual time, at any size. It is compiled with short names,
# so that five thousand tables of five thousand members fit into memory.
GOSSIP_SRC := $(sort $(wildcard core/*.c) $(call folder,base core/member core/ring core/proto core/available/object core/available/pages tests/gossip) ipc/msg_codec.c ipc/msg_check.c)
GOSSIP_OBJ := $(patsubst %.c,$(BUILD)/obj-gossip/%.o,$(GOSSIP_SRC))

$(BUILD)/obj-gossip/%.o: %.c $(COMPILE_AFTER) | check-headers
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CC    $< (gossip-sim)")
	$(Q)$(CC) $(ALL_CPPFLAGS) $(ALL_CFLAGS) -fno-lto -DCLOCKWISE_SHORT_NAMES -DCLOCKWISE_PLANTED_BUGS -MMD -MP -c -o $@ $<

$(BUILD)/gossip-sim: $(GOSSIP_OBJ)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

-include $(GOSSIP_OBJ:.o=.d)
