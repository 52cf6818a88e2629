// Checks the Grafana dashboard and the alert rules against a real Prometheus: every panel has data, and every rule
// evaluates.
//
// panels.cjs --prometheus URL --board FILE --broker HOST:PORT --console URL --topic NAME
// The caller must send to and consume from the topic during the test.
// Prints "PASS name (ms)" or "FAIL name: reason" per scenario, then "TOTAL passed=N failed=M ms=T".
// Exits with status 1 if any scenario failed.
'use strict';

const fs = require('node:fs');
const { Remoting } = require('../../clients/browser/remoting.cjs');

const LIMIT_MS = 60_000;
/** The consumer group that mqbench uses. */
const GROUP = 'mqbench-consumer';

const options = {};
for (let i = 2; i + 1 < process.argv.length; i += 2) {
  options[process.argv[i].replace(/^--/, '')] = process.argv[i + 1];
}

async function ask(path) {
  const answer = await (await fetch(`${options.prometheus}/api/v1/${path}`)).json();
  if (answer.status !== 'success') throw new Error(`${path}: ${answer.error}`);
  return answer.data;
}

/** A panel's query with no dashboard variable selected. */
const asked = (target) => target.expr.replaceAll('$__rate_interval', '10s').replaceAll(/\$(cluster|broker)\b/g, '.*');

async function eventually(what, holds) {
  const end = Date.now() + LIMIT_MS;
  while (!await holds()) {
    if (Date.now() > end) throw new Error(what);
    await new Promise((resolve) => setTimeout(resolve, 250));
  }
}

/**
 * Dead-letters a message after Prometheus has scraped the group for a while: operators need an alert for the first dead
 * letter.
 */
async function giveUp(consumer) {
  const found = await (await fetch(`${options.console}/api/ask/printMsg?topic=${options.topic}&newest=1`)).text();
  const message = JSON.parse(found.split('\n')[0]);
  const offset = String(BigInt(`0x${message.offsetMessageId.slice(-16)}`));
  await consumer.request('consumerSendMsgBack', {
    offset, group: GROUP, delayLevel: -1, originMsgId: message.messageId, originTopic: options.topic, unitMode: false, maxReconsumeTimes: 16,
  });
}

async function main() {
  const begin = Date.now();
  let passed = 0, failed = 0;
  const scenario = async (name, work) => {
    const start = Date.now();
    try {
      await work();
      console.log(`PASS ${name} (${Date.now() - start})`);
      passed += 1;
    } catch (error) {
      console.log(`FAIL ${name}: ${String(error.message).replace(/\s+/g, ' ')}`);
      failed += 1;
    }
  };
  const consumer = await Remoting.connect(options.broker);
  await consumer.consume('panels@1', GROUP, options.topic);
  // The group has consumed nothing yet, and has requested a message that does not exist.
  const succeeds = (asked) => asked.then(() => true, () => false);
  await eventually('the topic is not there', () => succeeds(consumer.request('updateConsumerOffset', { consumerGroup: GROUP, topic: options.topic, queueId: 0, commitOffset: 0 })));
  if (await succeeds(consumer.request('consumerSendMsgBack', { offset: 1, group: GROUP, delayLevel: 0 }))) throw new Error('no message lies at 1');
  const { panels } = JSON.parse(fs.readFileSync(options.board));
  for (const panel of panels.filter((one) => one.targets)) {
    await scenario(`panel_${panel.title.toLowerCase().replaceAll(/\W+/g, '_')}`, async () => {
      const has = async (target) => (await ask(`query?query=${encodeURIComponent(asked(target))}`)).result.length > 0;
      await eventually('no data', async () => (await Promise.all(panel.targets.map(has))).some(Boolean));
    });
  }
  await scenario('rules', async () => {
    const rules = async () => (await ask('rules')).groups.flatMap((group) => group.rules);
    await eventually('a rule is not evaluated', async () => (await rules()).every((rule) => rule.health === 'ok'));
    if ((await rules()).length < 9) throw new Error(`${(await rules()).length} rules`);
  });
  await scenario('the_first_dead_letter_is_an_alert', async () => {
    await giveUp(consumer);
    await eventually('no alert', async () => (await ask('alerts')).alerts.some((alert) => alert.labels.alertname === 'RingmqDeadLetters'));
  });
  console.log(`TOTAL passed=${passed} failed=${failed} ms=${Date.now() - begin}`);
  process.exit(failed ? 1 : 0);
}

main();
