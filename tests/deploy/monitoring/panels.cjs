// Compares every Grafana panel and alert rule, as a real Prometheus evaluates it, with the known values of a workload
// on two masters and two slaves. It then kills both masters: broker-a fails over, and broker-b keeps only its slave.
//
// panels.cjs PROMETHEUS_URL DASHBOARD STORE_DIRECTORY BROKER...
// The brokers are the master and the slave of broker-a, then of broker-b, each as ADDRESS,HTTP_ADDRESS,PID.
// Prints "PASS name (ms)" or "FAIL name: reason" per scenario, then "TOTAL passed=N failed=M ms=T".
'use strict';

const fs = require('node:fs');
const { Workload, BODY, IDLE_CONNECTIONS } = require('./workload.cjs');

const LIMIT_MS = 60_000;
const [prometheus, dashboard, store, ...rest] = process.argv.slice(2);
const brokers = rest.map((text, number) => {
  const [address, instance, pid] = text.split(',');
  return { address, instance, pid: Number(pid), isMaster: number % 2 === 0, name: `broker-${'aabb'[number]}` };
});
const panels = JSON.parse(fs.readFileSync(dashboard)).panels.filter((panel) => panel.targets);
const begin = Date.now(), checked = new Set();
let passed = 0, failed = 0, windowStart = begin;

async function get(path) {
  const response = await (await fetch(`${prometheus}/api/v1/${path}`)).json();
  if (response.status !== 'success') throw new Error(`${path}: ${response.error}`);
  return response.data;
}

const query = async (expression) => (await get(`query?query=${encodeURIComponent(expression)}`)).result;
const rules = async () => (await get('rules')).groups.flatMap((group) => group.rules);

/** Repeats `check` until it does not throw. */
async function scenario(name, check) {
  const start = Date.now(), label = name.replaceAll(/\W+/g, '_');
  checked.add(name);
  for (;;) {
    const error = await check().then(() => null, (thrown) => thrown);
    if (!error) {
      passed += 1;
      return console.log(`PASS ${label} (${Date.now() - start})`);
    }
    if (Date.now() > start + LIMIT_MS) {
      failed += 1;
      return console.log(`FAIL ${label}: ${error.message}`);
    }
    await new Promise((resolve) => setTimeout(resolve, 500));
  }
}

/** Each name must occur once, with its number or within its range. Any other series must be 0. */
function compare(series, expected) {
  const holds = (value, known) => (Array.isArray(known) ? known[0] <= value && value <= known[1] : value === known);
  const isComplete = Object.keys(expected).every((name) => series.filter(([own]) => own === name).length === 1);
  if (!isComplete || !series.every(([name, value]) => holds(Number(value), expected[name] ?? 0))) {
    throw new Error(`${JSON.stringify(series)} instead of ${JSON.stringify(expected)}`);
  }
}

async function evaluate({ expr, legendFormat }) {
  const result = await query(expr.replaceAll('$__rate_interval', `${Date.now() - windowStart}ms`).replaceAll(/\$(cluster|broker)\b/g, '.*'));
  return result.map(({ metric, value }) => [legendFormat.replaceAll(/{{(\w+)}}/g, (_all, label) => metric[label]), value[1]]);
}

const panel = (title, expected) => scenario(title, async () => {
  const { targets } = panels.find((one) => one.title === title);
  compare((await Promise.all(targets.map(evaluate))).flat(), await expected());
});

/** Checks the rule's pending and firing alerts, named by one label. */
const alert = (name, label, expected) => scenario(name, async () => {
  const rule = (await rules()).find((one) => one.name === name);
  if (rule.health !== 'ok') throw new Error(`the rule is ${rule.health}`);
  compare(rule.alerts.map((one) => [one.labels[label], one.value]), await expected());
});

/** Checks the value that a rule compares with a threshold that this workload does not reach. */
const quietAlert = (name, legendFormat, expected) => scenario(name, async () => {
  const rule = (await rules()).find((one) => one.name === name);
  if (rule.health !== 'ok') throw new Error(`the rule is ${rule.health}`);
  compare(await evaluate({ expr: rule.query.replace(/ > \S+$/, ''), legendFormat }), await expected());
});

/** Prometheus extrapolates rates and increases to the ends of their window. */
const about = (value) => [0.85 * value, 1.15 * value];
const EACH = '{{node_id}} at {{instance}}';
const eachBroker = (value) => Object.fromEntries(brokers.map((one) => [`${one.name} at ${one.instance}`, value(one)]));

function diskUsage() {
  const { blocks, bfree, bavail } = fs.statfsSync(store), used = (blocks - bfree) / (blocks - bfree + bavail);
  return [used - 0.01, used + 0.01];
}

/** The window has 2 rounds of broker-a and 4 of broker-b, so the rates do not depend on the speed of the machine. */
function checkRates(a, b) {
  const rate = (count) => about(1000 * count / (Date.now() - windowStart));
  // A quantile is interpolated within a bucket.
  const latency = (...loads) => [0.01, 10 * Math.max(...loads.map((load) => load.slowestMs))];
  const latencies = () => ({ 'broker-a': latency(a), 'broker-b': latency(b) });
  return Promise.all([
    panel('Messages in', () => ({ in: rate(24) })),
    panel('Messages out', () => ({ out: rate(18) })),
    panel('Messages in, by broker', () => ({ 'broker-a': rate(8), 'broker-b': rate(16) })),
    panel('Messages out, by broker', () => ({ 'broker-a': rate(6), 'broker-b': rate(12) })),
    panel('Messages in, top 10 topics', () => ({ board: rate(18), deals: rate(6) })),
    panel('Bytes in and out', () => ({ in: rate(18 * BODY.length), out: rate(18 * BODY.length) })),
    panel('Send latency', () => ({ p50: latency(a, b), p99: latency(a, b), 'p99.9': latency(a, b) })),
    panel('Send latency, p99 by broker', latencies),
    quietAlert('RingmqSlowSends', '{{node_id}}', latencies),
    panel('Error responses', () => ({ 'consumer_send_msg_back: system_error': rate(6) })),
    panel('Transactions', () => ({ committed: rate(6), 'rolled back': rate(6), open: 3 })),
    panel('Clients', () => ({ producers: 1, consumers: 1 })),
    panel('Connections', () => eachBroker((one) => (one.isMaster ? [IDLE_CONNECTIONS, IDLE_CONNECTIONS + 20] : [1, 20]))),
  ]);
}

function checkLag(since) {
  const age = () => ({ 'idle: backlog': about(Date.now() - since) });
  return Promise.all([
    panel('Consumer lag', () => ({ lag: 300 })),
    panel('Consumer lag, top 10', () => ({ 'idle: backlog': 300 })),
    panel('Age of the oldest unconsumed message', age),
    quietAlert('RingmqGroupBehind', '{{consumer_group}}: {{topic}}', age),
    alert('RingmqGroupWithoutConsumers', 'consumer_group', () => ({ idle: 300 })),
  ]);
}

/** The ranges for each memory share of each broker. Only the tables, with the system topics, are never empty. */
async function eachShare(entries) {
  const limits = await query('ringmq_memory_limit_bytes');
  if (limits.length < 6 * brokers.length) throw new Error(`only ${limits.length} memory shares`);
  const used = (share) => (share === 'tables' ? [200e3, 2e6] : [0, 4e6]);
  return Object.fromEntries(limits.flatMap(({ metric, value }) => entries(metric, used(metric.share), Number(value[1]))));
}

function checkIdle(rejected) {
  const replication = () => ({ 'broker-a: 2': 0, 'broker-b: 1': 0 });
  const fractions = (name) => eachShare((labels, used, limit) => [[`${name(labels)} ${labels.share}`, used.map((bytes) => bytes / limit)]]);
  return Promise.all([
    panel('Shards rejecting messages', () => ({ closed: 0 })),
    quietAlert('RingmqTakesNoMessages', EACH, () => eachBroker(() => 0)),
    panel('Messages lost in 24 hours', () => ({ lost: 0 })),
    alert('RingmqMessagesLostUnread', 'consumer_group', () => ({})),
    alert('RingmqMessagesPossiblyLost', 'cause', () => ({})),
    quietAlert('RingmqMessagesLost', EACH, () => eachBroker(() => 0)),
    panel('Highest disk usage', () => ({ used: diskUsage() })),
    panel('Disk usage', () => eachBroker(diskUsage)),
    quietAlert('RingmqDiskNearlyFull', EACH, () => eachBroker(diskUsage)),
    panel('Unflushed bytes', () => eachBroker(() => 0)),
    panel('Replication lag', replication),
    quietAlert('RingmqSlaveBehind', '{{node_id}}: {{broker_id}}', replication),
    panel('Memory shares', () => eachShare(({ share }, used, limit) => [[share, used], [`${share} limit`, about(limit)]])),
    panel('Memory shares in use', () => fractions((labels) => labels.node_id)),
    quietAlert('RingmqMemoryShareFull', '{{instance}} {{share}}', () => fractions((labels) => labels.instance)),
    panel('Pending timer messages', () => ({ 'broker-a': 1, 'broker-b': 2 })),
    panel('Dead letters in 10 minutes', () => ({ reader: about(1) })),
    alert('RingmqDeadLetters', 'consumer_group', () => ({ reader: about(1) })),
    alert('RingmqQuotaExceeded', 'node_id', () => ({ 'broker-b': about(rejected / 300) })),
    alert('RingmqHealthError', 'code', () => ({})),
    alert('RingmqHealthUnknown', 'cluster', () => ({})),
  ]);
}

/** The findings also describe the test machine, so only the expected one is compared. */
const finding = (name, code) => scenario(name, async () => {
  const codes = (await rules()).find((one) => one.name === name).alerts.map((one) => `${one.labels.subject}: ${one.labels.code}`);
  if (codes.filter((one) => one === code).length !== 1) throw new Error(`${codes} instead of one ${code}`);
});

const awaitSeries = (name, expr, count) => scenario(name, async () => {
  compare(await evaluate({ expr: `count(${expr})`, legendFormat: 'series' }), { series: count });
});

async function main() {
  const a = await Workload.start(brokers[0].address, brokers[1].address, 1);
  const b = await Workload.start(brokers[2].address, brokers[3].address, 2);
  windowStart = Date.now();
  await awaitSeries('the start of the window', `timestamp(rocketmq_commit_messages_total) > ${windowStart / 1000 + 1}`, 2);
  await Promise.all([a.run(2), b.run(2)]);
  // A sum that is twice too high would pass through the right value before all replicas are scraped.
  await awaitSeries('the end of the rounds', `timestamp(ringmq_is_master) > ${Date.now() / 1000}`, 4);
  await awaitSeries('lag on all replicas', 'rocketmq_consumer_lag_messages{consumer_group="idle"} >= 100', 4);
  await checkRates(a, b);
  await a.deadLetter();
  await Promise.all([checkIdle(await b.exceedQuota()), checkLag(a.backlogSince)]);
  await awaitSeries('replicated offsets', 'rocketmq_consumer_lag_messages{topic="board"} == 0', 4);

  const masters = brokers.filter((one) => one.isMaster);
  masters.forEach((one) => process.kill(one.pid, 'SIGKILL'));
  await Promise.all([
    alert('RingmqBrokerDown', 'instance', () => Object.fromEntries(masters.map((one) => [one.instance, 0]))),
    quietAlert('RingmqFrequentElections', '{{broker_name}}', () => ({ 'broker-a': about(1) })),
    finding('RingmqHealthError', 'replica group broker-b: master_missing'),
    finding('RingmqHealthWarning', 'replica group broker-a: sync_state_set_small'),
  ]);
  await checkLag(a.backlogSince);
  await scenario('every panel and rule is checked', async () => {
    const names = [...panels.map((one) => one.title), ...(await rules()).map((one) => one.name)];
    compare(names.map((name) => [name, !checked.has(name)]), {});
  });
  console.log(`TOTAL passed=${passed} failed=${failed} ms=${Date.now() - begin}`);
  process.exit(failed ? 1 : 0);
}

main();
