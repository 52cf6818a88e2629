// The driver of the npm package rocketmq-client-nodejs. tests/src/harness/driver.rs describes the input and output.
'use strict';

const { createInterface } = require('node:readline');
const { ConsumeResult, Producer, PushConsumer } = require('rocketmq-client-nodejs');

const producers = new Map();
const verdicts = [];

const options = endpoints => ({ endpoints, namespace: '', requestTimeout: 30_000 });
const report = (...words) => console.log(words.join(' ').replaceAll('\n', ' '));

async function send(_name, server, topic, tag, body) {
  if (!producers.has(server)) {
    const producer = new Producer(options(server));
    await producer.startup();
    producers.set(server, producer);
  }
  return (await producers.get(server).send({ topic, tag, body: Buffer.from(body) })).messageId;
}

function consume(name, server, topic, consumerGroup) {
  const messageListener = {
    consume: message => new Promise(resolve => report('GOT', name, verdicts.push(resolve) - 1, message.body)),
  };
  const subscriptions = new Map().set(topic, '*');
  return new PushConsumer({ ...options(server), consumerGroup, subscriptions, messageListener }).startup();
}

let commands = Promise.resolve();
createInterface({ input: process.stdin }).on('close', () => process.exit(0)).on('line', line => {
  const [command, ...words] = line.split(' ');
  if (words.length === 1) {
    verdicts[words[0]](command === 'accept' ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE);
    return;
  }
  commands = commands.then(() => ({ send, consume })[command](...words))
    .then(id => report('DONE', words[0], id), error => report('ERROR', words[0], error));
});
