// Tests the console in a real browser: every page with zero, one and many topics, in both languages and three widths.
//
// pages.cjs --url URL --namesrv HOST:PORT --broker HOST:PORT --mqadmin PATH [--shots FOLDER]
// or, for a cluster with authentication enabled: pages.cjs --url URL --user NAME --password SECRET
// --brief yes tests only a cluster with one topic and group, in English at phone width and in Chinese at desktop width.
// --pages FOLDER serves the console's files from that directory, so that page changes need no broker rebuild.
// --suite NAME runs the scenarios that NAME.cjs exports instead.
// Prints "PASS name (ms)" or "FAIL name: reason" per scenario, then "TOTAL passed=N failed=M ms=T".
// Exits with status 1 if any scenario failed.
'use strict';

const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { WIDTHS, MARKUP, options, check, mqadmin, launch, open, go, settle, faults, everyPage, confirmChange } = require('./browser.cjs');
const { Remoting } = require('./remoting.cjs');

const MANY = 10_000;
/** More than the list of groups loads at once. */
const MANY_GROUPS = 600;

const PAGES = { overview: '', topics: 'topics', groups: 'groups', messages: 'messages', dead: 'dead' };

/** A newly started, empty cluster. */
async function nothing_there() {
  await everyPage('none', { ...PAGES, broker: `broker/${options.broker}` });
}

/** One topic with a group, messages and a dead letter, with markup in their text fields. */
async function one_of_each() {
  await mqadmin('updateTopic', '-c', 'DefaultCluster', '-t', 'orders', '-r', '4', '-w', '4');
  for (let number = 0; number < 3; number += 1) {
    await mqadmin('sendMessage', '-t', 'orders', '-p', `{"order":${number},"note":${JSON.stringify(MARKUP)}}`, '-k', `order-${number}`, '-c', MARKUP);
  }
  const stored = (await mqadmin('printMsg', '-t', 'orders', '-o', 'json')).split('\n').filter(Boolean).map((line) => JSON.parse(line));
  check(stored.length === 3, `expected 3 messages, found ${stored.length}`);
  const consumer = await Remoting.connect(options.broker);
  await consumer.consume(`10.0.0.7@${MARKUP}`, 'billing', 'orders');
  // Commit the end of each queue, so that the group has no lag.
  const ends = new Map(stored.map(({ queueId }) => [queueId, stored.filter((one) => one.queueId === queueId).length]));
  for (const [queueId, commitOffset] of ends) {
    await consumer.request('updateConsumerOffset', { consumerGroup: 'billing', topic: 'orders', queueId, commitOffset });
  }
  // A negative delay level sends the message straight to the dead-letter queue.
  const offset = String(BigInt(`0x${stored[0].offsetMessageId.slice(-16)}`));
  await consumer.request('consumerSendMsgBack', { offset, group: 'billing', delayLevel: -1, originMsgId: stored[0].messageId, originTopic: 'orders', unitMode: false, maxReconsumeTimes: 16 });
  const found = `messages?topic=orders&by=key&key=order-1`;
  await everyPage('one', {
    ...PAGES, topic: 'topic/orders', group: 'group/billing', letters: 'dead/billing', found, message: `message/orders/${stored[0].offsetMessageId}`,
  });
}

async function changes_ask_first() {
  const [page, seen] = await open(380, 'en');
  await go(page, 'topics');
  await confirmChange(page, seen, 'New topic', (window) => window.locator('[name=topic]').fill('made-here'));
  await go(page, 'topic/made-here');
  await confirmChange(page, seen, 'Edit', (window) => window.locator('[name=writeQueueNums]').fill('3'));
  await confirmChange(page, seen, 'Send a message', async (window) => {
    await window.locator('[name=body]').fill(MARKUP);
    await window.locator('[name=key]').fill('by-hand');
  });
  await page.getByText('by-hand').waitFor();
  await confirmChange(page, seen, 'Purge', (window) => window.locator('input:not([name])').fill('made-here'));
  await page.getByText('No message was found.').waitFor();
  await confirmChange(page, seen, 'Delete', async (window) => {
    check(await window.locator('button[type=submit]').isDisabled(), 'Delete is enabled before the name is typed');
    await window.locator('input:not([name])').fill('made-here');
  });
  await page.waitForURL(/#\/topics$/);
  check(!(await mqadmin('topicList')).includes('made-here'), 'the topic was not deleted');

  const lag = async () => JSON.parse(await mqadmin('consumerProgress', '-g', 'billing', '-o', 'json')).diffTotal;
  check(await lag() === 0, 'the group has lag before the reset');
  await go(page, 'group/billing');
  await confirmChange(page, seen, 'Reset offsets', async (window) => {
    await window.locator('[name=topic]').selectOption('orders');
    await window.locator('[name=at]').fill(`${new Date().getFullYear() + 1}-12-01T08:00`);
    check(await window.locator('[name=at]:invalid').count() === 1, 'a date in the next year is accepted');
    await window.locator('[name=to]').selectOption('0');
  });
  check(await lag() === 3, `expected a lag of 3 after the reset, found ${await lag()}`);

  const retryCount = async () => JSON.parse(await mqadmin('topicStatus', '-t', '%RETRY%billing', '-o', 'json')).queues.reduce((all, queue) => all + queue.maxOffset, 0);
  check(await retryCount() === 0, 'the retry topic is not empty before the redelivery');
  await go(page, 'dead/billing');
  check(await page.getByRole('button', { name: 'Redeliver', exact: true }).isDisabled(), 'Redeliver is enabled with no selection');
  await page.locator('td input[type=checkbox]').check();
  await confirmChange(page, seen, 'Redeliver', async () => {});
  check(await retryCount() === 1, 'the dead letter was not redelivered');
  check(seen.problems.length === 0, seen.problems.join('; '));
  await seen.close();
}

async function very_many() {
  const file = path.join(fs.mkdtempSync(path.join(os.tmpdir(), 'ringmq-topics-')), 'topics.json');
  const names = Array.from({ length: MANY }, (_, number) => `a-topic-of-very-many-which-has-a-long-name-${number}`);
  fs.writeFileSync(file, JSON.stringify(names.map((topicName) => ({ topicName, readQueueNums: 2, writeQueueNums: 2, perm: 6 }))));
  await mqadmin('updateTopicList', '--timeout', '120', '-c', 'DefaultCluster', '-f', file);
  fs.rmSync(path.dirname(file), { recursive: true });
  const consumer = await Remoting.connect(options.broker);
  const groupConfigList = Array.from({ length: MANY_GROUPS }, (_, number) => ({ groupName: `reader-${1000 + number}` }));
  await consumer.request('updateGroupList', {}, JSON.stringify({ groupConfigList }));
  for (const { groupName } of groupConfigList) {
    await consumer.request('updateConsumerOffset', { consumerGroup: groupName, topic: names[7], queueId: 0, commitOffset: 0 });
  }
  await everyPage('many', { ...PAGES, topic: `topic/${names[7]}`, group: 'group/billing', broker: `broker/${options.broker}` });

  // The filter finds a group that the list omits.
  const [page, seen] = await open(1400, 'en');
  await go(page, 'groups');
  await page.getByText(`${MANY_GROUPS + 1} groups`).waitFor();
  await page.getByRole('searchbox').fill(groupConfigList.at(-1).groupName);
  await page.getByRole('link', { name: groupConfigList.at(-1).groupName }).waitFor();
  await seen.close();
}

/** With authentication enabled, the console shows nothing until a user signs in. */
async function sign_in() {
  for (const width of WIDTHS) {
    const [page, seen] = await open(width, 'en');
    await go(page, 'topics');
    check(await page.getByText('New topic').count() === 0, 'an unauthenticated user sees the topics');
    const enter = async (password) => {
      await page.locator('[name=accessKey]').fill(options.user);
      await page.locator('[name=secretKey]').fill(password);
      await page.locator('button.main').click();
    };
    await enter('guessed');
    await page.locator('[role=alert]').waitFor();
    if (options.shots) await page.screenshot({ path: path.join(options.shots, `sign-in-${width}.png`) });
    await enter(options.password);
    await page.getByText('New topic').waitFor();
    await settle(page);
    const problems = await page.evaluate(faults);
    check(problems.length === 0, problems.join('; '));
    await page.getByRole('button', { name: 'Sign out' }).click();
    await page.locator('[name=accessKey]').waitFor();
    // The browser logs the rejection of the wrong password.
    check(seen.problems.every((problem) => /status of 40[13]/.test(problem)), seen.problems.join('; '));
    await seen.close();
  }
}

async function main() {
  const browser = await launch();
  const all = [nothing_there, one_of_each, changes_ask_first, very_many];
  const suite = options.suite && require(`./${options.suite}.cjs`);
  const scenarios = suite ? suite : options.user ? [sign_in] : options.brief ? [one_of_each, changes_ask_first, ...require('./admin.cjs')] : all;
  const begin = Date.now();
  let passed = 0, failed = 0;
  for (const scenario of scenarios) {
    const start = Date.now();
    try {
      await scenario();
      console.log(`PASS ${scenario.name} (${Date.now() - start})`);
      passed += 1;
    } catch (error) {
      console.log(`FAIL ${scenario.name}: ${String(error.message).replace(/\s+/g, ' ')}`);
      failed += 1;
    }
  }
  await browser.close();
  console.log(`TOTAL passed=${passed} failed=${failed} ms=${Date.now() - begin}`);
  process.exit(failed ? 1 : 0);
}

main();
