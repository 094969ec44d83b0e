# The manual as a site (mkdocs.yml). It needs Debian's MkDocs, whatever other one is on the PATH.
.PHONY: docs test-docs
docs:
	@scripts/install-deps --docs
	$(Q)PYTHONDONTWRITEBYTECODE=1 /usr/bin/mkdocs build
	@echo 'Open file://$(abspath build/docs/index.html) in a browser.'

test-docs: docs
	@scripts/install-deps --browser
	@PYTHONPATH=tests/integration/lib:tests/monitoring tests/site/browse.py
