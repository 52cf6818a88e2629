// Scenarios for the target, the result and the errors of actions. The cluster east has broker-a, which serves the console.
// The cluster west has broker-b, a SYNC_MASTER without a slave, and broker-c, which is killed.
'use strict';

const { deepEqual: equal, match, doesNotMatch } = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { options, mqadmin, cause, open, go, checkLayout, everyPage, confirmChange, submitAndLoseResponse } = require('./browser.cjs');
const { Remoting } = require('./remoting.cjs');

/** Options, commands and request codes. */
const COMMAND_LINE = /mqadmin|\s--?[a-z]|[A-Z_]{6,}\(\d+\)/;

const json = async (...command) => JSON.parse(await mqadmin(...command, '--output=json'));
const button = (page, name) => page.getByRole('button', { name, exact: true });
const submit = (page) => page.locator('dialog button[type=submit]').last().click();
const outcome = (page, kind) => page.locator(`.outcome.${kind}`).innerText();
const counts = async (topic) => Object.fromEntries((await json('topicStatus', '-t', topic)).queues.map((queue) => [queue.brokerName, queue.messageCount]));
const send = (topic, broker) => mqadmin('sendMessage', '-t', topic, '-p', 'm', '-b', broker);

async function createTopic(name, ...clusters) {
  for (const cluster of clusters) await mqadmin('updateTopic', '-c', cluster, '-t', name, '-r', '1', '-w', '1');
}

/** Chooses a cluster in a dialog that needs the typed name. */
const inCluster = (cluster, name) => async (dialog) => {
  await dialog.locator('[name=clusterName]').selectOption(cluster);
  await dialog.locator('input:not([name])').fill(name);
};

async function an_action_changes_one_cluster_that_has_its_target() {
  await createTopic('orders', 'east', 'west');
  await createTopic('western', 'west');
  for (const broker of ['broker-a', 'broker-c', 'broker-c']) await send('orders', broker);
  const [page, seen] = await open(800, 'en');
  await go(page, 'topic/orders');
  await confirmChange(page, seen, 'Purge', async (dialog) => {
    equal(await dialog.locator('[name=clusterName]:invalid').count(), 1);
    await inCluster('west', 'orders')(dialog);
    match(await dialog.locator('.effect').innerText(), /broker-b, broker-c\s+Messages retained\s+2$/);
  });
  match(await outcome(page, 'good'), /Purge topic · orders · west\s+Messages purged: 2/);
  equal(await counts('orders'), { 'broker-a': 1, 'broker-b': 0, 'broker-c': 0 });
  await confirmChange(page, seen, 'Edit', async (dialog) => {
    await dialog.locator('[name=clusterName]').selectOption('east');
    await dialog.locator('[name=topicSysFlag]').fill('1');
  });
  equal((await json('topic settings', '-t', 'orders')).map(({ config }) => config.topicSysFlag), [1, 0, 0]);

  equal((await json('deleteTopic', '-c', 'east', '-t', 'western')).existed, false);
  await go(page, 'topic/western');
  await confirmChange(page, seen, 'Delete', async (dialog) => {
    equal(await dialog.locator('option').allTextContents(), ['west']);
    await dialog.locator('input:not([name])').fill('western');
  });
  await page.waitForURL(/#\/topics$/);
  match(await outcome(page, 'good'), /western · west\s+It was deleted/);
  doesNotMatch(await mqadmin('topicList'), /western/);
  equal(seen.problems, []);
  await seen.close();
}

async function a_reset_and_a_deletion_of_a_group_say_what_is_lost() {
  for (const cluster of ['east', 'west']) await mqadmin('group add', '-c', cluster, '--name', 'billing');
  const broker = await Remoting.connect(options.broker);
  await broker.consume('10.0.0.7@1', 'billing', 'orders');
  await broker.request('updateConsumerOffset', { consumerGroup: 'billing', topic: 'orders', queueId: 0, commitOffset: 0 });
  await broker.sendDeadLetter('billing', 'orders', 'm');
  const [page, seen] = await open(360, 'en');
  await go(page, 'group/billing');
  await button(page, 'Reset offsets').click();
  await page.locator('[name=clusterName]').selectOption('east');
  await page.locator('[name=to]').selectOption('now');
  await submit(page);
  match(await page.locator('[data-kind=skips]').innerText(), /would be skipped: 2/);
  equal(seen.changes, []);
  await button(page, 'Reset anyway').click();
  match(await outcome(page, 'good'), /billing · east\s+Queues of orders that were reset: 1/);
  await button(page, 'Delete').click();
  await inCluster('east', 'billing')(page.locator('dialog'));
  match(await page.locator('.effect').innerText(), /Dead letters\s+1\s/);
  await checkLayout(page, 'delete-group');
  await seen.close();
}

async function a_send_reports_that_no_slave_has_the_message() {
  const [page, seen] = await open(1400, 'zh');
  await go(page, 'topic/orders');
  await button(page, '发送消息').click();
  await page.locator('[name=broker]:invalid').waitFor();
  await page.locator('[name=broker]').selectOption('broker-b');
  await page.locator('[name=body]').fill('m');
  await submit(page);
  match(await outcome(page, 'warn'), /没有可用的从节点/);
  await checkLayout(page, 'send-without-slave');
  await seen.close();
}

async function a_repeat_after_a_lost_response_does_no_more() {
  await createTopic('repeats', 'east');
  const [page, seen] = await open(1400, 'en');
  await go(page, 'topic/repeats');
  await button(page, 'Send a message').click();
  await page.locator('[name=body]').fill('once');
  await submitAndLoseResponse(page);
  await submit(page);
  match(await outcome(page, 'warn'), /not sent again/);
  equal(await counts('repeats'), { 'broker-a': 1 });
  await button(page, 'Purge').click();
  await inCluster('east', 'repeats')(page.locator('dialog'));
  await submitAndLoseResponse(page);
  await send('repeats', 'broker-a');
  await submit(page);
  match(await outcome(page, 'good'), /Messages purged: 0/);
  equal(await counts('repeats'), { 'broker-a': 1 });
  await seen.close();
}

async function a_repeated_creation_reports_its_own_success() {
  const [page, seen] = await open(1400, 'en');
  const fillForm = async (kind) => {
    await go(page, `${kind}s`);
    await button(page, `New ${kind}`).click();
    await page.locator(`dialog [name=${kind}]`).fill('twice');
    await page.locator('[name=clusterName]').selectOption('west');
  };
  for (const kind of ['topic', 'group']) {
    await fillForm(kind);
    await submitAndLoseResponse(page);
    await submit(page);
    match(await outcome(page, 'good'), /already made/);
    await fillForm(kind);
    await submit(page);
    match(await page.locator('dialog [role=alert]').innerText(), /twice already exists/);
    await page.keyboard.press('Escape');
  }
  await seen.close();
}

async function a_repeated_reset_previews_the_end_of_its_first_attempt() {
  await send('orders', 'broker-a');
  const [page, seen] = await open(1400, 'en');
  await go(page, 'group/billing');
  await button(page, 'Reset offsets').click();
  await page.locator('[name=clusterName]').selectOption('east');
  await page.locator('[name=to]').selectOption('now');
  await submit(page);
  await button(page, 'Reset anyway').waitFor();
  await submitAndLoseResponse(page);
  await send('orders', 'broker-a');
  await button(page, 'Preview').click();
  match(await page.locator('dialog [role=status]', { hasText: 'skipped' }).innerText(), /skipped: 0$/);
  await submit(page);
  match(await outcome(page, 'good'), /were reset: 1/);
  await seen.close();
}

async function a_purge_counts_only_the_messages_before_its_time() {
  await createTopic('aged', 'east');
  for (let sent = 0; sent < 3; sent += 1) await send('aged', 'broker-a');
  const [page, seen] = await open(360, 'en');
  await go(page, 'topic/aged');
  await button(page, 'Purge').click();
  await page.locator('[name=at]').fill('2020-01-01T00:00');
  await page.locator('.effect', { hasText: /would be purged\s*0$/ }).waitFor();
  await checkLayout(page, 'purge-before');
  equal(seen.changes, []);
  const [newest] = (await json('message search', '-t', 'aged')).messages;
  for (const [more, left] of [[['--dry-run'], 3], [[], 1]]) {
    const { brokers } = await json('topic purge', '-t', 'aged', '--before', String(newest.storeTimestamp), ...more);
    equal([brokers[0].purgedMessages, await counts('aged')], [2, { 'broker-a': left }]);
  }
  await seen.close();
}

async function dead_letters_name_their_broker_and_are_redelivered_in_one_cluster() {
  await createTopic('%DLQ%billing', 'west');
  for (const broker of ['broker-c', 'broker-c']) await send('%DLQ%billing', broker);
  const [page, seen] = await open(800, 'en');
  const brokers = () => page.locator('td[data-name=Broker]').allTextContents();
  await go(page, 'dead/billing');
  equal(await brokers(), ['broker-c', 'broker-c', 'broker-a']);
  await button(page, 'Redeliver all').click();
  await page.locator('[name=clusterName]:invalid').waitFor();
  await page.locator('[name=clusterName]').selectOption('east');
  match(await page.locator('.effect').innerText(), /Left to redeliver\s+1$/);
  await submit(page);
  await page.getByText('east · Redelivered: 1 / 1 · Finished.').waitFor();
  equal((await json('group dlq', '-g', 'billing')).clusters, [{ clusterName: 'east', count: 1, pending: 0 }, { clusterName: 'west', count: 2, pending: 2 }]);
  const [{ offsetMessageId }] = (await json('message search', '-t', '%DLQ%billing')).messages;
  await go(page, `messages?topic=%25DLQ%25billing&by=id&id=${offsetMessageId}`);
  equal(await brokers(), ['broker-c']);
  await page.locator('td a').click();
  equal(await page.locator('dt:text-is("Broker") + dd').innerText(), 'broker-c');
  await go(page, 'tail/orders');
  await send('orders', 'broker-a');
  await page.locator('td[data-name=Broker]', { hasText: 'broker-a' }).first().waitFor();
  await seen.close();
}

async function a_closed_dialog_sends_nothing_more_and_reports_what_it_has_sent() {
  const [page, seen] = await open(1400, 'en');
  const create = async (name, isHeld) => {
    const { promise, resolve } = Promise.withResolvers();
    await page.route('**/api/do/topic-add', (route) => (isHeld(route.request().postDataJSON()) ? resolve(route) : route.continue()));
    await button(page, 'New topic').dblclick();
    await page.locator('[name=topic]').fill(name);
    await page.locator('[name=clusterName]').selectOption('east');
    await submit(page);
    const route = await promise;
    await page.keyboard.press('Escape');
    await Promise.all([page.waitForEvent('requestfinished', (request) => request === route.request()), route.continue()]);
  };
  await go(page, 'topics');
  await create('cancelled', (body) => body['dry-run']);
  await create('not valid', (body) => !body['dry-run']);
  match(await outcome(page, 'bad'), /New topic · east.*A name cannot contain ' '/s);
  equal(seen.changes, ['topic-add']);
  await seen.close();
}

async function errors_are_translated_and_appear_once() {
  const [page, seen] = await open(360, 'zh');
  for (const [hash, name, value, expected] of [
    ['group/billing', 'groupRetryPolicy', '{"type":"nope"}', /^重试策略无效。未知的类型 "nope"/],
    ['group/billing', 'groupRetryPolicy', '{"typ":1}', /^未知的字段 \S*typ。$/],
    ['group/billing', 'retryMaxTimes', '99999999999', /^某个值的类型不对/],
    ['topic/orders', 'attributes', 'colour=red', /^broker-b, broker-c: 未知的属性 colour。[^\n]*$/],
    ['topic/orders', 'attributes', 'message.type=x', /^broker-b, broker-c: message.type 必须是[^\n]*$/],
    ['topic/orders', 'readQueueNums', '1000000', /^broker-b, broker-c: 队列数必须在 0 到 \d+ 之间。$/],
  ]) {
    await go(page, hash);
    await button(page, '修改').click();
    await page.locator('[name=clusterName]').selectOption('west');
    await page.locator(`[name=${name}]`).fill(value);
    await submit(page);
    match(await page.locator('dialog [role=alert]').innerText(), expected);
  }
  await checkLayout(page, 'error-zh', true);
  await seen.close();
}

/** The pages recognize causes by their words, so a reworded one would lose its translation. */
async function every_translated_cause_is_in_the_sources() {
  const root = path.join(__dirname, '../../..');
  const files = execFileSync('find', ['broker', 'client', 'common', 'namesrv', 'protocol', 'tools/mqadmin', '-name', '*.rs'], { cwd: root, encoding: 'utf8' });
  const sources = files.trim().split('\n').map((file) => fs.readFileSync(path.join(root, file), 'utf8').replace(/\\\n\s*/g, '')).join('\n');
  const [page, seen] = await open(1400, 'en');
  await go(page, 'messages');
  const causes = await page.evaluate(async () => (await import('./words-causes.js')).CAUSES);
  const names = (text) => text.match(/\{\w+\}/g) ?? [];
  equal(causes.filter(([words, ...texts]) => !names(texts.join()).every((name) => words.includes(name))), []);
  // The argument parser has this one.
  const own = causes.map(([words]) => words).filter((words) => !words.startsWith('invalid value'));
  equal(own.flatMap((words) => words.split(/\{\w+\}/)).filter((part) => !sources.includes(part.trim().replace(/:$/, ''))), []);
  await seen.close();
}

async function a_change_that_misses_a_broker_names_both() {
  await cause('kill');
  const [page, seen] = await open(800, 'en');
  await go(page, 'topic/orders');
  await button(page, 'Purge').click();
  await inCluster('west', 'orders')(page.locator('dialog'));
  match(await page.locator('.effect').innerText(), /at least 1/);
  await submit(page);
  const text = await page.locator('dialog [role=alert]').innerText();
  match(text, /^broker-c: .*\nThe change was made only on broker-b\./);
  doesNotMatch(text, COMMAND_LINE);
  await checkLayout(page, 'partial-purge', true);
  await seen.close();
}

async function a_change_that_needs_a_missing_broker_reports_that_it_did_nothing() {
  const [page, seen] = await open(800, 'en');
  await go(page, 'topics');
  await button(page, 'New topic').click();
  await page.locator('[name=topic]').fill('refused');
  await page.locator('[name=clusterName]').selectOption('west');
  await submit(page);
  match(await page.locator('dialog [role=alert]').innerText(), /^broker-c: .*\nNothing was changed\. Start or retire the missing brokers/);
  await seen.close();
}

async function pages_fit_while_a_broker_is_down() {
  const pages = { overview: '', topics: 'topics', topic: 'topic/orders', groups: 'groups', group: 'group/billing', letters: 'dead/billing', clients: 'clients', replicas: 'replicas' };
  await everyPage('down', options.brief ? { group: pages.group } : pages, true);
  const [page, seen] = await open(700, 'en');
  await go(page, pages.group);
  await checkLayout(page, 'group-700', true);
  await seen.close();
}

module.exports = [
  an_action_changes_one_cluster_that_has_its_target, a_reset_and_a_deletion_of_a_group_say_what_is_lost, a_send_reports_that_no_slave_has_the_message,
  a_repeat_after_a_lost_response_does_no_more, a_repeated_creation_reports_its_own_success, a_repeated_reset_previews_the_end_of_its_first_attempt,
  a_purge_counts_only_the_messages_before_its_time, dead_letters_name_their_broker_and_are_redelivered_in_one_cluster,
  a_closed_dialog_sends_nothing_more_and_reports_what_it_has_sent, errors_are_translated_and_appear_once,
  every_translated_cause_is_in_the_sources, a_change_that_misses_a_broker_names_both,
  a_change_that_needs_a_missing_broker_reports_that_it_did_nothing, pages_fit_while_a_broker_is_down,
];
