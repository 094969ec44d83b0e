# The crash-state testers: of the storage engine, of the store of linearizable databases, of a whole node, and of dictionaries.
extra: $(BUILD)/crash $(BUILD)/group-crash $(BUILD)/node-crash $(BUILD)/dictionary-crash

$(BUILD)/crash: $(call objects,tests/crash/crash.c tests/crash/recorder.c) $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

$(BUILD)/group-crash: $(call objects,tests/crash/group_crash.c tests/crash/recorder.c) $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

$(BUILD)/node-crash: $(call objects,tests/crash/node_crash.c tests/crash/recorder.c) $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

$(BUILD)/dictionary-crash: $(call objects,tests/crash/dictionary_crash.c tests/crash/recorder.c) $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS) $(TEST_LIBS)

crash: programs $(BUILD)/sim $(BUILD)/crash $(BUILD)/group-crash $(BUILD)/node-crash $(BUILD)/dictionary-crash
	$(BUILD)/crash --states $(STATES)
	$(BUILD)/group-crash --states $(STATES) --refills 300 --bulk 1000 --stream 1000
	$(BUILD)/group-crash --states $(STATES) --btree-bytes 0 --refills 300
	$(BUILD)/group-crash --states $(STATES) --replicas 3
	$(BUILD)/group-crash --states $(STATES) --replicas 4 --everysec 1
	$(BUILD)/sim --scene everysec --seeds 1-200
	scripts/test $(BUILD) integration --only groups/everysec
	$(BUILD)/node-crash $(STATES) 1
	SCALE=10 $(BUILD)/dictionary-crash
	for bug in recycled wrap position; do $(BUILD)/node-crash 1000 1 $$bug || exit 1; done
