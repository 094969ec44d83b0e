# clockwise-httpd's embedded status page, and the tests that need Prometheus or Chromium (tests/monitoring).
$(BUILD)/gen/page.c: httpd/page.html
	@mkdir -p $(@D)
	$(Q){ echo 'const unsigned char httpd_page[] = {'; od -An -v -tu1 $< | sed 's/[0-9][0-9]*/&,/g'; echo '0};'; } > $@

$(BUILD)/clockwise-httpd: $(call objects,$(BUILD)/gen/page.c)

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
