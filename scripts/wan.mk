# The network between the data centres of scripts/cluster: tests/wan/wan.h. It is not installed, and has no sanitizers.
WAN_CC = $(CC) $(ALL_CPPFLAGS) $(STANDARD) $(WARN) $(CFLAGS) $(LDFLAGS)

programs: $(BUILD)/wan-relay $(BUILD)/wan-shim.so

$(BUILD)/wan-relay: tests/wan/relay.c tests/wan/wan.h
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CC    $<")
	$(Q)$(WAN_CC) -o $@ $<

# A fortified C library defines recvfrom() in its header.
$(BUILD)/wan-shim.so: tests/wan/shim.c tests/wan/wan.h
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CC    $<")
	$(Q)$(WAN_CC) -U_FORTIFY_SOURCE -shared -fPIC -o $@ $< -ldl
