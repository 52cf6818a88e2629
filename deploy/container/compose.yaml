# A name server, a broker, the gRPC proxy and the console in one container, without authentication.
#   docker compose -f compose.yaml up -d --wait
name: ringmq

services:
  ringmq:
    image: ${RINGMQ_IMAGE:-ringmq}
    # The image is built locally. A registry may have an unrelated image of this name.
    pull_policy: never
    # Other services get routes to `ringmq` on port 9876, and the host gets routes to 127.0.0.1 on port 9877.
    # RINGMQ_HOST replaces both addresses.
    command: >-
      ringmq up --data /home/rocketmq/store
      --advertise ${RINGMQ_HOST:-ringmq} --external ${RINGMQ_HOST:-127.0.0.1}
    # The servers size their buffers and caches to this limit.
    mem_limit: ${RINGMQ_MEMORY:-4g}
    ports:
      - 127.0.0.1:9876:9877 # name server
      - 127.0.0.1:10911:10910 # broker, on its port for external clients
      - 127.0.0.1:10909:10909 # broker, VIP channel
      - 127.0.0.1:8081:8081 # gRPC
      - 127.0.0.1:5557:5557 # console and metrics
    volumes: [store:/home/rocketmq/store]
    configs: [{source: broker, target: /home/rocketmq/store/broker.conf}]
    healthcheck:
      test: curl -fsS http://127.0.0.1:5557/readyz
      interval: 2s
      start_period: 60s
    restart: unless-stopped
    stop_grace_period: 120s

volumes:
  store:

configs:
  broker:
    content: |
      # A browser on the host is a remote client of the container.
      consoleAccess=all
