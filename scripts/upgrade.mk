# make test-upgrade: a rolling upgrade from the last release, and a migration from each (tests/upgrade). A release's sources come
# from git, and its own Makefile builds them once, into build/release-COMMIT. The number is the newest protocol that it speaks.
RELEASE_2 := 89ce40b
RELEASE_3 := 3f904e2
RELEASE_4 := a2ba073
RELEASE_5 := 66eaa3c
RELEASE_6 := 347237b
RELEASE_7 := 8f7a61e
RELEASE_8 := 1cd680e
RELEASE_9 := 80946d99
RELEASE_10 := 611e4424
RELEASES  := 2 3 4 5 6 7 8 9 10

# The releases to build and test: some of these numbers, "last", "recent" for the last two, or "all".
UPGRADE_FROM ?= all
RELEASES_all    := $(RELEASES)
RELEASES_last   := $(lastword $(RELEASES))
RELEASES_recent := $(lastword $(filter-out $(lastword $(RELEASES)),$(RELEASES))) $(lastword $(RELEASES))
CHOSEN_RELEASES  = $(foreach n,$(or $(UPGRADE_FROM),all),$(or $(RELEASES_$(n)),$(filter $(n),$(RELEASES)), \
                     $(error UPGRADE_FROM: there is no release $(n); choose from $(RELEASES) last recent all)))

RELEASE_PROGRAMS := clockwised clockwise-worker clockwise-gossipd clockwise-antientropyd clockwise-shmdump
# The releases whose backups are tested.
$(foreach n,$(filter-out 2,$(RELEASES)),build/release-$(RELEASE_$(n))/built): RELEASE_PROGRAMS += clockwise
build/release-$(RELEASE_10)/built: RELEASE_PROGRAMS += clockwise-committer

# Unpack the commit that is the rule's stem into the target's folder.
define unpack_release
@git cat-file -e '$*^{commit}' 2>/dev/null || { \
  echo "commit $* is missing: the upgrade tests need a full clone (git fetch --unshallow)" >&2; exit 1; }
@echo "  MAKE  release $*"
$(Q)rm -rf $(@D) && mkdir -p $(@D) && git archive $* | tar -x -C $(@D)
endef

# A release's Makefile may append to the flag variables, so it must not inherit them from our command line. WARN= removes
# its -Werror. Its LIBS are replaced by those that pkg-config found. -O0 saves most of the time.
build/release-%/built: | check-headers
	$(unpack_release)
	$(Q)MAKEFLAGS= CC='$(CC) $(ZERO_INIT) $(CPPFLAGS) $(PC_CFLAGS)' CFLAGS=-O0 make -s -j2 -C $(@D) V=1 SAN= LTO= WARN= \
	  LIBS='$(BASE_LIBS) $(LUA_LIBS) $(ZLIB_LIBS) -lm $(LDLIBS)' \
	  $(addprefix build/,$(RELEASE_PROGRAMS))
	@touch $@

.PHONY: releases test-upgrade
releases: $(foreach n,$(CHOSEN_RELEASES),build/release-$(RELEASE_$(n))/built)

test-upgrade: deps
	@$(MAKE) --no-print-directory -j2 programs
	@$(MAKE) --no-print-directory releases
	@$(foreach n,$(CHOSEN_RELEASES),CLOCKWISE_RELEASE_$(n)=$(abspath build/release-$(RELEASE_$(n)))) scripts/test $(BUILD) upgrade \
	  $(if $(filter-out $(CHOSEN_RELEASES),$(RELEASES)),$(CHOSEN_RELEASES:%=--only upgrade/from-%))
