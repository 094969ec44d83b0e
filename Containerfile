# An image of one Clockwise node, installed from the Debian package. See docs/install.md.
ARG BASE=docker.io/library/debian:12-slim

FROM $BASE AS build
ARG DEB_BUILD_OPTIONS
COPY . /src
WORKDIR /src
RUN scripts/install-deps --deb && make deb

FROM $BASE
COPY --from=build /src/build/clockwise_*.deb /tmp/
COPY packaging/container/entrypoint /usr/local/bin/clockwise-entrypoint
# The user has a fixed ID, so that every image can open the volumes of the one before. Any other user may write the volume
# through group 0, which container engines give to an unknown user.
RUN groupadd --gid 7379 clockwise \
 && useradd --uid 7379 --gid 7379 --home-dir /var/lib/clockwise --shell /usr/sbin/nologin clockwise \
 && install -d -o clockwise -g 0 -m 770 /var/lib/clockwise \
 && apt-get update \
 && apt-get install -y --no-install-recommends systemd-standalone-sysusers ca-certificates rclone redis-tools /tmp/clockwise_*.deb \
 && rm -rf /tmp/clockwise_*.deb /var/lib/apt/lists/*
# An import spools to TMPDIR, and the root file system may be read-only.
ENV STATE_DIRECTORY=/var/lib/clockwise/main RUNTIME_DIRECTORY=/dev/shm/clockwise TMPDIR=/var/lib/clockwise
USER 7379:7379
VOLUME /var/lib/clockwise
# Redis's own configuration file has "dir ./".
WORKDIR /var/lib/clockwise
EXPOSE 7378 7379
# Exit status 1 means DEGRADED: the node still serves. The password in the environment may be outdated.
HEALTHCHECK --interval=10s --start-period=60s CMD \
    key() { sed -n "s/^$1 = //p" "$RUNTIME_DIRECTORY/effective.conf"; }; port=$(key port); \
    CLOCKWISE_SECRET=$([ "$(key secret_login)" = yes ] && key secret) clockwise -p "${port:-7379}" --secret-login health || [ $? = 1 ]
ENTRYPOINT ["clockwise-entrypoint"]
