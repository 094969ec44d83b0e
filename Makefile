# Clockwise. GNU make, no configure step. `make help` lists the goals.
#
# The *.c files of a folder and its sub-folders are found by wildcard. A process folder becomes the
# program build/<name>; all shared folders become build/libclockwise.a; a process folder's files other
# than main.c are linked into its program and into the unit tests that name it (<folder>_*.c).
VERSION  := 0.6.0
PREFIX   ?= /usr/local
DESTDIR  ?=
SAN      ?=
SEEDS    ?= 1-200
STATES   ?= 2000

# A comma, for where one would separate arguments.
, := ,
BUILD    := build$(if $(SAN),/$(subst $(,),-,$(SAN)))
ifeq ($(origin CC),default)
CC       := $(shell scripts/compiler)
endif
# The code relies on an initialiser to clear a whole union, and the padding of a structure. Clang always does that.
ZERO_INIT := $(if $(findstring clang,$(shell $(CC) --version 2>/dev/null)),,-fzero-init-padding-bits=all)
STANDARD := -std=gnu23 $(ZERO_INIT)
V        ?=
Q        := $(if $(V),,@)
PKG_CONFIG ?= pkg-config

# CFLAGS, CPPFLAGS, LDFLAGS and LDLIBS belong to the user. The rules use the ALL_ variables, which add what the code needs.
# WERROR=1 turns warnings into errors. It is off by default, because a newer compiler finds new warnings.
# Unless the user sets CFLAGS, the folders that most requests pass through get HOT_CFLAGS too.
# OPTIMIZE_HOT=1 asks for that in any case.
# QUICK=1 builds in a third of the time, and the programs are slower. It has no effect once a full build has begun, which
# FULL_MARK records. A full build replaces all objects that are older than that file.
FULL_MARK := $(if $(SAN),,$(BUILD)/full-build)
IS_QUICK := $(and $(filter-out 0,$(QUICK)),$(FULL_MARK),$(if $(wildcard $(FULL_MARK)),,yes))
OPTIMIZE_HOT := $(filter undefined,$(origin CFLAGS)$(SAN)$(IS_QUICK))
HOT_CFLAGS := $(if $(OPTIMIZE_HOT),-O3 -fno-tree-vectorize -fomit-frame-pointer)
HOT      := base core/catalog core/command $(addprefix core/linearizable/,data collection rows group dispatch) store/group store/lmdb store/runs \
            $(addprefix core/available/,large object pages update) \
            $(addprefix core/linearizable/group/,link leader forwarder replica set) \
            $(addprefix workers/,available/order available/scan batch catalog client connection dispatch \
              linearizable/database linearizable/group resp services table)
# With sanitizers, -O1 halves the compile time, and -Og saves another third. More pays only where the tests spend their time.
SAN_WARM := $(if $(SAN),store% $(if $(filter thread,$(SAN)),shm,core%))
OPTIMIZE  = $(if $(SAN)$(IS_QUICK),$(if $(filter base core/ring,$(<D)),-O2,$(if $(filter $(SAN_WARM),$(<D)),-O1,-Og)),-O2)
DEBUG_INFO ?= $(if $(IS_QUICK),-g1,-g)
CFLAGS   ?= $(OPTIMIZE) $(DEBUG_INFO)
WERROR   ?=
WARN     := -Wall -Wextra $(if $(filter-out 0,$(WERROR)),-Werror) -Wshadow -Wstrict-prototypes -Wmissing-prototypes -Wvla
ifneq ($(SAN),)
MODE_CFLAGS  := -fsanitize=$(SAN) -fno-sanitize-recover=all
MODE_LDFLAGS := -fsanitize=$(SAN)
else ifneq ($(IS_QUICK),)
MODE_CFLAGS  := -fno-strict-aliasing
else
# The worker is optimised across files; LTO= turns that off. Objects keep their machine code as well,
# so that all else links at once; a compiler that cannot do both goes without.
LTO      := -flto -ffat-lto-objects -fno-strict-aliasing
ifneq ($(and $(LTO),$(shell $(CC) -Werror $(LTO) -S -x c -o - /dev/null >/dev/null 2>&1 && echo yes)),)
MODE_CFLAGS  := $(LTO)
MODE_LDFLAGS  = $(if $(filter %/clockwise-worker,$@),-flto=auto,-fno-lto)
endif
endif

# $(call module,NAMES): the first of these modules that pkg-config knows.
# $(call libraries,MODULE,FALLBACK): its linker flags, or FALLBACK for a library without a .pc file.
module    = $(firstword $(shell for m in $(1); do $(PKG_CONFIG) --exists $$m 2>/dev/null && echo $$m; done))
libraries = $(if $(1),$(shell $(PKG_CONFIG) --libs $(1)),$(2))

PC_LMDB    := $(call module,lmdb)
PC_MSGPACK := $(call module,msgpack-c msgpack)
PC_INIH    := $(call module,inih)
PC_OPENSSL := $(call module,openssl)
PC_LUA     := $(strip $(call module,lua5.1-cjson) $(call module,lua5.1-bitop) $(call module,lua5.1))
PC_EVENT   := $(call module,libevent)
PC_ZLIB    := $(call module,zlib)
PC_ZSTD    := $(call module,libzstd)
PC_CMOCKA  := $(call module,cmocka)
PC_NGHTTP2 := $(call module,libnghttp2)
PC_ALL     := $(strip $(PC_LMDB) $(PC_MSGPACK) $(PC_INIH) $(PC_OPENSSL) $(PC_LUA) $(PC_EVENT) $(PC_CMOCKA) $(PC_NGHTTP2) \
              $(PC_ZLIB) $(PC_ZSTD) $(call module,libxxhash))
PC_CFLAGS  := $(if $(PC_ALL),$(shell $(PKG_CONFIG) --cflags $(PC_ALL)))
BASE_LIBS  := $(call libraries,$(PC_LMDB),-llmdb) $(call libraries,$(PC_MSGPACK),-lmsgpackc) $(call libraries,$(PC_ZSTD),-lzstd) \
              $(call libraries,$(PC_INIH),-linih) $(call libraries,$(PC_OPENSSL),-lssl -lcrypto)
LUA_LIBS   := $(call libraries,$(PC_LUA),-llua5.1-cjson -llua5.1-bitop -llua5.1)
# Only a static Lua can be made to hash whole strings (workers/script/script_string.h).
LUA_ARCHIVES := $(foreach l,$(filter -llua%,$(LUA_LIBS)),$(shell $(CC) -print-file-name=$(l:-l%=lib%.a) 2>/dev/null))
LUA_STATIC := $(if $(filter-out /%,$(LUA_ARCHIVES)),,-Xlinker --wrap=luaS_newlstr -u __wrap_luaS_newlstr $(LUA_ARCHIVES))
SCRIPT_LIBS := $(or $(LUA_STATIC),$(LUA_LIBS))
EVENT_LIBS := $(call libraries,$(PC_EVENT),-levent)
ZLIB_LIBS  := $(call libraries,$(PC_ZLIB),-lz)
# $(call links,FOLDER,ARCHIVE) is not empty if the target of the running rule is made from either.
links       = $(findstring $(1)/,$^)$(filter %/$(2),$^)
LIBS        = $(BASE_LIBS) $(if $(call links,workers/script,libworkers.a),$(SCRIPT_LIBS)) \
              $(if $(call links,httpd,libhttpd.a),$(EVENT_LIBS)) $(if $(call links,tools/move,libtools.a),$(ZLIB_LIBS)) -lm $(LDLIBS)
TEST_LIBS  := $(call libraries,$(PC_CMOCKA),-lcmocka)

ALL_CPPFLAGS = -I. -D_GNU_SOURCE -DCLOCKWISE_VERSION='"$(VERSION)"' $(CPPFLAGS) $(PC_CFLAGS)
ALL_CFLAGS   = $(STANDARD) -fno-omit-frame-pointer -pthread $(WARN) $(MODE_CFLAGS) $(CFLAGS)
ALL_LDFLAGS  = -pthread $(CFLAGS) $(MODE_LDFLAGS) $(LDFLAGS)

SHARED   := base core ipc shm conf store
LIB      := $(BUILD)/libclockwise.a
HEADERS  := ini.h:libinih-dev lmdb.h:liblmdb-dev msgpack.h:libmsgpack-dev xxhash.h:libxxhash-dev openssl/evp.h:libssl-dev \
            lua.h:liblua5.1-0-dev lua-cjson.h:lua-cjson-dev lua-bitop.h:lua-bitop-dev event2/http.h:libevent-dev zlib.h:zlib1g-dev zstd.h:libzstd-dev

objects   = $(patsubst %.c,$(BUILD)/obj/%.o,$(1))
folder    = $(sort $(foreach d,$(1),$(wildcard $(d)/*.c $(d)/*/*.c $(d)/*/*/*.c $(d)/*/*/*/*.c $(d)/*/*/*/*/*.c)))
body      = $(filter-out %/main.c,$(call folder,$(1)))
lib_src  := $(foreach d,$(SHARED),$(call folder,$(d)))

PROGRAMS := clockwised clockwise-worker clockwise-gossipd clockwise-antientropyd clockwise-httpd clockwise-committer
clockwised_DIR              := supervisor
clockwise-worker_DIR        := workers
clockwise-gossipd_DIR       := gossipd
clockwise-antientropyd_DIR  := antientropyd
clockwise-httpd_DIR         := httpd
clockwise-committer_DIR     := committer
# tools/clockwise.c is the program build/clockwise, tools/NAME.c the program build/clockwise-NAME;
# tools/lib_*.c and the sub-folders of tools are linked into those that use them.
TOOLS    := clockwise $(patsubst tools/%.c,clockwise-%,$(filter-out tools/lib_% tools/clockwise.c,$(wildcard tools/*.c)))
BENCHES  := $(patsubst tests/bench/%.c,%,$(wildcard tests/bench/bench-*.c))
UNIT_SRC := $(call folder,tests/unit)
UNIT     := $(patsubst %.c,$(BUILD)/tests/%,$(notdir $(UNIT_SRC)))

.DELETE_ON_ERROR:
.SECONDARY:
.SUFFIXES:
.PHONY: all programs units help deps check-headers check-test-headers cppflags lint lint-deep test test-asan test-asan-units test-tsan test-units asan sim crash bench figures fuzz demo install clean format

all: programs units $(addprefix $(BUILD)/,sim gossip-sim $(BENCHES)) extra

programs: $(addprefix $(BUILD)/,$(PROGRAMS) $(TOOLS))

# Some unit tests start the programs.
units: programs $(UNIT)

.PHONY: extra
extra:

help:
	@echo 'make               build the programs, tests and benchmarks into build/'
	@echo 'make programs      build only the server and its tools'
	@echo 'make demo          install missing packages, start three nodes, use them, kill one, stop them'
	@echo 'make test          install missing packages, build, run the unit tests, simulator seeds and a scenario for each feature'
	@echo 'make check         run the other integration tests and short runs of the campaigns'
	@echo 'make test-all      run every campaign that CI leaves out, or CAMPAIGNS="A B"; it resumes, after a fix with SINCE=COMMIT'
	@echo 'make test-long     run the tests of large values, collections and queues'
	@echo 'make test-part     run three minutes of the long tests and campaigns, chosen by the commit or by PART=N'
	@echo 'make test-defaults run a scenario for each feature alone, on a real disk, with the default timeouts'
	@echo 'make test-datacenters  run only the tests with several data centres'
	@echo 'make test-upgrade  build the earlier releases from git and upgrade or migrate a cluster of each, or of UPGRADE_FROM="6 7" or =recent'
	@echo 'make test-backup   back up and restore clusters while nodes fail and the ring changes'
	@echo 'make test-apps     install real libraries (BullMQ, Sidekiq, Celery and others) and run them on three nodes'
	@echo 'make test-differential  compare replies with redis-server for ROUNDS=N seeds, from SEED=N on'
	@echo 'make record-valkey record the replies of valkey-server 9 for the tests on machines without it'
	@echo 'make test-monitoring  check the metrics, alert rules and dashboard with promtool'
	@echo 'make test-page     test the status page in Chromium; make screenshot renews docs/status-page.png'
	@echo 'make docs          install missing packages, build the manual as a site with search into build/docs'
	@echo 'make test-docs     test that site and its search in Chromium'
	@echo 'make lint          check formatting, includes and linked symbols; run clang-tidy, flake8, mypy, ShellCheck and ESLint'
	@echo 'make lint-deep     run the deep analysis of clang-tidy on the whole product, and not only on the files that changed last'
	@echo 'make sim           run the simulator over SEEDS=A-B (default $(SEEDS))'
	@echo 'make seeds         run new seeds in random modes for DURATION seconds (default 60); SIM=mergeable selects a simulator'
	@echo 'make crash         test the storage engine against STATES=N power cuts (default $(STATES))'
	@echo 'make soak          inject random faults into one data centre, then two, each for SECONDS=N (default 60); SEED=N repeats it'
	@echo 'make rehearsal     restart, wipe, add, split and restore under load, with SIZE=2gb in each kind of database'
	@echo 'make bench         run the benchmarks'
	@echo 'make figures       measure the published figures and rewrite them in the manual; CASES="A B" repeats some'
	@echo 'make fuzz          run each fuzz target for FUZZ_SECONDS=N'
	@echo 'make asan          build with ASan and UBSan; test-asan runs all tests so, test-asan-units the unit tests'
	@echo 'make test-tsan     run the threaded unit tests with the thread sanitizer'
	@echo 'make test-arm64    cross-build the unit tests of core/ for arm64, and run them under qemu'
	@echo 'make install       install into DESTDIR and PREFIX (default $(PREFIX)); make uninstall removes it again'
	@echo 'make deb           install missing packages, build the Debian package into build/'
	@echo 'make dist          pack the sources into build/clockwise-$(VERSION).tar.gz'
	@echo 'make test-package  test the package, the operations manual and the image (needs root and a Debian mirror)'
	@echo 'make test-kubernetes  test the Helm chart (also needs Helm and the servers of Kubernetes)'
	@echo 'make demo, test and check build quickly with little optimisation (QUICK=1), unless another goal has built with all of it'
	@echo 'Variables: CC, CFLAGS, CPPFLAGS, LDFLAGS, LDLIBS, PKG_CONFIG; WERROR=1 makes warnings errors; V=1 shows commands'

# $(call require,HEADER:PACKAGE...) names the Debian package of every header that the compiler cannot find.
define require
@missing=; for pair in $(1); do \
  $(CC) $(ALL_CPPFLAGS) $(CFLAGS) -E -include $${pair%%:*} -x c /dev/null >/dev/null 2>&1 || missing="$$missing $${pair##*:}"; done; \
if [ -n "$$missing" ]; then echo "missing Debian packages; run: apt-get install -y$$missing" >&2; exit 1; fi
endef

check-headers:
	@printf '#if __GNUC__ < 16 && __clang_major__ < 22\n#error\n#endif\n' | $(CC) -E -x c - >/dev/null 2>&1 || { \
	  echo 'Clockwise needs GCC 16 or Clang 22, but $(firstword $(CC)) is older or missing; run: scripts/install-deps' >&2; exit 1; }
	@case "$$(echo __SIZEOF_POINTER__ | $(CC) $(CPPFLAGS) $(CFLAGS) -E -P -x c - 2>/dev/null)" in *4) \
	  echo 'Clockwise needs a 64-bit system, because it maps its databases into memory, but $(firstword $(CC)) builds 32-bit programs' >&2; exit 1;; esac
	$(call require,$(HEADERS))

check-test-headers:
	$(call require,cmocka.h:libcmocka-dev)

$(call objects,$(UNIT_SRC)): | check-test-headers

# For scripts/lint.
cppflags:
	@printf '%s\n' $(ALL_CPPFLAGS)

COMPILE_AFTER := $(if $(IS_QUICK),,$(FULL_MARK))
ifneq ($(COMPILE_AFTER),$(wildcard $(COMPILE_AFTER)))
.PHONY: $(FULL_MARK)
$(FULL_MARK):
	@mkdir -p $(@D) && touch $@
endif

$(BUILD)/obj/%.o: %.c $(COMPILE_AFTER) | check-headers
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CC    $<")
	$(Q)$(CC) $(ALL_CPPFLAGS) $(ALL_CFLAGS) $(if $(filter $(HOT),$(<D)),$(HOT_CFLAGS)) -MMD -MP -c -o $@ $<

$(LIB): $(call objects,$(lib_src))
	@rm -f $@
	$(Q)$(AR) rcs $@ $^

define program_rule
$(BUILD)/$(1): $(call objects,$(call folder,$($(1)_DIR))) $(LIB)
	$(if $(V),,@echo "  LD    $$@")
	$(Q)$(CC) $$(ALL_LDFLAGS) -o $$@ $$^ $$(LIBS)
endef
$(foreach p,$(PROGRAMS),$(eval $(call program_rule,$(p))))

# An archive, so that a tool that is run many times a minute does not start with libraries that only others need.
$(BUILD)/libtools.a: $(call objects,$(wildcard tools/lib_*.c tools/*/*.c tools/*/*/*.c))
	@rm -f $@
	$(Q)$(AR) rcs $@ $^

$(BUILD)/clockwise-%: $(BUILD)/obj/tools/%.o $(BUILD)/libtools.a $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

$(BUILD)/clockwise: $(BUILD)/obj/tools/clockwise.o $(BUILD)/libtools.a $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

$(BUILD)/bench-%: $(BUILD)/obj/tests/bench/bench-%.o $(LIB)
	$(if $(V),,@echo "  LD    $@")
	$(Q)$(CC) $(ALL_LDFLAGS) -o $@ $^ $(LIBS)

# A unit test named FOLDER_subject.c is linked with that process folder's files (without main.c), and
# of these with what it uses only: they come as an archive.
define body_rule
$(BUILD)/lib$(1).a: $(call objects,$(call body,$(1)))
	@rm -f $$@
	$(Q)$(AR) rcs $$@ $$^
endef
BODIES := supervisor workers gossipd antientropyd httpd
$(foreach d,$(BODIES),$(eval $(call body_rule,$(d))))

# These tests show that a layer needs none of the folders above it, so they get the other objects in place of the library.
core_group_alone_LIB := $(call objects,$(filter-out $(patsubst %,core/linearizable/%/%,copy shard follower dispatch),$(call folder,base core)))
core_large_alone_LIB := $(call objects,$(filter-out $(patsubst %,core/available/%/%,quorum handoff coord antientropy),$(call folder,base core)))

# These inject bugs, which only the simulator's objects have.
core_catalog_order_sim_LIB := $(patsubst %.c,$(BUILD)/obj-sim/%.o,$(call folder,core/catalog)) $(LIB)
core_data_restore_LIB := $(patsubst %,$(BUILD)/obj-sim/core/linearizable/%.o,value/data_restore data/data_key data/data_sweep) $(LIB)

# The tests of the client side replace the two protocols by fakes: see tests/unit/kit/fake_engine.h.
FAKE_LDFLAGS := $(patsubst %,-Xlinker --wrap=%,$(shell sed -n 's/^WRAPS(\(.*\));$$/\1/p' tests/unit/kit/fake_engine.h))
FAKE_TESTS   := $(basename $(notdir $(shell grep -lE '(fake_engine|cmd_kit|database_kit)\.h' tests/unit/workers/*.c)))

define unit_rule
$(BUILD)/tests/$(1): $(call objects,$(filter %/$(1).c,$(UNIT_SRC))) $(patsubst %,$(BUILD)/lib%.a,$(filter $(firstword $(subst _, ,$(1))),$(BODIES) tools)) $(or $($(1)_LIB),$(LIB))
	@mkdir -p $$(@D)
	$(if $(V),,@echo "  LD    $$@")
	$(Q)$(CC) $$(ALL_LDFLAGS) $(if $(filter $(1),$(FAKE_TESTS)),$(FAKE_LDFLAGS)) -o $$@ $$^ $$(TEST_LIBS) $$(LIBS)
endef
$(foreach t,$(notdir $(UNIT)),$(eval $(call unit_rule,$(t))))

deps:
	@scripts/install-deps

test: deps
	@$(MAKE) --no-print-directory -j2 QUICK=1 all
	@scripts/test $(BUILD)

.PHONY: check ci-builds test-all test-long test-part test-defaults test-datacenters tsan-units
check:
	@scripts/install-deps --check
	@$(MAKE) --no-print-directory -j2 QUICK=1 all fuzz-drivers
	@scripts/test $(BUILD) check

# .ci/run builds these while the first tests run.
# The ordinary build has checked the warnings. gold links the unit tests in less than half the time.
ci-builds: releases
	@$(MAKE) --no-print-directory WERROR= tsan-units
	@$(MAKE) --no-print-directory -j2 WERROR= SAN=address,undefined chosen-units \
	  LDFLAGS='$(if $(shell command -v ld.gold),-fuse-ld=gold) $(LDFLAGS)'

test-all: export DEBUG_INFO = -g1
test-all: deps
	@$(MAKE) --no-print-directory -j2 all
	@scripts/test-all $(SINCE:%=--since %) $(CAMPAIGNS)

test-datacenters: deps
	@$(MAKE) --no-print-directory -j2 all
	@scripts/test $(BUILD) integration --only datacenters/

test-long:
	@scripts/install-deps --check
	@$(MAKE) --no-print-directory -j2 all
	@TEST_JOBS=2 scripts/test $(BUILD) long

# CI runs one part. Unless PART is set, the commit's hash chooses it.
test-part:
	@scripts/install-deps --check
	@$(MAKE) --no-print-directory -j2 all
	@TEST_JOBS=1 scripts/test $(BUILD) long sample --part $(or $(PART),$$((0x0$$(git rev-parse HEAD | cut -c-7))))

test-defaults: deps
	@$(MAKE) --no-print-directory -j2 all
	@scripts/test $(BUILD) defaults

.PHONY: chosen-units
chosen-units: programs $(filter-out $(UNITS_LEFT_OUT:%=$(BUILD)/tests/%),$(UNIT))

test-units: chosen-units
	@scripts/test $(BUILD) unit $(UNITS_LEFT_OUT:%=--without unit/%)

asan:
	@$(MAKE) --no-print-directory -j2 SAN=address,undefined all

# THIRD=1 keeps a third of the scripts of make check. The version chooses it, so a run after a fix takes the same third.
OTHER_THIRDS = $(shell scripts/test check --list | awk '/^integration/ && ++n % 3 != $(word 2,$(subst ., ,$(VERSION))) % 3')

test-asan: asan
	@scripts/test build/address-undefined unit sim integration $(addprefix --without ,$(WITHOUT) $(if $(THIRD),$(OTHER_THIRDS)))

test-asan-units:
	@$(MAKE) --no-print-directory -j2 SAN=address,undefined test-units

# Those whose code runs in several threads, or in processes that share memory. store_faults has its own malloc,
# shm_dump starts a program.
TSAN_TESTS ?= $(filter-out store_faults shm_dump,$(filter store_% shm_%,$(notdir $(UNIT))))

tsan-units:
	@$(MAKE) --no-print-directory -j2 SAN=thread $(addprefix build/thread/tests/,$(TSAN_TESTS))

test-tsan: tsan-units
	@TSAN_OPTIONS="halt_on_error=1 die_after_fork=0 allocator_may_return_null=1" scripts/test build/thread unit

sim: $(BUILD)/sim
	$(BUILD)/sim --seeds $(SEEDS)

demo:
	@scripts/install-deps --demo
	@scripts/progress $(MAKE) --no-print-directory -j2 QUICK=1 programs
	@scripts/demo

lint:
	@scripts/install-deps --lint
	@scripts/lint --all

lint-deep:
	@scripts/install-deps --lint
	@scripts/lint deep

format:
	clang-format -i $$(git ls-files '*.c' '*.h')

bench: all
	@scripts/bench

figures: programs $(BUILD)/bench-load $(BUILD)/bench-slow-disk
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) scripts/figures $(CASES)

clean:
	rm -rf build

-include $(wildcard scripts/*.mk)
-include $(shell find $(BUILD)/obj -name '*.d' 2>/dev/null)
