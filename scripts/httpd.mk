# The tests that need Prometheus or Chromium (tests/monitoring).
.PHONY: test-monitoring test-page screenshot
test-monitoring:
	@scripts/install-deps --monitoring
	@$(MAKE) --no-print-directory -j2 programs
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/monitoring/prometheus.py

test-page:
	@scripts/install-deps --browser
	@$(MAKE) --no-print-directory -j2 programs
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/monitoring/page.py

screenshot:
	@scripts/install-deps --browser
	@$(MAKE) --no-print-directory -j2 programs
	@CLOCKWISE_BUILD=$(abspath $(BUILD)) tests/monitoring/screenshot.py docs/status-page.png
