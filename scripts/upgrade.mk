# make test-upgrade: a rolling upgrade from the last release (tests/upgrade). The release's sources come from git, and
# its own Makefile builds them once, into build/release-COMMIT.
RELEASE     := 89ce40b
RELEASE_DIR := build/release-$(RELEASE)

# The release's Makefile appends to the flag variables, so it must not inherit them from our command line. WARN= removes
# its -Werror. Its LIBS are replaced by those that pkg-config found.
$(RELEASE_DIR)/built: | check-headers
	@git cat-file -e '$(RELEASE)^{commit}' 2>/dev/null || { \
	  echo "commit $(RELEASE) is missing: make test-upgrade needs a full clone (git fetch --unshallow)" >&2; exit 1; }
	@echo "  MAKE  release $(RELEASE)"
	$(Q)rm -rf $(@D) && mkdir -p $(@D) && git archive $(RELEASE) | tar -x -C $(@D)
	$(Q)MAKEFLAGS= CC='$(CC) $(CPPFLAGS) $(PC_CFLAGS)' make -s -j2 -C $(@D) V=1 SAN= LTO= WARN= LIBS='$(LIBS)' \
	  $(addprefix build/,clockwised clockwise-worker clockwise-gossipd clockwise-antientropyd clockwise-shmdump)
	@touch $@

.PHONY: test-upgrade
test-upgrade: deps
	@$(MAKE) --no-print-directory -j2 programs
	@$(MAKE) --no-print-directory $(RELEASE_DIR)/built
	@CLOCKWISE_RELEASE=$(abspath $(RELEASE_DIR)) scripts/test $(BUILD) upgrade
