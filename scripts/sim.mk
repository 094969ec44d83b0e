# The simulator compiles base/ and core/ on its own, because planted bugs exist only in its build.
SIM_SRC := $(call folder,base core tests/sim tests/group) tests/raft/timeline.c
SIM_OBJ := $(patsubst %.c,$(BUILD)/obj-sim/%.o,$(SIM_SRC))

# tests/group lets the allocations of these files fail.
SIM_STARVED := $(call folder,$(addprefix core/linearizable/,data rows waiters group copy shard follower)) base/buf.c base/hashmap.c base/resp_reply.c
$(SIM_STARVED:%.c=$(BUILD)/obj-sim/%.o): ALL_CPPFLAGS += $(foreach f,malloc calloc realloc,-D$(f)=world_$(f))

$(BUILD)/obj-sim/%.o: %.c $(COMPILE_AFTER) | check-headers
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CC    $< (sim)")
	$(Q)$(CC) $(ALL_CPPFLAGS) $(ALL_CFLAGS) -fno-lto -DCLOCKWISE_PLANTED_BUGS -MMD -MP -c -o $@ $<

# tests/group watches the leaders execute requests, and counts allocations.
SIM_WRAPPED := group_forwarder_on_progress group_forwarder_submit shard_locks_request shard_step_on_answer shard_copy_on_reply shard_source_sweep group_copy_page data_split_trim_step data_reclaim_step data_begin data_request_execute_with data_request_execute_waiting coord_put_here coord_put_after_read large_command_result large_patch_arrives large_release_if_due large_rewrite_step large_write_own object_mergeable_store update_execute malloc calloc realloc aligned_alloc free

$(BUILD)/sim: $(SIM_OBJ)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) $(SIM_WRAPPED:%=-Wl,--wrap=%) -o $@ $^ $(LIBS)

-include $(SIM_OBJ:.o=.d)

# SIM names some simulators of scripts/seeds, and DURATION is in seconds. The same SEED chooses the same runs.
SEEDS_PROGRAMS := $(if $(SIM),$(if $(filter-out raft raft-slow gossip,$(SIM)),sim) $(addsuffix -sim,$(filter raft gossip,$(SIM:raft-slow=raft))),sim raft-sim gossip-sim)

.PHONY: seeds
seeds: $(addprefix $(BUILD)/,$(SEEDS_PROGRAMS))
	@scripts/seeds --build $(BUILD) $(if $(DURATION),--seconds $(DURATION)) $(if $(SEED),--seed $(SEED)) $(SIM)
