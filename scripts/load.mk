# The load generator of scripts/bench. etcd's protocol needs nghttp2; without it the rest is built.
LOAD_OBJ  := $(call objects,$(sort $(wildcard tests/load/*.c)))
LOAD_ETCD := $(shell $(CC) $(ALL_CPPFLAGS) $(CFLAGS) -E -include nghttp2/nghttp2.h -x c /dev/null >/dev/null 2>&1 && echo yes || echo no)
LOAD_LIBS := $(if $(filter yes,$(LOAD_ETCD)),$(call libraries,$(PC_NGHTTP2),-lnghttp2))

# Installing or removing nghttp2 changes no file that make knows. This file records it, so that etcd.c is rebuilt.
.PHONY: load-probe
$(BUILD)/load-etcd: load-probe
	@mkdir -p $(@D)
	@[ "$$(cat $@ 2>/dev/null)" = $(LOAD_ETCD) ] || echo $(LOAD_ETCD) >$@

$(call objects,tests/load/etcd.c): $(BUILD)/load-etcd
$(call objects,tests/load/etcd.c): ALL_CPPFLAGS += $(if $(filter yes,$(LOAD_ETCD)),-DLOAD_HAS_NGHTTP2)

$(BUILD)/bench-load: $(LOAD_OBJ) $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS) $(LOAD_LIBS)

extra: $(BUILD)/bench-load
