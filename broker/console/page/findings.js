// Shows the findings of the health model. The server sends the English text; the Chinese text is built from a finding's
// code and fields.
import { el } from "./parts.js";
import { language, t } from "./words.js";
import { explained } from "./explain.js";
import "./words-diagnosis.js";

const SLAVES_FIX = "启动已停止的从节点，或等待其追上主节点；getSyncStateSet 可列出这些节点";
const REGISTER_FIX = "在每个 Broker 的 namesrvAddr 中列出所有 NameServer；NameServer 之间不会同步注册信息";
const DISK_FIX = "扩容磁盘或释放空间；调小 fileReservedTime 会同时删除尚未消费的旧消息";

/** The cause and the fix, by code. */
const CHINESE = {
  accounts_differ: ["其用户或 ACL 规则与 {other} 不一致：{users}", "使用 -c 重新执行每个用户的最后一次变更；若是从节点，请检查其复制状态；若用户由文件定义，请使各文件一致"],
  accounts_unchecked: ["未能比较其用户和 ACL 规则：{problem}", "将 listUser -b 和 listAcl -b 的输出与其他 Broker 比较"],
  broker_clock_skew: ["其时钟与本机相差 {difference} ms", "在两台机器上运行 NTP 或 chrony；消息时间戳、延迟和保留期都使用 Broker 的时钟"],
  broker_config_overridden: ["在线修改覆盖了只读配置文件：{keys}", "将 getBrokerConfig 显示的值写入配置文件"],
  broker_drained: ["已排空，不再接收新消息", "无需处理；`mqadmin broker drain --help` 说明了如何下线或恢复"],
  broker_fenced: ["另一个运行中的 Broker 使用了它的身份", "如果它运行在其他 Broker 存储的副本上，请停止它；其日志会指出是哪个 Broker"],
  broker_inactive: ["它报告自己处于未激活状态", "在其日志中查找原因"],
  broker_missing: ["未注册；该副本组应有 {expected} 个 Broker，现有 {count} 个", "启动或替换它；如果已下线，请运行 `{command}`"],
  broker_permission_limited: ["brokerPermission={permission}：读写受限", "如非有意设置，请运行 `{command}`"],
  broker_settings_differ: ["它的配置与主节点不同，故障切换会改变这些设置：{settings}", "确定每项的取值，再在缺少该值的 Broker 上运行 `mqadmin updateBrokerConfig -b ADDRESS -k KEY -v VALUE`"],
  broker_unreachable: ["请求失败：{error}", "确认它正在运行，且其注册地址（brokerIP1 和 listenPort，或 advertisedListeners）可以访问"],
  checked_from_outside: ["Controller 只有内部地址，因此未检查 Controller 和 SyncStateSet", "在集群内部网络中再运行一次 doctor"],
  external_address_missing: ["它没有监听器 {listener} 的地址，该监听器的客户端会得到它的内部地址", "在它的 advertisedListeners 中添加 {listener}:HOST:PORT"],
  external_address_unverified: ["从本机访问它的地址 {address} 时没有 Broker 响应", "在监听器 {listener} 所在的网络中运行 doctor，并在 -n 中使用该端口"],
  external_address_wrong: ["它在监听器 {listener} 上的地址 {address} 通向或同时属于 {other}", "更正它的 advertisedListeners 或端口转发"],
  external_port_missing: ["它没有监听器 {listener} 的端口，且有 C++ 或 Go 消费者连接；外部的此类消费者可能丢失消费失败的消息", "在它的 listeners 中添加 {listener}:PORT，重启它，并将 {address} 转发到该端口"],
  external_port_bypassed: ["外部客户端没有使用监听器 {listener} 的端口 {port}；外部的 C++ 和 Go 消费者可能丢失消费失败的消息", "将 {address} 转发到端口 {port}"],
  external_address_unresolved: ["它无法解析监听器 {listener} 的地址，消息中仍是内部地址；外部的 C++ 和 Go 消费者可能丢失消费失败的消息", "在 advertisedListeners 中使用 IP 地址，或 Broker 能解析的域名"],
  external_address_unfit: ["监听器 {listener} 的地址与 brokerIP1 的 IP 版本不同，消息中仍是内部地址；外部的 C++ 和 Go 消费者可能丢失消费失败的消息", "在 advertisedListeners 和 brokerIP1 中使用相同的 IP 版本"],
  listener_unused: ["Broker 通告了该监听器，但这些 NameServer 都没有配置它", "在 NameServer 的 listeners 中添加 {listener}:PORT，或更正 advertisedListeners"],
  certificate_expiring: ["{key} 中的证书有效期至 {time}", "用续期后的证书替换该文件；服务会自动加载，无需重启"],
  config_problem: ["配置有问题：{detail}", "参见 docs/reference/broker-config.md"],
  config_unchecked: ["无法检查配置：{error}", "将 mqbroker 安装到 mqadmin 所在目录或 PATH 中"],
  consumer_group_awaiting_retry: ["{queues} 中最早的消息未被确认，正在等待再次投递", "如果持续如此，请用 `{command}` 查看该消息，并检查消费者日志"],
  consumer_group_disabled: ["在 {masters} 上 consumeEnable=false，已积压 {lag} 条消息", "用 updateSubGroup -s true 启用"],
  consumer_group_paused: ["在 {masters} 上已暂停，不会从那里收到消息", "在其消息过期或写满磁盘之前，用 `{command}` 恢复"],
  consumer_group_clients_excluded: ["只要该组还有其他客户端，以下客户端就处于隔离状态：{clients}", "在它们恢复或重启之后，运行 `{command}`"],
  consumer_group_suspension_differs: ["{masters} 上缺少其他主节点已有的暂停或隔离", "重新执行最后一次 `mqadmin group pause`、resume、exclude 或 include"],
  consumer_group_model_differs: ["在 {dividing} 上缺少 consume.model=BROADCASTING，那里的每条消息只会投递给一个客户端", "停止其客户端，在那里删除该组，再带上该属性重新创建"],
  client_id_shared: ["客户端 ID {clientId} 同时被 {addresses} 使用，每条消息只会到达其中一个客户端", "为每个客户端设置不同的主机名；若有客户端刚刚重连，请两分钟后再运行 doctor"],
  consumer_group_fifo_differs: ["在 {ordered} 上是 FIFO，在 {unordered} 上不是，那里的消息会乱序投递", "运行 updateSubGroup -o true，然后重启其 Push 消费者"],
  consumer_group_fifo_head_failing: ["客户端 {clients} 未能处理 {queues} 的第一条 FIFO 消息，阻塞了 {lag} 条消息", "用 `{command}` 查看该消息，并查明监听器为何失败或不返回；如需跳过它继续消费，可用 `{unblock}` 将其移入死信"],
  consumer_group_forbidden: ["在 {masters} 上不允许读取 {topics}，已积压 {lag} 条消息", "检查该组的 consumeEnable 和被禁止的主题、主题的 perm 和 readQueueNums，以及 brokerPermission"],
  consumer_group_lag: ["已积压 {lag} 条消息（{topics}）", "在消费组页面或用 `mqadmin group diagnose` 找出积压的队列、其客户端和原因"],
  consumer_group_messages_failing: ["其客户端未能处理 {topics} 的大部分消息，已积压 {lag} 条消息", "在这些消息成为死信之前检查消费者日志；可用 `{command}` 查看其中一条"],
  consumer_group_no_master: ["在 {brokers} 上积压 {lag} 条消息，其主节点不可用", "启动主节点；Pop、gRPC 和顺序消费者无法使用从节点"],
  consumer_group_offline: ["已积压 {lag} 条消息（{topics}），且没有消费者", "启动其消费者，并检查它们的订阅、NameServer 地址和权限"],
  consumer_group_slow: ["消费慢于生产（每秒消费 {consumed} 条，生产 {produced} 条），已积压 {lag} 条消息（{topics}）", "加快监听器，或增加线程或消费者；每个 Pull 消费者至少需要一个队列"],
  consumer_group_missing: ["在 {brokers} 上不存在，其客户端的 {count} 个请求被拒绝", "用 `{command}` 创建该组；或停止其客户端"],
  consumer_group_denied: ["{brokers} 拒绝了其客户端的 {count} 个请求：{remark}", "检查客户端的凭据，以及其用户是否拥有该组及其主题的 Sub 权限"],
  consumer_group_subscription_refused: ["{brokers} 拒绝了其客户端的 {count} 个请求：{remark}", "修正客户端的过滤表达式，或检查 enablePropertyFilter 和该组的 consumeBroadcastEnable"],
  consumer_group_reads_failing: ["{brokers} 无法读取其后续消息：{remark}", "检查 Broker 的磁盘或存储桶；客户端会重试，不会跳过消息"],
  consumer_group_retries_refused: ["{brokers} 无法保存其消费失败的消息以便重试：{remark}", "在 Broker 上排除该原因；在此之前，客户端会自行重试这些消息"],
  consumer_group_client_id_shared: ["位于 {addresses} 的客户端使用同一个 ID {client}，因此会消费相同的消息", "为每个客户端设置不同的实例名（instanceName 或 -Drocketmq.client.name），然后重启"],
  consumer_group_messages_lost: ["在 {topics} 中有 {count} 条消息在消费之前已被删除或损坏，最近一次在 {minutes} 分钟前", "从消息来源、备份或仍保有这些消息的副本重新发送；然后检查每个副本的磁盘使用率、fileReservedTime 和时钟"],
  consumer_group_stuck: ["客户端 {clients} 已卡住：{queues} 已有 {seconds} 秒没有进展，积压 {lag} 条消息", "用 `{exclude}` 将其队列转给该组的其他客户端；然后检查其日志中是否有被拒绝的请求，在线程转储（`{command}`）中查找被阻塞的监听器，或重启该客户端"],
  consumer_group_subscriptions_differ: ["其客户端订阅的主题或 Tag 不一致，部分消息不会被消费：{clients}；主题 {topic} 的订阅：{filters}", "同一消费组的所有客户端应使用相同的订阅，或改用不同的消费组"],
  consumer_group_awaits_lock: ["客户端 {clients} 已离开，但未释放 {queues} 的锁，{lag} 条消息因此延迟", "请等待：锁在最后一次续期 60 秒后过期，其他客户端会在随后 20 秒内接管；正常关闭的消费者会释放其持有的锁"],
  consumer_group_awaits_memory: ["在 {brokers} 上已积压 {lag} 条消息，消费者正在等待内存份额 {share}", "运行 `mqadmin doctor` 查找该份额的最大占用者，或为 Broker 增加内存"],
  consumer_group_throttled: ["已积压 {lag} 条消息，在 {brokers} 上受配额限制：{quota}", "如非有意设置，请在配额页面或用 `mqadmin quota update` 调高配额；增加消费者没有帮助"],
  controller_no_quorum: ["未形成多数派（{all} 个中有 {responding} 个响应），主节点故障时无法切换", "使用原有存储启动多数 Controller，并检查它们之间的网络"],
  controller_unreachable: ["请求失败：{error}", "启动它，并确认本机可以访问；`mqadmin controller set-peers` 可替换它"],
  excess_shards: ["最近十分钟内，由于磁盘或 CPU 饱和，其 {shards} 个分片的大部分提交在相互等待", "如果 CPU 尚有余量，请使用更快的磁盘，或将存储调整为 {advised} 个分片以减少磁盘请求（docs/operating/resharding.md）"],
  core_stalled: ["最近十分钟内，{task} 使一个核心停顿了 {milliseconds} ms", "在其日志中搜索 `a task stalled its core`；如果其中指出了某种请求，请减小或减少这类请求"],
  disk_full: ["磁盘已满，拒绝写入", DISK_FIX],
  consumer_group_fills_disk: [
    "该消费组未消费的消息占用了 {percent}% 的消息存储空间；达到 100% 时 Broker 将拒绝所有发送",
    "消费或跳过这些消息，删除该消费组，或设置 cleanFileForciblyEnable=true 以删除未消费的消息",
  ],
  disk_usage_high: ["CommitLog 磁盘已使用 {percent}%", DISK_FIX],
  expected_brokers_unknown: ["其预期 Broker 列表不可靠：{error}", "确保 kvConfigPath 所在目录可写；如果列表已损坏，请修复它"],
  expected_brokers_unsupported: ["它不记录 Broker，因此无法发现整组缺失，或无 Controller 时的从节点缺失", "使用新版 RingMQ NameServer，或对每个 Broker 的 Prometheus `up` 指标设置告警"],
  findings_omitted: ["{count} 项结果中有 {omitted} 项未列出", "`mqadmin doctor --limit {count}` 可全部列出"],
  io_uring_unavailable: ["io_uring 不可用：{detail}", "运行 `mqadmin doctor` 查看修复方法；在此之前 Broker 使用阻塞 I/O 线程"],
  lane_offline: ["该泳道积压 {lag} 条消息且没有消费者，其基线消费组会跳过这些消息", "启动灰度消费者，或用 `{command}` 将消息交还基线消费组"],
  lane_partly_open: ["该泳道在 {brokers} 上处于关闭状态，那里的匹配消息由基线消费组消费", "重新运行 `mqadmin lane open`，或运行 `{command}`"],
  lane_subscription_differs: ["其客户端缺少基线消费组对 {subscriptions} 的订阅，因此部分匹配消息可能不会到达灰度消费者", "让泳道的客户端使用与基线消费组相同的订阅，或运行 `{command}`"],
  lane_unfinished: ["该泳道在 {brokers} 上的开启或关闭尚未完成，其消息仍在等待", "重新运行 `mqadmin lane open`，或运行 `{command}`"],
  lag_broadcasting: ["它使用广播模式，只有其客户端知道消费位点", "`mqadmin consumerStatus` 可显示 Remoting 客户端的位点"],
  lag_causes_unsupported: ["在 {brokers} 上只能发现没有消费者和订阅不一致", "其他原因以及 LMQ 和 Lite 主题的积压需要新版 RingMQ Broker"],
  lag_retries_pending: ["过去一小时内，其消费者至少有 {count} 条消息消费失败并发回重试；重试消息到期后才计入积压", "请在消息成为死信之前检查应用日志"],
  lag_master_new: ["主节点刚刚当选，其消费者可能尚未注册", "请一分钟后再检查"],
  lag_queues_omitted: ["列表省略了 {count} 个积压较少的队列；总数是完整的", "请先处理已列出的队列"],
  lag_topics_hidden: ["它还消费当前用户无权访问的主题，这些主题的积压未计入", "使用对这些主题有 Get 权限的用户"],
  memory_share_full: ["内存份额 {share} 已使用 {used} / {max} MiB；最大占用者：{holder}", "参见 docs/operating/memory.md"],
  memory_short: ["已使用 {used} / {max} MiB 内存，缓存和内存份额已缩小", "为 Broker 增加内存"],
  slave_memory_small: ["用于表的内存只有 {max} MiB，而主节点已使用 {used} MiB，最多可达 {master} MiB", "为它分配与主节点相同的内存"],
  limit_near: ["接近 {limit} 的上限：{used} / {max}", "参见 docs/reference/limits.md"],
  limit_reached: ["已达到 {limit} 的上限：{used} / {max}", "参见 docs/reference/limits.md"],
  stale_log_kept: ["已将日志移至 {directories}，其中可能有主节点缺少的消息", "用 `mqstore extract` 和 `mqstore resend` 恢复这些消息，然后删除该日志"],
  master_awaits_slaves: ["该主节点曾断电或其存储被标记为不完整，在与从节点比对日志之前保持只读", "启动其从节点；或运行 `mqadmin broker skip-recovery`，放弃只有从节点才有的消息"],
  master_missing: ["没有主节点", "启动其主节点；使用 Controller 时，Broker 日志中的 `cannot elect a master` 给出了原因和命令"],
  messages_lost: ["数据损坏，{count} 条消息读取失败", "运行 `mqstore verify STORE` 定位损坏；从节点可能有完好的副本"],
  messages_possibly_lost: ["它在 {time} 成为主节点，此前最新的消息可能已丢失（原因：{event}）", "与生产者的记录核对，并重新发送缺失的消息；此项在一小时内为警告，之后为提示，一天后消失"],
  multiple_masters: ["有多个主节点（{addresses}），各自存储着其他主节点没有的消息", "选定一个，终止其余主节点及其从节点；保留它们的存储，并在重启前设置 asyncLearner=true，未使用 Controller 时设置 brokerRole=SLAVE；参见 docs/operating/second-site.md"],
  name_server_brokers_differ: ["其 Broker 与 {other} 的不一致：{brokers} 只在其中一个上注册", `若两者属于不同站点，请保持站点隔离并分别运行 doctor；否则${REGISTER_FIX}`],
  name_server_empty: ["没有已注册的 Broker", "启动 Broker，并在 -n 或 namesrvAddr 中指定此 NameServer"],
  name_server_topics_differ: ["其主题与 {other} 的不一致，例如 {topics}", REGISTER_FIX],
  name_server_unreachable: ["请求失败：{error}", "启动它，或将其从 Broker 和客户端的 namesrvAddr 中移除"],
  open_file_limit_low: ["打开文件数上限只有 {limit}", "在 systemd 单元中设置 LimitNOFILE=655350，或运行 ulimit -n 655350"],
  permission_denied: ["未能检查：{error}", "使用拥有错误信息所指权限的用户"],
  old_password_accepted: ["用户已更换的旧密码仍是服务器之间的密钥，因此依然有效", "在所有服务器上用 innerClientAuthenticationCredentials 设置服务器专用账号"],
  protection_off: ["由于 {key} 的设置，一项已配置的保护未生效：{cause}", "{fix}"],
  rules_only_for_proxies: ["它保存了 ACL 规则，但自身不执行", "除非客户端只能访问启用了鉴权的 Proxy，否则请设置 authenticationEnabled=true 和 authorizationEnabled=true"],
  registration_incomplete: ["{all} 个 NameServer 中有 {missing} 个缺少其完整路由：{reasons}", "检查其 namesrvAddr 中的 NameServer 是否可达，并查看它们的日志；它会持续重试"],
  quotas_differ: ["其配额与 {other} 不一致：{quotas}", "若非有意如此，请使用 -c 重新执行每个配额的最后一次变更"],
  replica_group_missing: ["其所有 Broker 均未注册（{addresses}），消息不可用", "启动这些 Broker；如果该组已下线，请运行 `{command}`"],
  replica_settings_differ: ["它的 {key}={value}，而主节点为 {master}，故障切换后副本数会改变", "{command}"],
  shard_fenced: ["{shard}：{error}；拒绝写入", "磁盘写入或刷盘失败：查看 Broker 日志，修复磁盘后重启 Broker"],
  shard_unavailable: ["{shard}：{error}", "检查 Broker 的磁盘空间、打开文件数上限和内存；它会自动重试，无需重启"],
  slave_disconnected: ["没有在复制", "在其日志中查找复制错误，并确认它能访问主节点的 brokerIP2 和 haListenPort"],
  slave_lag: ["落后主节点 {bytes} 字节", "在从节点日志中查找复制错误；如果没有，则是其磁盘或网络太慢"],
  slave_of_other_group: ["它复制的是 {group}，并把该副本组的消息当作自己的消息提供", "更正它的 brokerName；或更正它的 haMasterAddress，并以空存储启动"],
  sync_state_set_below_minimum: ["拒绝发送：SyncStateSet 大小为 {size}，小于 minInSyncReplicas={minimum}", SLAVES_FIX],
  sync_state_set_small: ["SyncStateSet 应有 {expected} 个 Broker，现有 {size} 个，新消息的副本数减少", SLAVES_FIX],
  tables_unchecked: ["它有响应，但其主题和消费组未能全部检查：{error}", "使用更长的 --timeout 再次运行 doctor"],
  tiered_backlog: ["分级存储积压 {backlog}，落后 {seconds} 秒", "检查存储桶的速度和从节点，或调高 tieredStoreUploadConcurrency"],
  tiered_data_dropped: ["已删除 {bytes} 尚未上传的日志", "这些消息已丢失；请增加磁盘空间，或设置 tieredStoreDropWhenDiskFull=false"],
  tiered_history_left_behind: ["该存储是副本且使用了新的前缀，消费者会跳过原存储桶中 {bytes} 的历史消息", "如需保留这些消息，请改用原存储桶重启，并运行 `mqadmin broker take-over-bucket`"],
  tiered_objects_damaged: ["分级存储中有 {count} 个对象损坏或缺失，例如 {error}", "用 mqstore tiered verify 列出它们，并从存储桶的历史版本或副本恢复"],
  tiered_read_failing: ["读取分级存储消息的消费者正在等待：{error}", "检查存储桶及其凭证；消费者会重试，不会跳过消息"],
  tiered_retention_inherited: ["它的 {key}={value}，但副本组的值 {applied} 保留更久，因此以后者为准", "运行 `{command}`；若改用 {value}，则会删除更早的历史消息"],
  tiered_settings_differ: ["它的 {key}={value}，而主节点为 {master}，保留策略可能取决于哪个节点是主节点", "{command}"],
  tiered_slave_unprepared: ["其主节点使用分级存储而它没有，故障切换后消费者会跳过历史消息", "如有必要请先升级，再复制主节点的 tieredStore 和 objectStore 配置项并重启"],
  tiered_upload_failing: ["无法写入分级存储，积压 {backlog}，落后 {seconds} 秒：{error}", "检查存储桶及其凭证；Broker 会重试，并保留日志直到磁盘写满"],
  topic_missing_on_masters: ["在 {masters} 上没有队列，负载未被分担", "如非有意设置，请对每个缺少它的主节点运行 `{command}`；新的副本组请改用 `mqadmin apply` 或 `mqadmin broker copy-metadata`；增加队列会使顺序消息的键改变队列"],
  topic_queues_unreadable: ["在 {masters} 上有 {write} 个写队列，但只有 {read} 个读队列，生产者会写入消费者无法读取的队列", "运行 updateTopic -r {write} -w {write}；如需减少队列，请先调低 -w，消费完后再调低 -r"],
  truncation_refused: ["它有主节点缺少的已确认消息，已停止复制", "选择要保留的日志：其日志中的 `refusing to truncate the log` 给出了命令"],
  write_permission_wiped: ["写权限已被清除，生产者不会向它发送消息", "维护结束后运行 `{command}`"],
};

/** The words of a subject that are not names. */
const SUBJECTS = [
  [/^name server /, "NameServer "], [/^controllers? /, "Controller "], [/^replica group /, "副本组 "], [/^consumer group(?: |s$)/, "消费组 "],
  [/^topic(?: |s$)/, "主题 "], [/^this machine$/, "本机"], [/ master /, " 主节点 "], [/ slave /, " 从节点 "], [/ broker /, " Broker "],
];

function translated(finding) {
  const texts = language() === "zh" && CHINESE[finding.code];
  if (!texts) return finding;
  const [cause, fix] = texts.map((text) => text.replace(/\{(\w+)\}/g, (_, name) => finding.fields[name]));
  const subject = SUBJECTS.find(([pattern]) => pattern.test(finding.about));
  return { about: subject ? finding.about.replace(...subject) : finding.about, cause, fix };
}

const STYLES = { error: "bad", warning: "warn", info: "" };

function command(text) {
  const code = el("code", {}, text);
  const copy = ({ target }) => {
    getSelection().selectAllChildren(code);
    // The clipboard API needs HTTPS, and a console is often served without it.
    if (!document.execCommand("copy")) return;
    target.textContent = t("Copied");
    getSelection().removeAllRanges();
  };
  return el("span", { class: "command" }, code, el("button", { class: "plain", click: copy }, t("Copy")));
}

/** Every second part is a command. */
const partsOf = (fix) => (/^mqadmin [^`;]*$/.test(fix) ? ["", fix] : fix.split("`"));

/** With a `headline`, the cause and its queues are folded away. */
export function findingNote(finding, headline) {
  const { about, cause: text, fix } = translated(finding), parts = partsOf(fix), { error } = finding.fields ?? {};
  const cause = error ? text.replace(error, () => explained(error, "")) : text;
  const untranslated = parts.length > 1 ? [] : partsOf(finding.fix).filter((text, at) => at % 2 && !fix.includes(text));
  return el("div", { class: `note ${STYLES[finding.severity]}`, "data-code": finding.code },
    headline ? el("details", {}, el("summary", {}, el("b", {}, headline)), cause) : [el("b", {}, about), `: ${cause}`],
    el("span", { class: "fix" }, parts.map((text, at) => (at % 2 ? command(text) : text)), untranslated.map(command)));
}
