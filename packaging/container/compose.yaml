# Three Clockwise nodes on one machine, with front ports 7101 to 7103 on 127.0.0.1. See docs/install.md.
name: clockwise

x-node: &node
  build:
    context: ../..
    dockerfile: Containerfile
  environment:
    CLOCKWISE_PASSWORD: ${CLOCKWISE_PASSWORD:?set the password for clients}
    CLOCKWISE_SECRET: ${CLOCKWISE_SECRET:?set the secret that the nodes share}
    CLOCKWISE_PROFILE: ${CLOCKWISE_PROFILE:-dynamo}
    CLOCKWISE_SEEDS: db1:17379, db2:17379, db3:17379
    # The nodes share the machine's CPUs.
    CLOCKWISE_CONFIG: |
      [node]
      workers = 1
      cpu_pin = no
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  ulimits:
    nofile: 65536

services:
  db1:
    <<: *node
    hostname: db1
    ports: ["127.0.0.1:7101:7379"]
    volumes: ["db1:/var/lib/clockwise"]
  db2:
    <<: *node
    hostname: db2
    ports: ["127.0.0.1:7102:7379"]
    volumes: ["db2:/var/lib/clockwise"]
  db3:
    <<: *node
    hostname: db3
    ports: ["127.0.0.1:7103:7379"]
    volumes: ["db3:/var/lib/clockwise"]

volumes:
  db1:
  db2:
  db3:
