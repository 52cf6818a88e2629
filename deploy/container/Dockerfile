# RingMQ with the commands, user, paths and ports of Apache RocketMQ's image. See docs/operating/containers.md.
#   In a clone:              docker build -f deploy/container/Dockerfile -t ringmq .
#   In the unpacked archive: docker build -f container/Dockerfile -t ringmq .
ARG BUILDER=rust:1.100.1-slim-bookworm
ARG BASE=debian:bookworm-slim

FROM $BUILDER AS files
ARG RINGMQ_COMMIT
WORKDIR /source
COPY . .
RUN set -e; \
    if [ -f Cargo.toml ]; then \
        cargo build --release --locked --package ringmq --bins; \
        sh deploy/assemble target/release /ringmq; \
        cp -R deploy/container LICENSE /ringmq; \
        rm -r target; \
    else \
        mkdir /ringmq; \
        cp -R bin conf container lib LICENSE /ringmq; \
    fi; \
    ln -s ../container/entrypoint /ringmq/bin/docker-entrypoint.sh; \
    ln -s ../container/jps /ringmq/bin/jps; \
    cp /ringmq/bin/runserver.sh /ringmq/bin/java; \
    chmod +x /ringmq/container/entrypoint /ringmq/container/jps; \
    chmod -R a+rX /ringmq

FROM $BASE
# The servers need only the CA certificates. Health checks and start scripts of existing deployments use the rest.
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        ca-certificates curl gettext-base iproute2 net-tools netcat-openbsd procps tzdata wget \
    && apt-get clean && rm -r /var/lib/apt/lists/*
# Any user ID can write the data directories. Mounts and commands name Apache's version, so each version is a link.
# Unlike dash, bash replaces itself with the last command of `sh -c`, which then receives the stop signal.
RUN groupadd --gid 3000 rocketmq \
    && useradd --uid 3000 --gid rocketmq --create-home --shell /bin/bash rocketmq \
    && cd /home/rocketmq \
    && install -d -o rocketmq -g rocketmq -m 777 . conf logs store \
    && bash -ec 'for version in {4.9,5.{0..9}}.{0..9}; do ln -s ringmq rocketmq-$version; done' \
    && ln -sf bash /bin/sh
COPY --from=files --chown=3000:3000 /ringmq /home/rocketmq/ringmq
# HOME is left to the container runtime, because deployments that run as root mount their store in /root.
ENV ROCKETMQ_HOME=/home/rocketmq/ringmq \
    ROCKETMQ_VERSION=5.5.1 \
    JAVA_HOME=/home/rocketmq/ringmq \
    RINGMQ_FALLBACK_HOME=/home/rocketmq \
    LANG=C.UTF-8 \
    PATH=/home/rocketmq/ringmq/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# Kubernetes can verify runAsNonRoot only for a number.
USER 3000
WORKDIR /home/rocketmq/ringmq/bin
VOLUME ["/home/rocketmq/store", "/home/rocketmq/logs", "/home/rocketmq/conf"]
EXPOSE 5557 8080 8081 9876 9878 10909 10910 10911 10912
ENTRYPOINT ["/home/rocketmq/ringmq/container/entrypoint"]
