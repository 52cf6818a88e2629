# Every difference that the conformance tests accept. Any other difference fails the run.
#
# An entry is one row of docs/concepts/differences.md, with the rules for the differences that it explains. A rule has
# four regular expressions, and each must match the whole value:
#
#   operation  the kind of operation and its case, as a failure prints it
#   field      the field without its index, such as message.property.KEYS
#   apache     the value of Apache RocketMQ, or <absent>
#   ringmq     the value of RingMQ, or <absent>
#
# Keep each rule as narrow as possible. A bug belongs under `defects` until it is fixed, never under `intended`.

intended:
  - subject: Pull size
    ringmq: As requested, up to 800 messages and, by default, 1 MiB. `maxMsgBytes` applies.
    apache: At most 32 messages by default. `maxMsgBytes` is ignored.
    reason: Larger pulls need fewer requests.
    rules:
      - {operation: 'pull: (maxMsgNums=33|maxMsgBytes=1)', field: messages, apache: '([^,]+,){31}[^,]+',
         ringmq: '([^,]+,){32}[^,]+|[^,]+'}

  - subject: Pull with a tag subscription that the broker has not received yet
    ringmq: Returns messages unfiltered, and the client filters them.
    apache: '`SUBSCRIPTION_NOT_LATEST`'
    reason: The consumer does not pause until its next heartbeat.
    rules:
      - {operation: 'pull: newer TAG subscription', field: code, apache: '25', ringmq: '0|19'}

  - subject: Offset of a new group in an empty queue
    ringmq: '0'
    apache: '`QUERY_NOT_FOUND`, after which the client requests the end of the queue'
    reason: A message that arrives between the two requests would be skipped.
    rules:
      - {operation: 'query-offset: (of an empty queue|absent topic|recreated topic)', field: code, apache: '22',
         ringmq: '0'}

  - subject: Queue that is added to a topic
    ringmq: The topic's groups get an offset at its start.
    apache: They have no offset there.
    reason: A group that starts at the newest message would skip the first messages of the queue.
    rules:
      - {operation: 'query-offset: in an added queue', field: code, apache: '22', ringmq: '0'}

  - subject: Commit of the old position after a reset
    ringmq: Ignored until the group pulls from the new position, for at most 60 s after its first pull
    apache: Replaces the new offset
    reason: It predates the reset. If the consumer then stops, the reset would be lost.
    rules:
      - {operation: 'query-offset: after a commit that crossed a reset', field: header.offset, apache: '\d+',
         ringmq: '\d+'}

  - subject: '`cloneGroupOffset`'
    ringmq: Keeps the offsets that only the target group has
    apache: Deletes them
    reason: The target group could skip messages in those queues.
    rules:
      - {operation: 'query-offset: only the target of a clone had it', field: code, apache: '22', ringmq: '0'}

  - subject: Deleting a group but not its offsets
    ringmq: The group is deleted, with its count of messages in flight.
    apache: The group is created again with default settings, if `autoCreateSubscriptionGroup` is set.
    reason: The operator requested the deletion.
    rules:
      - {operation: 'reset-offset: group deleted with its offsets kept', field: code, apache: '0', ringmq: '26'}
      - {operation: 'consume-stats: recreated group', field: body.offsetTable.pullOffset, apache: '\d+', ringmq: '\d+'}

  - subject: Invalid [filter](../features/filtering.md)
    ringmq: Rejected, including an unknown type and SQL92 with trailing text
    apache: A pull returns all messages. Trailing text is ignored.
    reason: A typing error must not deliver messages that the consumer meant to exclude.
    rules:
      - {operation: "pull: (SQL92 'n >( 1 n)?'|OTHER .*)|pop: SQL92 'n > 1 n'", field: code, apache: '0|20|210',
         ringmq: '23'}

  - subject: '[Pop](../features/pop.md) redelivery'
    ringmq: From the original queue, with the original offset and born host
    apache: A copy in a retry topic, with the broker as its born host
    reason: A redelivery writes no second copy.
    rules:
      - {operation: pop-redelivery, field: message.bornHost, apache: <broker>, ringmq: <client>}
      - {operation: pop-redelivery, field: message.queueId, apache: '0', ringmq: '[12]'}
      - {operation: pop-redelivery|grpc-redelivery, field: 'message.(queueOffset|system_properties.queue_offset)',
         apache: '[0-5]', ringmq: '\d+'}
      - {operation: &popped_dead_letter 'pull-dead-letter: redelivered over gRPC', field: message.bornHost,
         apache: <broker>, ringmq: '<client>|127.0.0.1:<port>'}
      - {operation: *popped_dead_letter, field: message.property.RETRY_TOPIC, apache: '%RETRY%.+', ringmq: 'T.+'}
      - {operation: *popped_dead_letter, field: message.property.ORIGIN_MESSAGE_ID, apache: '[0-9A-F]{32}',
         ringmq: '<offset id of .+>'}

  - subject: In-flight messages of an unordered pop, in `consumerProgress` and the Dashboard
    ringmq: Counted as [lag and as in flight](../features/pop.md#lag), as in the metrics of both brokers
    apache: Not counted
    reason: A group with unacknowledged messages has not caught up.
    rules:
      - {operation: &popped_lag 'pop-lag-stats: messages in flight', field: inFlight|lag, apache: '0', ringmq: '80'}
      - {operation: *popped_lag, field: lag, apache: '80', ringmq: '160'}

  - subject: Messages that the filter of a pop excludes
    ringmq: The consumer offset, `restNum` and the start offset in a receipt handle skip them immediately.
    apache: They include these messages until a later pop.
    reason: The consumer offset is the first message that the group still has to acknowledge.
    rules:
      - {operation: "(ordered-)?pop: (.*filtered.*|TAG .*|SQL92 .*)", field: header.startOffsetInfo,
         apache: '[\d ;]+', ringmq: '[\d ;]+'}
      - {operation: 'query-offset: ordered pop, filtered', field: header.offset, apache: '\d+', ringmq: '\d+'}
      - {operation: 'ordered-pop: (.*, filtered.*|filtered, split batch)', field: header.restNum, apache: '\d+',
         ringmq: '\d+'}

  - subject: Acknowledgement after the invisible time of an unordered pop
    ringmq: Counts, even if the message was already redelivered
    apache: Has no effect. The proxy rejects it.
    reason: The message was processed, so further redeliveries would be duplicates.
    rules:
      - {operation: 'change-invisible-time: after a late ack', field: code, apache: '0', ringmq: '208'}
      - {operation: 'grpc-ack: late', field: code, apache: INVALID_RECEIPT_HANDLE, ringmq: OK}

  - subject: Ordered batch that is redelivered in smaller parts
    ringmq: Every message keeps its delivery count.
    apache: The count of the messages after the first part restarts at 0.
    reason: The retry limit must count every attempt.
    rules:
      - {operation: &split_batch '(ordered-pop|grpc-receive-fifo): .*split batch', field: header.orderCountInfo,
         apache: '0 [01] \d+', ringmq: '0 [01] [1-9]\d*'}
      - {operation: *split_batch, field: 'message.(reconsumeTimes|system_properties.delivery_attempt)', apache: '\d+',
         ringmq: '[1-9]\d*'}

  - subject: Ordered pop that repeats an attempt after a partial acknowledgement
    ringmq: Each message keeps its delivery count, and the queue's count is the lowest of them.
    apache: A new message can get the count of the others, and the queue's count can drop to 0.
    reason: Repeating an attempt is not a retry.
    rules:
      - {operation: &same_attempt 'ordered-pop: same attempt.*', field: message.reconsumeTimes, apache: '[1-9]\d*',
         ringmq: '0'}
      - {operation: *same_attempt, field: header.orderCountInfo, apache: '0 [01] [1-9]\d*', ringmq: '0 [01] 0'}
      - {operation: *same_attempt, field: header.orderCountInfo, apache: '0 [01] 0', ringmq: '0 [01] [1-9]\d*'}

  - subject: Receipt handle for a message that the group did not pop, or from an ordered batch that was redelivered
    ringmq: '`NO_MESSAGE`'
    apache: Success
    reason: The consumer learns that its request had no effect.
    rules:
      - {operation: 'ack: offset=(5|34)|change-invisible-time: offset=5|ordered-ack: late', field: code, apache: '0',
         ringmq: '208'}

  - subject: Pop that is older than its polling time
    ringmq: Served
    apache: '`POLLING_TIMEOUT`'
    reason: The age comes from the client's clock. A clock that is behind must not stop consumption.
    rules:
      - {operation: 'pop: sent long ago', field: code, apache: '210', ringmq: '0'}

  - subject: Values outside their range
    ringmq: >-
      Rejected: a negative queue id, a reset of a missing queue, a pop of 0 messages, an invisible time below 0 or
      above 49 days, unknown permission bits, a send without a producer group
    apache: Accepted
    reason: Such a value is an error in the client.
    rules:
      - {operation: '(update|max)-offset: queueId=-1|reset-offset: queueId=2|update-topic: perm=16', field: code,
         apache: '0', ringmq: '29'}
      - {operation: 'pop: invisibleTime=(-1|4320000000)', field: code, apache: '0', ringmq: '29'}
      - {operation: 'pop: maxMsgNums=0', field: code, apache: '210', ringmq: '29'}
      - {operation: 'send: no producerGroup', field: code, apache: '0', ringmq: '1'}

  - subject: Code of a rejected request
    ringmq: Names the problem, such as `MESSAGE_ILLEGAL`, `INVALID_RECEIPT_HANDLE` or `TOPIC_NOT_FOUND`
    apache: Often `SYSTEM_ERROR` or `INTERNAL_SERVER_ERROR`, with a Java exception
    reason: Clients retry system errors, although these requests can never succeed.
    rules:
      - {operation: 'send: with DELAY=soon|send-batch: two bodies of .*|(ack|change-invisible-time): extraInfo=1 2',
         field: code, apache: '1', ringmq: '13'}
      - {operation: "update-topic: named ''|send: to topic ''", field: code, apache: '1', ringmq: '29'}
      - {operation: 'batch-ack: no body', field: code, apache: '208', ringmq: '1'}
      - {operation: 'grpc-(ack|change-invisible-time): handle .*', field: code, apache: INTERNAL_SERVER_ERROR,
         ringmq: INVALID_RECEIPT_HANDLE}
      - {operation: "grpc-receive: filter 'n >'", field: code, apache: INTERNAL_SERVER_ERROR,
         ringmq: ILLEGAL_FILTER_EXPRESSION}
      - {operation: 'grpc-send: to absent topic', field: code, apache: MESSAGE_PROPERTY_CONFLICT_WITH_TYPE,
         ringmq: TOPIC_NOT_FOUND}
      - {operation: "grpc-send: property named '__SHARDINGKEY'", field: code,
         apache: MESSAGE_PROPERTY_CONFLICT_WITH_TYPE, ringmq: ILLEGAL_MESSAGE_PROPERTY_KEY}

  - subject: Wider limits
    ringmq: Accepts an empty body over remoting, group names of up to 255 bytes and message groups of 64 bytes
    apache: Needs a body, and allows 120 and 63 bytes
    reason: Applications written for earlier RingMQ releases may use these values.
    rules:
      - {operation: 'send: body of 0 bytes', field: code, apache: '1', ringmq: '0'}
      - {operation: 'update-group: name of (121|255) characters', field: code, apache: '29', ringmq: '0'}
      - {operation: 'grpc-send: message group of 64 bytes', field: code, apache: ILLEGAL_MESSAGE_GROUP, ringmq: OK}

  - subject: Topic attribute `reserve.time`
    ringmq: Rejected without tiered storage
    apache: Accepted, and used only by tiered storage
    reason: It would promise a retention time that has no effect.
    rules:
      - {operation: 'update-topic: attributes \+reserve.time=1,\+cleanup.policy=DELETE', field: code, apache: '0',
         ringmq: '1'}

  - subject: Property `WAIT`
    ringmq: Stored only if the producer sets it to `false`
    apache: Always stored, and `false` in retries and dead letters
    reason: Clients read a missing value as `true`. Retries are as durable as other messages.
    rules:
      - {operation: '.*', field: message.property.WAIT, apache: 'true', ringmq: <absent>}
      - {operation: 'pull-(retry|dead-letter).*|transaction-check', field: message.property.WAIT, apache: 'false',
         ringmq: <absent>}

  - subject: Properties of messages in a batch
    ringmq: '`CLUSTER`, `MSG_REGION` and `TRACE_ON` are added, as for a single message.'
    apache: Not added
    reason: Tracing and request-reply need them.
    rules:
      - {operation: &reads_of_batches 'pull(: after send-batch.*)?|(pull|pop).* gRPC.*|view-message|query-by-(id|key)',
         field: message.property.CLUSTER, apache: <absent>, ringmq: DefaultCluster}
      - {operation: *reads_of_batches, field: message.property.MSG_REGION, apache: <absent>, ringmq: DefaultRegion}
      - {operation: *reads_of_batches, field: message.property.TRACE_ON, apache: <absent>, ringmq: 'true'}

  - subject: Properties of dead letters
    ringmq: '`DLQ_ORIGIN_TOPIC` and `DLQ_ORIGIN_MESSAGE_ID` are set, and `DELAY` is removed.'
    apache: The first two are never set, and `DELAY` is 0 or -1.
    reason: gRPC clients read the origin from them, and would take the message for a delayed one.
    rules:
      - {operation: 'pull-dead-letter.*', field: 'message.property.DLQ_ORIGIN_(TOPIC|MESSAGE_ID)', apache: <absent>,
         ringmq: '.+'}
      - {operation: 'pull-dead-letter.*', field: message.property.DELAY, apache: '0|-1', ringmq: <absent>}

  - subject: Fields that clients do not use
    ringmq: >-
      No remark on a successful pull. A peek has a pop time, and its `restNum` excludes its own messages. No
      `RECONSUME_TIME=0` in messages from gRPC. A transaction check over gRPC has a status. `IS_SUB_CHANGE` can be
      false for a V1 heartbeat.
    apache: The opposite in each case
    reason: Responses and stored messages are smaller, or consistent with similar ones.
    rules:
      - {operation: 'pull.*', field: status, apache: FOUND, ringmq: <absent>}
      - {operation: peek, field: header.popTime, apache: '0', ringmq: <time>}
      - {operation: peek, field: header.restNum, apache: '\d+', ringmq: '0'}
      - {operation: '(pull|pop).*( gRPC.*|FIFO messages)', field: message.property.RECONSUME_TIME,
         apache: '0', ringmq: <absent>}
      - {operation: grpc-transaction-check, field: status, apache: <absent>, ringmq: OK}
      - {operation: heartbeat, field: header.IS_SUB_CHANGE, apache: 'true', ringmq: 'false'}

  - subject: Topic without `message.type`, over gRPC
    ringmq: Its route accepts every type that the client knows.
    apache: Its route accepts only normal messages.
    reason: Topics that were created automatically or for remoting clients work with all producers.
    rules:
      - {operation: 'grpc-(route|assignment): untyped topic', field: '.*accept_message_types', apache: <absent>,
         ringmq: FIFO|DELAY|TRANSACTION|PRIORITY}

  - subject: Response to a gRPC batch
    ringmq: One entry per message
    apache: One entry, with the ids joined by commas
    reason: Clients match entries to messages by position.
    rules:
      - {operation: grpc-send-batch, field: entries.message_id, apache: '.+,.+|<absent>', ringmq: '[^,]+'}
      - {operation: grpc-send-batch, field: 'entries.(offset|status|transaction_id)', apache: <absent>, ringmq: '.+'}

  - subject: Commit of a [transaction](../features/transactions.md) that has already ended
    ringmq: Ignored
    apache: Delivers the message, even after a rollback or an earlier commit
    reason: A transaction ends only once.
    rules:
      - {operation: 'pull-committed: ended twice', field: code, apache: '0', ringmq: '19'}
      - {operation: 'pull-committed: ended twice', field: messages, apache: '\[(\S+), \1]', ringmq: '[^,]+'}

  - subject: Checked transaction
    ringmq: >-
      The check names the message's topic, and the message keeps its flag. A commit may count a check that was
      not delivered yet.
    apache: The check names the topic of half messages, and the flag is reset to 0.
    reason: The producer's response is authorized for that topic. The flag belongs to the application.
    rules:
      - {operation: transaction-check, field: header.topic, apache: RMQ_SYS_TRANS_HALF_TOPIC, ringmq: 'T.+'}
      - {operation: 'pull-committed: after a check|transaction-check', field: message.flag, apache: '0',
         ringmq: '7|-1|2147483647'}
      # A commit that crosses an undelivered check still counts it.
      - {operation: pull-committed(|.*ended twice)|grpc-receive-committed, field: 'message.*TRANSACTION_CHECK_TIMES',
         apache: <absent>, ringmq: <count>}

  - subject: User properties over gRPC
    ringmq: Without `__SHARDINGKEY` and `TRACE_CONTEXT`
    apache: Repeats these system properties
    reason: An application that forwards all user properties would change the type of its own message.
    rules:
      - {operation: 'grpc-(receive.*|redelivery|transaction-check)',
         field: '.*message.user_properties.(__SHARDINGKEY|TRACE_CONTEXT)', apache: '.+', ringmq: <absent>}

  - subject: Transaction id over gRPC
    ringmq: Contains the position of the half message
    apache: The message id
    reason: Any proxy can end the transaction, even after a restart.
    rules:
      - {operation: grpc-send-half|grpc-transaction-check, field: '.*\.transaction_id', apache: '\S+',
         ringmq: 'broker-a \d+ \d+ \S+'}

# An entry here has `effect` instead of `reason`.
defects: []
