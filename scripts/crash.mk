# The crash-state testers: of the storage engine, and of the store of linearizable databases.
extra: $(BUILD)/crash $(BUILD)/group-crash

$(BUILD)/crash: $(call objects,tests/crash/crash.c tests/crash/recorder.c) $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

$(BUILD)/group-crash: $(call objects,tests/crash/group_crash.c tests/crash/recorder.c) $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

crash: $(BUILD)/crash $(BUILD)/group-crash
	$(BUILD)/crash --states $(STATES)
	$(BUILD)/group-crash --states $(STATES) --refills 300
	$(BUILD)/group-crash --states $(STATES) --btree-bytes 0 --refills 300
	$(BUILD)/group-crash --states $(STATES) --replicas 3
