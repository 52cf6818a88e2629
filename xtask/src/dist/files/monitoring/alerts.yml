# Alert rules for Prometheus: list this file under rule_files. The thresholds are starting points; adjust them.
groups:
  - name: ringmq
    rules:
      - alert: RingmqBrokerDown
        expr: up{job="ringmq"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          fix: "check systemctl status ringmq-broker and the broker's log"
      - alert: RingmqTakesNoMessages
        expr: ringmq_shards_closed > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} rejects messages in {{ $value }} of its shards"
          fix: "http://BROKER:5557/readyz reports the cause: a full disk, or a failed write or sync"
      - alert: RingmqMessagesLost
        expr: increase(ringmq_messages_lost_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} failed to read messages that consumers requested"
          fix: "stop the broker and run mqstore verify on its store; a slave or a backup may still have the messages"
      - alert: RingmqDiskNearlyFull
        expr: ringmq_disk_used_ratio > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the commitlog disk of {{ $labels.node_id }} is {{ $value | humanizePercentage }} full"
          fix: "enlarge the disk, or reduce fileReservedTime"
      - alert: RingmqSlaveBehind
        expr: ringmq_slave_behind_bytes > 67108864
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "slave {{ $labels.broker_id }} of {{ $labels.node_id }} lags by {{ $value | humanize1024 }}B"
          fix: "check the replication rate with mqadmin haStatus"
      - alert: RingmqGroupBehind
        expr: max by (cluster, topic, consumer_group) (rocketmq_consumer_lag_latency_milliseconds{is_system="false"}) > 300000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer_group }} lags on {{ $labels.topic }}: its oldest unconsumed message is {{ $value | humanize }} ms old"
          fix: "add consumers or speed them up; the console shows which queues are stalled"
      - alert: RingmqGroupWithoutConsumers
        expr: >-
          sum by (cluster, consumer_group) (rocketmq_consumer_lag_messages{is_system="false"}) > 0
          unless on (cluster, consumer_group) sum by (cluster, consumer_group) (rocketmq_consumer_connections) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer_group }} has {{ $value }} unconsumed messages and no connected consumer"
          fix: "start the group's consumers; if the group is obsolete, delete it with mqadmin deleteSubGroup"
      - alert: RingmqQuotaExceeded
        expr: rate(ringmq_quota_refused_total[5m]) + rate(ringmq_quota_dropped_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "the quota of {{ $labels.kind }} {{ $labels.name }} on {{ $labels.node_id }} rejects {{ $value | humanize }} sends per second"
          fix: "slow the producers, or raise the quota with mqadmin quota update"
      - alert: RingmqDeadLetters
        expr: sum by (cluster, topic, consumer_group) (increase(rocketmq_send_to_dlq_messages_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer_group }} has new dead letters from {{ $labels.topic }}"
          fix: "inspect and redeliver the dead letters in the console"
      - alert: RingmqSlowSends
        expr: >-
          histogram_quantile(0.99, sum by (cluster, node_id, le)
          (rate(rocketmq_rpc_latency_milliseconds_bucket{request_code=~"send_.*message.*"}[5m]))) > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the p99 send latency of {{ $labels.node_id }} is {{ $value | humanize }} ms"
          fix: "check the disk (SYNC_FLUSH) and the slaves (SYNC_MASTER) first"
