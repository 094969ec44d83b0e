# make install and make uninstall. Both touch only files under PREFIX: no user, no configuration and no data.
SBINDIR       ?= $(PREFIX)/sbin
BINDIR        ?= $(PREFIX)/bin
LIBEXECDIR    ?= $(PREFIX)/lib/clockwise
MANDIR        ?= $(PREFIX)/share/man
DOCDIR        ?= $(PREFIX)/share/doc/clockwise
COMPLETIONDIR ?= $(PREFIX)/share/bash-completion/completions
UNITDIR       ?= $(if $(filter /usr,$(PREFIX)),/lib,$(PREFIX)/lib)/systemd/system
SYSUSERDIR    ?= $(PREFIX)/lib/sysusers.d

MANUAL        := $(wildcard docs/*.md)
COMPLETED     := clockwised clockwise-shmdump
UNIT_FILE     := clockwised@.service
BACKUP_UNIT   := clockwise-backup@.service
SYSTEMD_UNITDIRS := /lib/systemd/system /usr/lib/systemd/system /usr/local/lib/systemd/system /etc/systemd/system

# $(call installed_files,ACTION) calls ACTION with a mode, a destination folder and the files that belong there.
define installed_files
$(call $(1),755,$(SBINDIR),$(BUILD)/clockwised)
$(call $(1),755,$(LIBEXECDIR),$(addprefix $(BUILD)/,$(filter-out clockwised,$(PROGRAMS))))
$(call $(1),755,$(BINDIR),$(addprefix $(BUILD)/,$(TOOLS)))
$(call $(1),644,$(UNITDIR),packaging/systemd/$(UNIT_FILE) packaging/systemd/$(BACKUP_UNIT))
$(call $(1),644,$(SYSUSERDIR),packaging/sysusers.d/clockwise.conf)
$(call $(1),644,$(COMPLETIONDIR),packaging/bash-completion/clockwise)
$(call $(1),644,$(MANDIR)/man8,$(wildcard docs/man/*.8))
$(call $(1),644,$(MANDIR)/man1,$(wildcard docs/man/*.1))
$(call $(1),644,$(DOCDIR),$(MANUAL) $(wildcard docs/*.png docs/*.svg) packaging/clockwise.conf.example packaging/main.conf CHANGELOG.md LICENSE)
$(call $(1),644,$(DOCDIR)/internals,$(wildcard docs/internals/*.md))
$(call $(1),644,$(DOCDIR)/monitoring,packaging/monitoring/alerts.yml packaging/monitoring/dashboard.json)
endef
copy_files   = $(Q)install -D -m $(1) -t "$(DESTDIR)$(2)" $(3)
remove_files = $(Q)rm -f $(foreach f,$(notdir $(3)),"$(DESTDIR)$(2)/$(f)")

.PHONY: install uninstall
install: check-headers programs
	$(call installed_files,copy_files)
	$(Q)for name in $(COMPLETED); do ln -sf clockwise "$(DESTDIR)$(COMPLETIONDIR)/$$name" || exit 1; done
	$(Q)sed -i 's|/usr/sbin/|$(SBINDIR)/|' "$(DESTDIR)$(UNITDIR)/$(UNIT_FILE)"
	$(Q)sed -i 's|/usr/bin/|$(BINDIR)/|' "$(DESTDIR)$(UNITDIR)/$(BACKUP_UNIT)"
	$(Q)cd "$(DESTDIR)$(DOCDIR)" && sed -i 's|](\.\./packaging/|](|g' $(notdir $(MANUAL))
	@echo 'Clockwise is installed in $(DESTDIR)$(PREFIX). To start a node, run as root:'
	@echo '    systemd-sysusers $(SYSUSERDIR)/clockwise.conf'
	@echo '    mkdir -p /etc/clockwise'
	@echo '    test -e /etc/clockwise/main.conf || cp $(DOCDIR)/main.conf /etc/clockwise/'
	$(if $(filter $(UNITDIR),$(SYSTEMD_UNITDIRS)),,@echo '    cp $(UNITDIR)/$(UNIT_FILE) /etc/systemd/system/')
	@echo '    systemctl daemon-reload'
	@echo '    systemctl enable --now clockwised@main'
	@echo 'If a node already runs here, restart it now: systemctl restart clockwised@main'

uninstall:
	$(call installed_files,remove_files)
	$(call remove_files,,$(COMPLETIONDIR),$(COMPLETED))
	$(Q)for d in "$(DOCDIR)/internals" "$(DOCDIR)/monitoring" "$(DOCDIR)" "$(LIBEXECDIR)"; do \
	  [ ! -d "$(DESTDIR)$$d" ] || rmdir --ignore-fail-on-non-empty "$(DESTDIR)$$d" || exit 1; done
	@echo 'Clockwise is removed from $(DESTDIR)$(PREFIX). No node was stopped.'
	@echo '/etc/clockwise, the data in /var/lib/clockwise and the user clockwise are kept.'
