# The data commands over an in-memory keyspace, for tests/integration/clients/differential_data.py.
$(BUILD)/data-driver: $(BUILD)/obj/tests/data/data-driver.o $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

extra: $(BUILD)/data-driver
