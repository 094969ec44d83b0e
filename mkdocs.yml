# The manual as a site: make docs. scripts/site/hooks.py renders the pages and checks their links.
site_name: Clockwise
site_dir: build/docs
strict: true
# The site must work from a folder, without a server or a network.
use_directory_urls: false
theme:
  font: false
  name: material
  custom_dir: scripts/site/theme
  icon: {logo: material/clock-outline}
  features: [navigation.tabs, navigation.tabs.sticky]
extra_css: [manual.css]
hooks: [scripts/site/hooks.py]
plugins:
  - search: {separator: '[\s\-/|,:=()\[\]]+'}

nav:
  - Start:
      - Overview: index.md
      - replace-redis.md
      - Sessions in two data centres: sessions.md
      - tutorial.md
      - install.md
      - production.md
  - Develop:
      - consistency.md
      - differences.md
      - libraries.md
      - clients.md
      - sentinel.md
      - errors.md
      - scripts.md
      - caches.md
      - durability.md
      - coordination.md
  - Operate:
      - operations.md
      - kubernetes.md
      - security.md
      - migration.md
      - backup.md
      - unattended-backups.md
      - monitoring.md
      - health.md
      - troubleshooting.md
      - shards.md
      - datacenters.md
      - failover.md
      - upgrading.md
      - changelog.md
  - Reference:
      - commands.md
      - configuration.md
      - limits.md
      - performance.md
      - info.md
      - metrics.md
      - glossary.md
      - clockwise(1): man/clockwise.1.md
      - clockwised(8): man/clockwised.8.md
      - clockwise-shmdump(1): man/clockwise-shmdump.1.md
      # The hooks append the pages of docs/internals/.
      - Internals:
          - internals/architecture.md
          - internals/contributing.md
          - internals/benchmarks.md
