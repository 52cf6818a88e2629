# The material from which the comparison of mqadmin generates its command lines. A subcommand or an option of Apache's
# mqadmin that is missing here fails the test.
#
# Placeholders:
#   {namesrv} {controller} {a} {b} {c}  addresses; broker-a and broker-b are in DefaultCluster, broker-c in Elected
#   {topic} {group} {online} {user}     existing objects; {online} is a group with the consumer client-1
#   {newTopic} {newGroup} {newUser}     names that are free
#   {key}                               a key of the KV config, in Space and ORDER_TOPIC_CONFIG
#   {replicas}                          a replica group of the controller
#   {id} {offsetId}                     the IDs of the message in Parcels
#   {mark} {later} {end}                the times after each round of messages in Orders, in milliseconds
#   {date} {date PATTERN}               {mark} in the time zone of the JVM
#   {in} {dir}                          the directory of `files`, and an empty one

# Each option that takes a {date} runs in each of these environments.
zones:
  - {TZ: Asia/Shanghai}
  - {TZ: GMT+8}
  - {TZ: GMT-03:30}
  - {TZ: UTC+8}
  - {TZ: CST-8}
  - {TZ: PST}
  - {TZ: ':America/New_York'}
  - {TZ: Nowhere/Else}
  - {TZ: UTC, JAVA_OPT: -Duser.timezone=Asia/Shanghai}
  - {TZ: Asia/Tokyo, JAVA_TOOL_OPTIONS: -Duser.timezone=GMT+08}

files:
  topics.json: '[{"topicName": "{newTopic}", "readQueueNums": 3, "writeQueueNums": 3}, {"topicName": "{topic}"}]'
  groups.json: '[{"groupName": "{newGroup}", "retryMaxTimes": 3}, {"groupName": "{group}", "consumeEnable": false}]'
  none.json: '[]'
  empty: ''

# Each value is tried alone, and so is the empty one. Only the usual values are also combined with other options.
kinds:
  address: {usual: ['{a}', '{b}']}
  controller: {usual: ['{controller}'], odd: ['{controller};{controller}']}
  cluster: {usual: [DefaultCluster], odd: [defaultcluster]}
  anyCluster: {usual: [DefaultCluster], odd: [Elected, defaultcluster]}
  elected: {usual: [Elected], odd: [Nowhere]}
  clusters: {usual: [DefaultCluster], odd: ['DefaultCluster, Nowhere']}
  broker: {usual: [broker-a, broker-b], odd: [BROKER-A]}
  electedBroker: {usual: [broker-c], odd: [Nobody]}
  brokers: {usual: [broker-a], odd: ['broker-a, broker-b', 'broker-a,']}
  replicas: {usual: ['{replicas}'], odd: [Nobody]}
  replica: {usual: ['2'], odd: ['1', '3', '-1']}
  replicaList: {usual: ['3'], odd: ['2;3', '3;', '-1']}
  orders: {usual: [Orders], odd: [orders]}
  parcels: {usual: [Parcels], odd: [parcels]}
  parent: {usual: [Parent], odd: [Orders]}
  traceTopic: {usual: [RMQ_SYS_TRACE_TOPIC], odd: [Orders]}
  topic: {usual: ['{topic}'], odd: ['{newTopic}']}
  anyTopic: {usual: ['{newTopic}', '{topic}'], odd: ['no spaces', TBW102]}
  group: {usual: ['{group}', '{online}'], odd: ['{newGroup}']}
  existingGroup: {usual: ['{group}']}
  online: {usual: ['{online}'], odd: ['{group}']}
  liteGroup: {usual: [Lite], odd: ['{group}']}
  producers: {usual: [Senders], odd: [senders]}
  client: {usual: [client-1], odd: [client-2]}
  flag: {usual: ['true', 'false'], odd: ['TRUE', 'yes']}
  count: {usual: ['3'], odd: ['0', '1', '-1', '+02']}
  size: {usual: ['22'], odd: ['0', '-1']}
  seconds: {usual: ['1'], odd: ['0', '-1']}
  timeout: {usual: ['20000']}
  permission: {usual: ['4', '2'], odd: ['6', '0', '7', '8', '-1']}
  queue: {usual: ['1'], odd: ['0', '5', '-1']}
  offset: {usual: ['1'], odd: ['0', '6', '99', '-1']}
  millis: {usual: ['{mark}'], odd: ['0', '-1']}
  endMillis: {usual: ['9000000000000'], odd: ['{mark}', '0', '-1']}
  time:
    usual: ['{mark}', '{date}']
    odd: ['{later}', '0', '-1', '-5', '9000000000000', now, NOW, '{date yyyy-M-d#H:m:s:S}', '{date}Z',
          '{date yyyy-MM-dd#HH:mm:ss}', '{date yyyy-MM-dd#HH:mm}:-90:000', '2020-13-45#25:61:61:000']
  endTime: {usual: ['{end}'], odd: ['{later}', '{date}', '0', '-1', '9000000000000']}
  word: {usual: [word], odd: [two words, '-1', '-word', '"quoted"', 'a=b', 中文]}
  name: {usual: [word]}
  key: {usual: [mark0], odd: [MARK0]}
  keyType: {usual: [K], odd: [k, U]}
  id: {usual: ['{id}'], odd: ['{offsetId}', '00']}
  ids: {usual: ['{id}', '{offsetId}'], odd: ['{id}, {offsetId}', '{id},', '00']}
  tags: {usual: [red, '*'], odd: ['red || green', RED]}
  charset: {usual: [UTF-8], odd: [utf8, GBK, ISO-8859-1, nonsense]}
  topicAttributes: {usual: [+message.type=FIFO], odd: [+message.type=fifo, '+message.type=DELAY,', -message.type, message.type=FIFO, +unknown=1]}
  groupAttributes: {usual: [+priority.factor=50], odd: [-priority.factor, +unknown=1]}
  retryPolicy:
    usual: ['{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,2000]}}']
    odd: ['{"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":100}}', '{}', "{'type':'EXPONENTIAL'}", nonsense]
  mode: {usual: [POP, PULL], odd: [pop]}
  method: {usual: [put, get, delete], odd: [PUT]}
  orderConf: {usual: ['broker-a:2;broker-b:2'], odd: [nonsense]}
  readAhead: {usual: ['0', '1'], odd: ['2']}
  engine: {usual: [F], odd: [R, f, X]}
  addresses: {usual: ['10.0.0.1,10.0.0.2'], odd: ['10.0.0.1, 10.0.0.2,', 10.0.0.0/8, '*']}
  brokerKey: {usual: [fileReservedTime], odd: [FILERESERVEDTIME]}
  namesrvKey: {usual: [orderMessageEnable], odd: [unknownKey]}
  controllerKey: {usual: [scanNotActiveBrokerInterval], odd: [unknownKey]}
  kvKey: {usual: ['{key}'], odd: ['{newTopic}']}
  namespace: {usual: [Space], odd: [space]}
  user: {usual: ['{user}'], odd: ['{newUser}']}
  users: {usual: ['{user}'], odd: ['{user},{newUser}', '{user},']}
  userType: {usual: [Super, Normal], odd: [SUPER, nonsense]}
  userStatus: {usual: [disable, enable], odd: [DISABLE, nonsense]}
  subject: {usual: ['User:{user}'], odd: ['user:{user}', '{user}', 'User:{newUser}']}
  subjects: {usual: ['User:{user}'], odd: ['User:{user},User:{newUser}', 'User:{user},']}
  resource: {usual: ['Topic:Orders'], odd: ['topic:Orders', 'Topic:Other', 'Topic:Orders,Topic:Parcels', Orders]}
  resources: {usual: ['Topic:Orders', 'Topic:Par*,Group:*'], odd: ['topic:Orders', 'Topic:A, Topic:B,', '*', Orders]}
  actions: {usual: [Sub, 'Pub,Sub'], odd: [PUB, 'Pub, Sub,', All, 'Pub|Sub', nonsense]}
  decision: {usual: [Allow, Deny], odd: [DENY, nonsense]}
  topicsFile: {usual: ['{in}/topics.json'], odd: ['{in}/none.json', '{in}/empty', '{in}/absent']}
  groupsFile: {usual: ['{in}/groups.json'], odd: ['{in}/none.json', '{in}/empty', '{in}/absent']}
  logFile: {usual: ['{in}/empty'], odd: ['{in}/absent', '{in}']}
  mapFile: {usual: ['{in}/empty'], odd: ['{in}/absent']}
  directory: {usual: ['{dir}'], odd: ['{dir}/new/', '{in}/empty'], mayBeEmpty: false}

# The kind of each option by its long name, unless a command has its own.
options: {
  actions: actions, amount: count, beginTimestamp: time, body: word, bodyFormat: charset, broker: address,
  brokerAddr: address, brokerName: broker, brokers: brokers, calculate: flag, charsetName: charset, clientId: client,
  cluster: cluster, clusterName: cluster, clusters: clusters, commitLogReadAheadMode: readAhead,
  consumeBroadcastEnable: flag, consumeEnable: flag, consumeFromMinEnable: flag, consumeMessageOrderly: flag,
  consumer: group, consumerGroup: group, controllerAddress: controller, count: count, decision: decision,
  destGroup: group, dryRun: flag, endTime: endMillis, endTimestamp: endTime, engineType: engine, filePath: directory,
  filter: user, force: flag, forceReplace: flag, fromBroker: address, group: group, groupName: group,
  groupRetryPolicy: retryPolicy, hasUnitSub: flag, index: offset, interval: seconds, ipList: addresses,
  keyType: keyType, lastKey: name, level: count, liteTopic: name, lmqParentTopic: orders, machine room: name,
  mapFile: mapFile, maxNum: count, MessageNumber: count, messageSize: size, method: method, mode: mode, msgId: id,
  msgKey: key, msgTraceEnable: flag, namespace: namespace, notifyConsumerIdsChanged: flag, offline: flag,
  offset: offset, order: flag, orderConf: orderConf, parentTopic: parent, password: word, perm: permission,
  popShareQueueNum: count, print log: flag, print msg: flag, printBody: flag, producerGroup: producers, qid: queue,
  queue: queue, queueId: queue, readQueueNums: count, removeOffset: flag, resource: resource, resources: resources,
  retryMaxTimes: count, retryQueueNums: count, routeTopic: orders, sendMessage: flag, showClientIP: flag, size: size,
  sourceIp: addresses, srcGroup: group, startTime: millis, subExpression: tags, subject: subject, subjects: subjects,
  tags: word, threshold: count, timeoutMillis: timeout, timestamp: time, toBroker: address, topic: orders,
  topicName: orders, topK: count, totalQueueNum: count, traceTopic: traceTopic, unit: flag, unitName: name,
  updateAllBroker: flag, username: user, usernames: users, userStatus: userStatus, userType: userType,
  whichBrokerWhenConsumeSlowly: count, writeQueueNums: count,
}

# lines          Typical options. An option is varied in the first line that has it, or else in the first line.
# before         A command that prepares the state.
# compare        What counts besides success and state: the `names` of objects, the `messages` or also their `bodies`
#                in the output; both `modes` of resets; or one `interval` of a command that repeats with -i.
# isEndless      The command runs until it is stopped.
# isUnsupported  Only the lines run.
commands:
  addBroker: {lines: ['-c {a} -b {in}/empty'], isUnsupported: true}
  addWritePerm: {lines: [-b broker-b]}
  allocateMQ: {lines: ['-t Orders -i 10.0.0.1'], compare: names}
  brokerConsumeStats: {lines: ['-b {a}']}
  brokerStatus: {lines: ['-b {a}', -c DefaultCluster]}
  checkMsgSendRT: {lines: ['-t {topic} -a 2'], options: {topic: topic}}
  checkRocksdbCqWriteProgress: {lines: ['-n {namesrv} -c DefaultCluster'], isUnsupported: true}
  cleanBrokerMetadata:
    lines: ['-a {controller} -bn {replicas} -c Elected -b 3']
    options: {brokerName: replicas, clusterName: elected, brokerControllerIdsToClean: replicaList}
  cleanExpiredCQ: {lines: ['-b {a}', -c DefaultCluster]}
  cleanUnusedTopic: {lines: ['-b {a}', -c DefaultCluster]}
  cloneGroupOffset: {lines: ['-s {group} -d {newGroup} -t Orders'], compare: modes}
  clusterList: {lines: [''], compare: interval}
  clusterRT: {lines: [-a 2 -c DefaultCluster], isEndless: true}
  consumeMessage:
    # Apache reads the queues in the order of their hash codes, so a count is only comparable within one queue.
    lines: [-t Orders, -t Orders -b broker-a -i 1 -c 100, -t Orders -b broker-a -i 1 -o 2]
    options: {consumerGroup: existingGroup}
    compare: bodies
  consumerConnection: {lines: ['-g {online}'], options: {consumerGroup: online}}
  consumerProgress: {lines: ['-g {group} -t Orders -c DefaultCluster', '-g {group}', ''], compare: names}
  consumerStatus: {lines: ['-g {online}'], options: {consumerGroup: online}}
  copyAcl: {lines: ['-f {a} -t {b}'], before: 'createUser -b {b} -u {user} -p secret'}
  copyUser: {lines: ['-f {a} -t {b}']}
  createAcl:
    lines: ['-b {a} -s User:{user} -r Group:G -a Sub -d Allow', '-c DefaultCluster -s User:{user} -r Group:G -a Sub -d Allow']
    before: 'createUser -b {b} -u {user} -p secret'
  createUser: {lines: ['-b {a} -u {newUser} -p secret', '-c DefaultCluster -u {newUser} -p secret']}
  deleteAcl:
    lines: ['-b {a} -s User:{user}', '-c DefaultCluster -s User:{user}']
    before: 'createUser -b {b} -u {user} -p secret'
    options: {resources: resource}
  deleteExpiredCommitLog: {lines: ['-b {a}', -c DefaultCluster]}
  deleteKvConfig: {lines: ['-s Space -k {key}'], options: {key: kvKey}}
  deleteSubGroup: {lines: ['-b {a} -g {group}', '-c DefaultCluster -g {group}'], options: {clusterName: anyCluster}}
  deleteTopic: {lines: ['-c DefaultCluster -t {topic}'], options: {topic: topic, clusterName: anyCluster}}
  deleteUser: {lines: ['-b {a} -u {user}', '-c DefaultCluster -u {user}']}
  dumpCompactionLog: {lines: ['-f {in}/empty'], options: {file: logFile}}
  electMaster:
    lines: ['-a {controller} -bn {replicas} -c Elected -b 2']
    options: {brokerName: replicas, clusterName: elected, brokerId: replica}
  exportConfigs: {lines: ['-c DefaultCluster -f {dir}']}
  exportMetadata: {lines: ['-c DefaultCluster -f {dir}', '-b {a} -t -f {dir}', '-b {a} -g -f {dir}', '-b {a} -g -t -f {dir}']}
  exportMetadataInRocksDB: {lines: ['-p {dir}/absent -t topics'], isUnsupported: true}
  exportMetrics: {lines: ['-c DefaultCluster -f {dir}']}
  exportPopRecord: {lines: ['-b {a}', -c DefaultCluster]}
  getAcl: {lines: ['-b {a} -s User:{user}', '-c DefaultCluster -s User:{user}'], compare: names}
  getBrokerConfig: {lines: ['-b {a}', -c DefaultCluster], compare: names}
  getBrokerEpoch: {lines: [-b broker-c, -c Elected], options: {brokerName: electedBroker, clusterName: elected}, compare: interval}
  getBrokerLiteInfo: {lines: ['-b {a}', -c DefaultCluster]}
  getColdDataFlowCtrInfo: {lines: ['-b {a}', -c DefaultCluster]}
  getConsumerConfig: {lines: ['-g {group}']}
  getControllerConfig: {lines: ['-a {controller}']}
  getControllerMetaData: {lines: ['-a {controller}']}
  getLiteClientInfo: {lines: [-p Parent -g Lite -c client-1], options: {group: liteGroup}}
  getLiteGroupInfo: {lines: [-p Parent -g Lite], options: {group: liteGroup}}
  getLiteTopicInfo: {lines: [-p Parent -l word]}
  getNamesrvConfig: {lines: ['']}
  getParentTopicInfo: {lines: [-p Parent]}
  getSyncStateSet:
    lines: ['-a {controller} -b broker-c', '-a {controller} -c Elected']
    options: {brokerName: electedBroker, clusterName: elected}
    compare: interval
  getUser: {lines: ['-b {a} -u {user}', '-c DefaultCluster -u {user}'], compare: names}
  haStatus: {lines: ['-b {c}', -c Elected], options: {clusterName: elected}, compare: interval}
  listAcl: {lines: ['-b {a}', -c DefaultCluster], compare: names}
  listUser: {lines: ['-b {a}', -c DefaultCluster], compare: names}
  printMsg: {lines: [-t Orders], compare: bodies}
  printMsgByQueue: {lines: [-t Orders -a broker-a -i 1 -p true], compare: bodies}
  producer: {lines: ['-b {a}']}
  producerConnection: {lines: [-g Senders -t Orders]}
  queryCq: {lines: [-t Orders -q 0 -i 0]}
  queryMsgById:
    lines: ['-t Parcels -i {id}', '-t Parcels -i {id} -g {online} -d client-1']
    options: {topic: parcels, msgId: ids, consumerGroup: online}
  queryMsgByKey:
    lines: [-t Orders -k mark0, -t Orders -k red -p T]
    options: {beginTimestamp: millis, endTimestamp: endMillis}
    compare: messages
  queryMsgByOffset: {lines: [-t Orders -b broker-a -i 0 -o 2], compare: messages}
  queryMsgByUniqueKey:
    lines: ['-t Parcels -i {id}', '-t Parcels -i {id} -g {online} -d client-1']
    options: {topic: parcels, consumerGroup: online}
    compare: messages
  queryMsgTraceById: {lines: ['-i {id}'], options: {beginTimestamp: millis, endTimestamp: endMillis}}
  remappingStaticTopic:
    lines: ['-t {newTopic} -b broker-b', '-t {newTopic} -c DefaultCluster']
    before: 'updateStaticTopic -t {newTopic} -b broker-a -qn 2'
    options: {topic: topic}
  removeBroker: {lines: ['-c {a} -b DefaultCluster:broker-z:0'], isUnsupported: true}
  removeColdDataFlowCtrGroupConfig: {lines: ['-b {a} -g {group}', '-c DefaultCluster -g {group}']}
  resetMasterFlushOffset: {lines: ['-b {a} -o 0'], isUnsupported: true}
  resetOffsetByTime:
    lines: ['-g {group} -t Orders -s {mark}', '-g {group} -t Orders -s {mark} -b {a} -q 1',
            '-g {group} -t Orders -s {mark} -b {a} -q 1 -o 5', '-g {online} -t Orders -s {later} -f false',
            '-g {group} -t Orders -s {later} -f false', '-g {online} -t Orders -s now']
    options: {cluster: anyCluster}
    compare: modes
  rocksDBConfigToJson: {lines: ['-b {a}'], isUnsupported: true}
  sendMessage:
    lines: ['-t {topic} -p text -k key', '-t {topic} -p text -k key -b broker-a -i 1']
    options: {topic: topic, key: word, broker: broker}
  sendMsgStatus: {lines: [-b broker-a -c 2]}
  setCommitLogReadAheadMode: {lines: ['-b {a} -m 0', -c DefaultCluster -m 0]}
  setConsumeMode: {lines: ['-b {a} -t Orders -g {group} -m POP', '-c DefaultCluster -t Orders -g {group} -m POP']}
  skipAccumulatedMessage:
    lines: ['-g {group} -t Orders', '-g {online} -t Orders -f true']
    options: {cluster: anyCluster}
    compare: modes
  startMonitoring: {lines: [''], isEndless: true}
  statsAll: {lines: [-t Orders], compare: names}
  switchTimerEngine: {lines: ['-b {a} -e F', -c DefaultCluster -e F]}
  topicClusterList: {lines: [-t Orders]}
  topicList: {lines: [''], compare: names}
  topicRoute: {lines: [-t Orders], compare: names}
  topicStatus: {lines: [-t Orders], compare: names}
  triggerLiteDispatch: {lines: [-p Parent -g Lite], options: {group: liteGroup}}
  updateAcl:
    lines: ['-b {a} -s User:{user} -r Topic:Orders -a Sub -d Deny', '-c DefaultCluster -s User:{user} -r Topic:Orders -a Sub -d Deny']
    before: 'createUser -b {b} -u {user} -p secret'
  updateBrokerConfig:
    lines: [-c Elected -k fileReservedTime -v 48, '-b {a} -k fileReservedTime -v 48', '-b {a} -k slaveReadEnable -v TRUE',
            '-b {a} -k deleteWhen -v 04;05']
    options: {key: brokerKey, value: count, clusterName: anyCluster}
  updateColdDataFlowCtrGroupConfig: {lines: ['-b {a} -g {group} -v 1000', '-c DefaultCluster -g {group} -v 1000']}
  updateControllerConfig:
    lines: ['-a {controller} -k scanNotActiveBrokerInterval -v 4000', '-a {controller} -k enableElectUncleanMaster -v true']
    options: {key: controllerKey, value: timeout}
  updateKvConfig: {lines: ['-s Space -k {key} -v text'], options: {key: kvKey, value: word}}
  updateNamesrvConfig: {lines: [-k orderMessageEnable -v true], options: {key: namesrvKey, value: flag}}
  updateOrderConf: {lines: ['-t {key} -m put -v broker-b:2', '-t {key} -m get'], options: {topic: kvKey}}
  updateStaticTopic: {lines: ['-t {newTopic} -b broker-a -qn 4', '-t {newTopic} -c DefaultCluster -qn 4'], options: {topic: topic}}
  updateSubGroup:
    lines: ['-b {a} -g {newGroup}', '-c DefaultCluster -g {newGroup}']
    options: {attributes: groupAttributes, brokerId: count}
  updateSubGroupList: {lines: ['-b {a} -f {in}/groups.json', '-c DefaultCluster -f {in}/groups.json'], options: {filename: groupsFile}}
  updateTopic:
    lines: ['-b {a} -t {newTopic}', '-c DefaultCluster -t {newTopic}', '-b {a} -t {newTopic} -o false',
            '-c DefaultCluster -t {newTopic} -o true']
    options: {topic: anyTopic, attributes: topicAttributes}
  updateTopicList: {lines: ['-b {a} -f {in}/topics.json', '-c DefaultCluster -f {in}/topics.json'], options: {filename: topicsFile}}
  updateTopicPerm: {lines: ['-b {a} -t {topic} -p 2', '-c DefaultCluster -t {topic} -p 2'], options: {topic: topic}}
  updateUser:
    lines: ['-b {a} -u {user} -p new', '-c DefaultCluster -u {user} -p new', '-b {a} -u {user} -t Super', '-b {a} -u {user} -s disable']
    before: 'createUser -b {b} -u {user} -p secret'
  wipeWritePerm: {lines: [-b broker-a]}
