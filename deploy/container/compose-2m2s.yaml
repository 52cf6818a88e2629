# Two broker groups of a master and a slave, with automatic failover and without authentication.
#   docker compose -f compose-2m2s.yaml up -d --wait
# Clients in this network use port 9876 of the name servers. The host reaches their port 9877, where routes have the
# brokers' published ports. Those lead to port 10910, where messages have them too. A broker also publishes the port 2
# below, for the VIP channel.
name: ringmq-2m2s

x-server: &server
  image: ${RINGMQ_IMAGE:-ringmq}
  # The image is built locally. A registry may have an unrelated image of this name.
  pull_policy: never
  # Each server sizes its buffers and caches to this limit.
  mem_limit: ${RINGMQ_MEMORY:-2g}
  environment:
    NAMESRV_ADDR: namesrv-0:9876;namesrv-1:9876;namesrv-2:9876
  healthcheck:
    test: curl -fsS http://127.0.0.1:5557/readyz
    interval: 2s
    start_period: 60s
  restart: unless-stopped
  stop_grace_period: 120s

x-broker: &broker
  <<: *server
  depends_on: [namesrv-0, namesrv-1, namesrv-2]

services:
  namesrv-0:
    <<: *server
    command: nameserver -c /namesrv-0
    configs: [namesrv-0]
    volumes: [namesrv-0:/home/rocketmq/store]
    ports:
      - 127.0.0.1:9876:9877
  namesrv-1:
    <<: *server
    command: nameserver -c /namesrv-1
    configs: [namesrv-1]
    volumes: [namesrv-1:/home/rocketmq/store]
    ports:
      - 127.0.0.1:9886:9877
  namesrv-2:
    <<: *server
    command: nameserver -c /namesrv-2
    configs: [namesrv-2]
    volumes: [namesrv-2:/home/rocketmq/store]
    ports:
      - 127.0.0.1:9896:9877
  broker-a-0:
    <<: *broker
    command: broker -c /broker-a-0
    configs: [broker-a-0]
    volumes: [broker-a-0:/home/rocketmq/store]
    ports:
      - 127.0.0.1:10911:10910
      - 127.0.0.1:10909:10909
      - 127.0.0.1:5557:5557 # console
  broker-a-1:
    <<: *broker
    command: broker -c /broker-a-1
    configs: [broker-a-1]
    volumes: [broker-a-1:/home/rocketmq/store]
    ports:
      - 127.0.0.1:10931:10910
      - 127.0.0.1:10929:10909
  broker-b-0:
    <<: *broker
    command: broker -c /broker-b-0
    configs: [broker-b-0]
    volumes: [broker-b-0:/home/rocketmq/store]
    ports:
      - 127.0.0.1:10951:10910
      - 127.0.0.1:10949:10909
  broker-b-1:
    <<: *broker
    command: broker -c /broker-b-1
    configs: [broker-b-1]
    volumes: [broker-b-1:/home/rocketmq/store]
    ports:
      - 127.0.0.1:10971:10910
      - 127.0.0.1:10969:10909
  proxy:
    <<: *server
    command: proxy -pc /proxy
    configs: [proxy]
    ports:
      - 127.0.0.1:8080:8080 # remoting
      - 127.0.0.1:8081:8081 # gRPC

volumes:
  namesrv-0:
  namesrv-1:
  namesrv-2:
  broker-a-0:
  broker-a-1:
  broker-b-0:
  broker-b-1:

configs:
  namesrv-0:
    content: |
      listeners=external:9877
      enableControllerInNamesrv=true
      controllerDLegerGroup=controllers
      controllerDLegerSelfId=n0
      controllerDLegerPeers=n0-namesrv-0:9878;n1-namesrv-1:9878;n2-namesrv-2:9878
      controllerStorePath=/home/rocketmq/store/controller
      kvConfigPath=/home/rocketmq/store/kvConfig.json
      metricsExporterType=PROM
      metricsPromExporterPort=5557
  namesrv-1:
    content: |
      listeners=external:9877
      enableControllerInNamesrv=true
      controllerDLegerGroup=controllers
      controllerDLegerSelfId=n1
      controllerDLegerPeers=n0-namesrv-0:9878;n1-namesrv-1:9878;n2-namesrv-2:9878
      controllerStorePath=/home/rocketmq/store/controller
      kvConfigPath=/home/rocketmq/store/kvConfig.json
      metricsExporterType=PROM
      metricsPromExporterPort=5557
  namesrv-2:
    content: |
      listeners=external:9877
      enableControllerInNamesrv=true
      controllerDLegerGroup=controllers
      controllerDLegerSelfId=n2
      controllerDLegerPeers=n0-namesrv-0:9878;n1-namesrv-1:9878;n2-namesrv-2:9878
      controllerStorePath=/home/rocketmq/store/controller
      kvConfigPath=/home/rocketmq/store/kvConfig.json
      metricsExporterType=PROM
      metricsPromExporterPort=5557
  broker-a-0:
    content: |
      brokerName=broker-a
      brokerIP1=broker-a-0
      listeners=external:10910
      advertisedListeners=external:127.0.0.1:10911
      consoleAccess=all
      mappedFileSizeCommitLog=134217728
      enableControllerMode=true
      controllerAddr=namesrv-0:9878;namesrv-1:9878;namesrv-2:9878
      metricsExporterType=PROM
  broker-a-1:
    content: |
      brokerName=broker-a
      brokerIP1=broker-a-1
      listeners=external:10910
      advertisedListeners=external:127.0.0.1:10931
      mappedFileSizeCommitLog=134217728
      enableControllerMode=true
      controllerAddr=namesrv-0:9878;namesrv-1:9878;namesrv-2:9878
      metricsExporterType=PROM
  broker-b-0:
    content: |
      brokerName=broker-b
      brokerIP1=broker-b-0
      listeners=external:10910
      advertisedListeners=external:127.0.0.1:10951
      mappedFileSizeCommitLog=134217728
      enableControllerMode=true
      controllerAddr=namesrv-0:9878;namesrv-1:9878;namesrv-2:9878
      metricsExporterType=PROM
  broker-b-1:
    content: |
      brokerName=broker-b
      brokerIP1=broker-b-1
      listeners=external:10910
      advertisedListeners=external:127.0.0.1:10971
      mappedFileSizeCommitLog=134217728
      enableControllerMode=true
      controllerAddr=namesrv-0:9878;namesrv-1:9878;namesrv-2:9878
      metricsExporterType=PROM
  proxy:
    content: |
      {"remotingAccessAddr": "127.0.0.1", "metricsExporterType": "PROM", "metricsPromExporterPort": 5557}
