// Sends and receives with RocketMQ's gRPC client for Node.js, from the npm package rocketmq-client-nodejs.
//
// clients.cjs --endpoints HOST:PORT --prefix NAME
// The topics NAME_node, NAME_node_push and NAME_node_recall must exist.
// Prints "PASS name (ms)" or "FAIL name: reason" per scenario, then "TOTAL passed=N failed=M ms=T".
// Exits with status 1 if any scenario failed.
'use strict';

const { ConsumeResult, Producer, PushConsumer, SimpleConsumer } = require('rocketmq-client-nodejs');

const LIMIT_MS = 40_000;
// The CRC32 of these bodies is FEDCBA98, 00000ABC and 0. A push consumer discards a body whose digest has another format.
const CRC_BODIES = ['high342PspE', 'small101uMJM', 'zero766lgAg'];

const options = {};
for (let i = 2; i + 1 < process.argv.length; i += 2) {
  options[process.argv[i].replace(/^--/, '')] = process.argv[i + 1];
}
const { endpoints, prefix = 'grpc' } = options;
const { RINGMQ_ACCESS_KEY: accessKey, RINGMQ_SECRET_KEY: accessSecret } = process.env;
const common = { endpoints, namespace: '', requestTimeout: LIMIT_MS, sessionCredentials: accessKey && { accessKey, accessSecret } };

function check(holds, what) {
  if (!holds) {
    throw new Error(what);
  }
}

async function eventually(what, holds) {
  const end = Date.now() + LIMIT_MS;
  while (!holds()) {
    check(Date.now() < end, `not within ${LIMIT_MS} ms: ${what()}`);
    await new Promise(resolve => setTimeout(resolve, 20));
  }
}

async function withProducer(topic, work) {
  const producer = new Producer({ ...common, topics: [topic] });
  await producer.startup();
  try {
    return await work(producer);
  } finally {
    await producer.shutdown();
  }
}

function sendAll(topic, texts) {
  return withProducer(topic, async producer => {
    for (const text of texts) {
      await producer.send({ topic, tag: 't', keys: [text], body: Buffer.from(text) });
    }
  });
}

/** Each message is received once. */
async function simple(topic) {
  const subscriptions = new Map().set(topic, 't');
  const consumer = new SimpleConsumer({ ...common, consumerGroup: `${topic}_group`, subscriptions, awaitDuration: 5000 });
  await consumer.startup();
  try {
    await consumer.receive(1, 15_000);
    const expected = Array.from({ length: 10 }, (_none, i) => `m${i}`);
    await sendAll(topic, expected);
    const got = [];
    const end = Date.now() + LIMIT_MS;
    while (got.length < expected.length && Date.now() < end) {
      for (const message of await consumer.receive(16, 15_000)) {
        got.push(message.body.toString());
        await consumer.ack(message);
      }
    }
    check(got.sort().join() === expected.join(), `expected ${expected}, got ${got}`);
  } finally {
    await consumer.shutdown();
  }
}

async function withListener(topic, work) {
  const got = [];
  const messageListener = {
    async consume(message) {
      got.push(message.body.toString());
      return ConsumeResult.SUCCESS;
    },
  };
  const subscriptions = new Map().set(topic, '*');
  const consumer = new PushConsumer({ ...common, consumerGroup: `${topic}_group`, subscriptions, messageListener });
  await consumer.startup();
  try {
    await work(got);
  } finally {
    await consumer.shutdown();
  }
}

/** A listener receives the sent messages. */
function push(topic) {
  return withListener(topic, async got => {
    await sendAll(topic, CRC_BODIES);
    await eventually(() => `${CRC_BODIES}, got ${got}`, () => got.length >= 3);
    check(got.sort().join() === CRC_BODIES.join(), `got ${got}`);
  });
}

/** A timer message is recalled before it is due. */
function recall(topic) {
  return withListener(topic, got => withProducer(topic, async producer => {
    const send = (text, delay) => producer.send({ topic, delay, body: Buffer.from(text) });
    const wrong = await send('wrong', 3000);
    await send('right', 3200);
    await producer.recallMessage(topic, wrong.recallHandle);
    await eventually(() => 'the message that is left', () => got.length > 0);
    check(got.join() === 'right', `got ${got}`);
  }));
}

async function main() {
  const begin = Date.now();
  let passed = 0;
  let failed = 0;
  for (const [name, scenario, topic] of [
    ['node_simple', simple, 'node'],
    ['node_push', push, 'node_push'],
    ['node_recall', recall, 'node_recall'],
  ]) {
    const start = Date.now();
    try {
      await scenario(`${prefix}_${topic}`);
      console.log(`PASS ${name} (${Date.now() - start})`);
      passed += 1;
    } catch (error) {
      console.log(`FAIL ${name}: ${String(error.stack || error).replace(/\s+/g, ' ')}`);
      failed += 1;
    }
  }
  console.log(`TOTAL passed=${passed} failed=${failed} ms=${Date.now() - begin}`);
  process.exit(failed === 0 ? 0 : 1);
}

main();
