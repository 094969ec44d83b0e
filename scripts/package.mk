# make dist, make deb, make test-package and make test-kubernetes. Only the packages of earlier releases need git.
DIST_NAME := clockwise-$(VERSION)
DIST      := build/$(DIST_NAME).tar.gz
DEB_WORK  := build/deb

# In a clone, the files that git tracks. In an unpacked tarball, all files but the output of builds and tests.
list_sources = { [ -e .git ] && git ls-files -z; } || \
  find . \( -path ./build -o -path ./.git -o -path ./.demo -o -name __pycache__ -o -name node_modules -o -name .env \) -prune -o \
    ! -type d -printf '%P\0'

.PHONY: dist deb test-package test-kubernetes
# The tarball depends only on the files' contents: owners, modes, order and times are fixed.
dist:
	@mkdir -p build
	$(Q)($(list_sources)) | LC_ALL=C sort -z | tar --create --file=$(DIST) --use-compress-program='gzip -n' \
	  --owner=0 --group=0 --numeric-owner --mode=u+w,go-w,a+rX --transform='s,^,$(DIST_NAME)/,S' \
	  --mtime="$$(sed -n '/^ -- /{s/.*>  //p;q}' debian/changelog)" --null --files-from=-
	@echo $(DIST)

# The package is built from the tarball, because dpkg-buildpackage cleans its source tree and writes to the parent folder.
deb: dist
	@head -n 1 debian/changelog | grep -qF '($(VERSION))' || { echo 'add version $(VERSION) to debian/changelog' >&2; exit 1; }
	@scripts/install-deps --deb
	$(Q)rm -rf $(DEB_WORK) build/clockwise*.deb && mkdir -p $(DEB_WORK) && tar -xf $(DIST) -C $(DEB_WORK)
	@echo '  DEB   $(DIST_NAME), log in $(DEB_WORK)/log'
	$(Q)cd $(DEB_WORK)/$(DIST_NAME) && MAKEFLAGS= dpkg-buildpackage --build=binary --no-sign >../log 2>&1 || \
	  { tail -n 40 ../log >&2; exit 1; }
	$(Q)mv $(DEB_WORK)/*.deb build/
	@echo 'To install it, run as root: apt-get install' ./build/clockwise_*.deb

# A release builds its own package, once and without optimisation. A tarball has no history, and so no such package.
RELEASED_DEBS = $(if $(wildcard .git),$(foreach n,$(RELEASES_recent),build/deb-$(RELEASE_$(n))/clockwise_released.deb))

build/deb-%/clockwise_released.deb:
	$(unpack_release)
	$(Q)MAKEFLAGS= DEB_BUILD_OPTIONS="noopt nostrip $$DEB_BUILD_OPTIONS" DEB_CFLAGS_APPEND='-g0 $(ZERO_INIT)' \
	  WERROR= make -s -C $(@D) deb >/dev/null
	$(Q)mv $(@D)/build/clockwise_*.deb $@

test-package: deb
	@scripts/install-deps --package
	@$(if $(RELEASED_DEBS),$(MAKE) -s $(RELEASED_DEBS))
	@export PYTHONPATH=tests/integration/lib:tests/integration/backup:tests/upgrade; \
	  tests/package/package.py build/clockwise_*.deb $(DIST); status=$$?; \
	  tests/package/operations.py build/clockwise_*.deb || status=1; \
	  $(if $(RELEASED_DEBS),tests/package/upgrade.py $(RELEASED_DEBS) build/clockwise_*.deb, \
	    echo 'skip the upgrade from the last release: its sources are only in a git clone') || status=1; \
	  tests/package/build_image.py build/clockwise_*.deb && tests/package/image.py && exit $$status

# Debian lacks these. conda-forge has them in kubernetes-helm, kubernetes-client, kubernetes-server and seaweedfs.
KUBERNETES_PROGRAMS := helm kubectl kube-apiserver kube-controller-manager kube-scheduler weed

test-kubernetes:
	@for p in $(KUBERNETES_PROGRAMS); do command -v $$p >/dev/null || { echo "put $$p on PATH: see CONTRIBUTING.md" >&2; exit 1; }; done
	@scripts/install-deps --kubernetes
	@export PYTHONPATH=tests/integration/lib; tests/package/build_image.py && tests/package/chart.py
