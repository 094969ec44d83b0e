# Balance and movement of owner tables: a program of its own, because it is neither a test nor a bench.
$(BUILD)/claim-sim: $(BUILD)/obj/tests/claim/claim-sim.o $(BUILD)/obj/tests/claim/claim-least.o $(BUILD)/obj/tests/claim/claim-search.o $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

extra: $(BUILD)/claim-sim
