// Scenarios in which a change has reached only the first of two masters, and is repeated in the console.
'use strict';

const { options, check, mqadmin, open, go, settle, confirmChange } = require('./browser.cjs');

const CLUSTER = ['-c', 'DefaultCluster'];
const FIRST = ['-b', options.broker];
process.env.RINGMQ_ACCESS_KEY = options.user;
process.env.RINGMQ_SECRET_KEY = options.password;

const json = async (...command) => JSON.parse(await mqadmin(...command, '-o', 'json'));
const onSecond = (command, ...more) => json(command, '-b', options.second, ...more);

async function signIn(hash) {
  const [page, seen] = await open(380, 'en');
  await go(page, hash);
  await page.locator('[name=accessKey]').fill(options.user);
  await page.locator('[name=secretKey]').fill(options.password);
  await page.keyboard.press('Enter');
  await page.getByRole('button', { name: 'Sign out' }).waitFor();
  await settle(page);
  return [page, seen];
}

async function a_user_is_disabled_again() {
  await mqadmin('createUser', ...CLUSTER, '-u', 'leaver', '-p', 'leaver-secret');
  await mqadmin('updateUser', ...FIRST, '-u', 'leaver', '-s', 'disable');
  const [page, seen] = await signIn('user/DefaultCluster/leaver');
  await confirmChange(page, seen, 'Edit', (window) => window.locator('[name=userStatus]').selectOption('disable'));
  check((await onSecond('getUser', '-u', 'leaver'))[0].userStatus === 'disable', 'the user is still enabled');
  await seen.close();
}

async function rules_are_added_and_deleted_again() {
  const rule = (resource) => ['-s', 'User:shop', '-r', resource, '-a', 'Pub', '-d', 'Allow'];
  await mqadmin('createUser', ...CLUSTER, '-u', 'shop', '-p', 'shop-secret');
  await mqadmin('createAcl', ...FIRST, ...rule('Topic:orders'));
  await mqadmin('createAcl', '-b', options.second, ...rule('Topic:accounts'));
  const [page, seen] = await signIn('user/DefaultCluster/shop');
  await page.getByRole('row').filter({ hasText: 'Topic:accounts' }).getByRole('button', { name: 'Delete rule' }).click();
  await page.locator('dialog button[type=submit]').click();
  await page.locator('dialog').waitFor({ state: 'detached' });
  await confirmChange(page, seen, 'New rule', async (window) => {
    await window.locator('[name=resources]').fill('Topic:orders');
    await window.getByLabel('Pub').check();
  });
  const rules = JSON.stringify(await onSecond('getAcl', '-s', 'User:shop'));
  check(rules.includes('Topic:orders') && !rules.includes('Topic:accounts'), rules);
  await seen.close();
}

async function a_quota_is_created_again() {
  await mqadmin('quota update', ...FIRST, '--user', 'shop', '--messages', '1000');
  const [page, seen] = await signIn('quotas');
  const limits = async () => (await json('quota list', ...CLUSTER)).map((row) => row.messagesPerSecond).join();
  await confirmChange(page, seen, 'New quota', async (window) => {
    await window.locator('[name=kind]').selectOption('user');
    await window.locator('[name=name]').fill('shop');
    await window.locator('[name=messages]').fill('1000');
  });
  check(await limits() === '1000,1000', await limits());
  await confirmChange(page, seen, 'Edit', (window) => window.locator('[name=messages]').fill('5'));
  check(await limits() === '5,5', await limits());
  await confirmChange(page, seen, 'Delete', (window) => window.locator('[name=brokerAddr]').selectOption({ index: 1 }));
  check(await limits() === '5', await limits());
  await seen.close();
}

async function the_overview_reports_users_and_quotas_that_differ() {
  await mqadmin('createUser', ...FIRST, '-u', 'joiner', '-p', 'joiner-secret');
  await mqadmin('quota update', ...FIRST, '--user', 'joiner', '--messages', '1');
  const [page, seen] = await signIn('');
  for (const code of ['accounts_differ', 'quotas_differ']) await page.locator(`[data-code=${code}]`, { hasText: 'joiner' }).waitFor();
  await seen.close();
}

/** The page gets the response that it would get while the second master is down. */
async function a_setting_is_sent_to_a_master_that_was_not_read() {
  await mqadmin('group add', ...CLUSTER, '--name', 'billing');
  const [{ brokerName }] = await json('group settings', '--name', 'billing');
  await mqadmin('group edit', '--brokerName', brokerName, '--name', 'billing', '--set', '{"consumeEnable":false}');
  const [page, seen] = await signIn('group/billing');
  await page.route('**/api/ask/group-settings*', async (route) => {
    const [first, second] = await (await route.fetch()).json();
    await route.fulfill({ json: [first, { clusterName: second.clusterName, brokerName: second.brokerName, error: 'all its brokers are down' }] });
  });
  await confirmChange(page, seen, 'Edit', (window) => window.locator('[name=consumeEnable]').selectOption('false'));
  check((await json('group settings', '--name', 'billing')).every(({ config }) => !config.consumeEnable), 'the group is still enabled');
  await seen.close();
}

async function a_topic_is_created_and_loses_an_attribute_again() {
  const attributes = async () => JSON.stringify((await json('topic settings', '--name', 'quotes')).map(({ config }) => config.attributes));
  await mqadmin('updateTopic', ...FIRST, '-t', 'quotes');
  const [page, seen] = await signIn('topics');
  await confirmChange(page, seen, 'New topic', (window) => window.locator('[name=topic]').fill('quotes'));
  await mqadmin('updateTopic', '-b', options.second, '-t', 'quotes', '-a', '+message.ttl=600');
  await go(page, 'topic/quotes');
  await confirmChange(page, seen, 'Edit', (window) => window.locator('[name=expiryUnit]').selectOption('never'));
  check(await attributes() === '[{},{}]', await attributes());
  await seen.close();
}

module.exports = [
  a_user_is_disabled_again, rules_are_added_and_deleted_again, a_quota_is_created_again,
  the_overview_reports_users_and_quotas_that_differ, a_setting_is_sent_to_a_master_that_was_not_read,
  a_topic_is_created_and_loses_an_attribute_again,
];
