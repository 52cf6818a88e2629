// Scenarios for settings, clients, replica state, rate history and quotas.
'use strict';

const { MARKUP, options, check, mqadmin, open, go, checkLayout, everyPage, confirmChange } = require('./browser.cjs');
const { Remoting } = require('./remoting.cjs');

const json = async (...command) => JSON.parse(await mqadmin(...command, '-o', 'json'));

/** Calls the console's API, as a page does. */
async function query(command, parameters) {
  const response = await fetch(`${options.url}/api/ask/${command}?${new URLSearchParams(parameters)}`);
  check(response.ok, `${command}: ${response.status} ${await response.clone().text()}`);
  return response.json();
}

const settings = async (kind, name) => (await query(`${kind}-settings`, { name })).map(({ config }) => config);
const checkSame = (found, expected) => check(JSON.stringify(found) === JSON.stringify(expected), `${JSON.stringify(found)} is not ${JSON.stringify(expected)}`);

/** Submits the open dialog, and expects it to show an error. */
async function expectRefusal(page, text) {
  await page.locator('dialog button[type=submit]').click();
  await page.locator('dialog [role=alert]', { hasText: text }).waitFor();
  await page.keyboard.press('Escape');
}

async function forms_change_only_what_was_edited() {
  await mqadmin('updateTopic', '-c', 'DefaultCluster', '-t', 'ledger', '-r', '32', '-w', '32', '-o', 'true', '-a', '+message.type=FIFO');
  // If there are several masters, one differs.
  await mqadmin('updateTopic', '-b', options.broker, '-t', 'ledger', '-r', '40', '-w', '32', '-o', 'true');
  const before = await settings('topic', 'ledger');
  const [page, seen] = await open(380, 'en');
  await go(page, 'topics');
  await page.getByRole('button', { name: 'New topic' }).click();
  await page.locator('[name=topic]').fill('ledger');
  await expectRefusal(page, 'already exists');
  await go(page, 'topic/ledger');
  await confirmChange(page, seen, 'Edit', (window) => window.locator('[name=perm]').selectOption('4'));
  checkSame(await settings('topic', 'ledger'), before.map((config) => ({ ...config, perm: 4 })));

  await go(page, 'group/mistyped');
  await page.getByText('Consumer group mistyped was not found.').waitFor();
  await query('getConsumerConfig', { groupName: 'mistyped' }).catch(() => undefined);
  const after = await settings('group', 'mistyped').catch((error) => error.message);
  check(/not found/.test(after), 'viewing a group created it');
  await seen.close();
}

async function a_dangerous_edit_asks_first() {
  await mqadmin('updateTopic', '-c', 'DefaultCluster', '-t', 'journal', '-r', '4', '-w', '4', '-a', '+message.type=FIFO');
  await mqadmin('sendMessage', '-t', 'journal', '-p', 'hello');
  const before = await settings('topic', 'journal');
  for (const [language, edit, cancel, effect] of [['zh', '修改', '取消', '乱序'], ['en', 'Edit', 'Cancel', 'out of order']]) {
    const [page, seen] = await open(380, language);
    await go(page, 'topic/journal');
    await page.getByRole('button', { name: edit, exact: true }).click();
    for (const name of ['readQueueNums', 'writeQueueNums']) await page.locator(`[name=${name}]`).fill('8');
    await page.locator('[name=expiryUnit]').selectOption('3600');
    await page.locator('[name=expiry]').fill('1');
    const [form, question] = [0, 1].map((place) => page.locator('dialog').nth(place));
    await form.locator('button[type=submit]').click();
    await question.locator('[data-kind=reorders]', { hasText: effect }).waitFor();
    await question.locator('[data-kind=expires]').waitFor();
    await checkLayout(page, `dangers-${language}-380`);
    await question.getByRole('button', { name: cancel }).click();
    await form.locator('[role=alert]').waitFor();
    checkSame([seen.changes, await settings('topic', 'journal')], [[], before]);
    if (language === 'en') {
      await form.locator('button[type=submit]').click();
      await question.getByRole('button', { name: 'Save anyway' }).click();
      await form.waitFor({ state: 'detached' });
      checkSame((await settings('topic', 'journal')).map((config) => [config.writeQueueNums, config.attributes['message.ttl']]), before.map(() => [8, '3600']));
    }
    await seen.close();
  }
}

async function groups_are_created_edited_and_deleted() {
  const [page, seen] = await open(1400, 'en');
  await go(page, 'groups');
  await confirmChange(page, seen, 'New group', async (window) => {
    await window.locator('[name=group]').fill('audit');
    await window.locator('[name=groupRetryPolicy]').fill('{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,5000]}}');
    await window.locator('[name=attributes]').fill('priority.factor=50');
  });
  await page.waitForURL(/group\/audit$/);
  const before = await settings('group', 'audit');
  checkSame([before[0].groupRetryPolicy.customizedRetryPolicy.next, before[0].attributes], [[1000, 5000], { 'priority.factor': '50' }]);
  await confirmChange(page, seen, 'Edit', (window) => window.locator('[name=retryMaxTimes]').fill('3'));
  checkSame(await settings('group', 'audit'), before.map((config) => ({ ...config, retryMaxTimes: 3 })));
  await confirmChange(page, seen, 'Delete', (window) => window.locator('input:not([name])').fill('audit'));
  check(/not found/.test(await settings('group', 'audit').catch((error) => error.message)), 'the group was not deleted');
  await seen.close();
}

async function a_group_is_paused_and_its_client_excluded() {
  const client = `10.0.0.9@1, ${MARKUP}`, consumer = await Remoting.connect(options.broker);
  await consumer.consume(client, 'incident', 'ledger');
  const attributes = async () => Object.keys((await settings('group', 'incident'))[0].attributes);
  for (const [width, language, titles] of [[1400, 'en', ['Pause consumption', 'Exclude', 'Resume consumption', 'Include']], [380, 'zh', ['暂停消费', '隔离', '恢复消费', '解除隔离']]]) {
    const [page, seen] = await open(width, language);
    const confirm = async (name) => {
      await page.getByRole('button', { name, exact: true }).click();
      await page.locator('dialog button[type=submit]').click();
      await page.locator('dialog').waitFor({ state: 'detached' });
    };
    await go(page, 'group/incident');
    await confirm(titles[0]);
    await page.locator('[data-code=consumer_group_paused]').waitFor();
    await confirm(`${titles[1]} ${client}`);
    await page.locator('[data-code=consumer_group_clients_excluded]').waitFor();
    checkSame([await attributes(), await page.locator('#excluded code').innerText()], [['consume.excluded', 'consume.paused'], client]);
    await checkLayout(page, `incident-${language}`);
    await confirm(titles[2]);
    await page.getByRole('button', { name: titles[0] }).waitFor();
    await confirm(`${titles[3]} ${client}`);
    checkSame(await attributes(), []);
    await seen.close();
  }
}

async function quotas_are_created_and_deleted() {
  const [page, seen] = await open(1400, 'en');
  await go(page, 'quotas');
  await page.getByRole('button', { name: 'New quota' }).click();
  await page.locator('[name=name]').fill('ledger');
  await page.locator('[name=messages]').fill('1000');
  await page.keyboard.press('Enter');
  await page.getByText('0 / 1,000').first().waitFor();
  await everyPage('admin', { quotas: 'quotas' });
  const count = async () => (await query('quota-list', { clusterName: 'DefaultCluster' })).length;
  const before = await count();
  await confirmChange(page, seen, 'Delete', async () => {});
  check(await count() === before - 1, 'the quota was not deleted');
  await seen.close();
}

async function viewing_shows_clients_and_rates_and_writes_nothing() {
  await mqadmin('updateTopic', '-c', 'DefaultCluster', '-t', 'visits');
  await mqadmin('sendMessage', '-t', 'visits', '-p', 'hello');
  const consumer = await Remoting.connect(options.broker);
  await consumer.consume(`10.0.0.8@${MARKUP}`, 'viewers', 'visits');
  const { clients } = await query('cluster-clients', { filter: 'VISITS' });
  checkSame(clients.map(({ group, subscriptions }) => [group, subscriptions.visits]), [['viewers', '*']]);
  // Topics, groups and offsets are all stored in the commitlog.
  const end = async () => Object.values(await json('brokerStatus', '-b', options.broker))[0].commitLogMaxOffset;
  const before = await end();
  await everyPage('admin', { overview: '', clients: 'clients', replicas: 'replicas', users: 'users', topic: 'topic/visits', ledger: 'topic/ledger', group: 'group/viewers' });
  checkSame(await end(), before);
  const { points, missingBrokers } = await query('cluster-rates', { topic: 'visits' });
  check(missingBrokers.length === 0 && points.length === 61 && points.at(-1).inTps !== null, `no rate history: ${JSON.stringify(points.at(-1))}`);
}

async function a_lane_is_opened_and_closed() {
  const condition = `env = '${MARKUP.replaceAll("'", '')}'`, consumer = await Remoting.connect(options.broker);
  await mqadmin('updateTopic', '-c', 'DefaultCluster', '-t', 'parcels', '-r', '1', '-w', '1');
  await consumer.consume('stable', 'courier', 'parcels');
  const lanes = async () => (await query('lane-list', { groupName: 'courier' })).lanes.map(({ lane, state, where }) => [lane, state, where]);
  for (const [width, language, [start, close]] of [[1400, 'en', ['New lane', 'Close lane']], [380, 'zh', ['开启泳道', '关闭泳道']]]) {
    const [page, seen] = await open(width, language);
    const submit = async () => {
      await page.locator('dialog button[type=submit]').click();
      await page.locator('dialog').waitFor({ state: 'detached' });
    };
    await go(page, 'group/courier');
    await page.getByRole('button', { name: start, exact: true }).click();
    await page.locator('dialog [name=topic]').fill('parcels');
    await page.locator('dialog [name=where]').fill(condition);
    await submit();
    await page.locator('td code', { hasText: condition }).waitFor();
    checkSame(await lanes(), [['courier_gray', 'open', condition]]);
    await checkLayout(page, `lane-${language}`);
    await page.getByRole('button', { name: close, exact: true }).click();
    await submit();
    checkSame(await lanes(), [['courier_gray', 'closed', condition]]);
    await seen.close();
  }
}

// Viewing comes before the first `message.ttl`, with which a broker logs its clock every 30 s.
module.exports = options.brief
  ? [forms_change_only_what_was_edited]
  : [forms_change_only_what_was_edited, viewing_shows_clients_and_rates_and_writes_nothing, a_dangerous_edit_asks_first, groups_are_created_edited_and_deleted, a_group_is_paused_and_its_client_excluded, a_lane_is_opened_and_closed, quotas_are_created_and_deleted];
