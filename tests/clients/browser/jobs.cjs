// Scenarios for sorting, resetting one queue, searching bodies and redelivering all dead letters.
'use strict';

const { deepEqual: equal, match, rejects } = require('node:assert/strict');
const zlib = require('node:zlib');
const { MARKUP, options, mqadmin, open, go, settle, checkLayout, everyPage, confirmChange } = require('./browser.cjs');
const { Remoting } = require('./remoting.cjs');

/** More than two of the page's batches of 200. */
const DEAD_LETTERS = options.brief ? 450 : 5000;

const numbers = (length) => Array.from({ length }, (_, number) => number);
const json = async (...command) => JSON.parse(await mqadmin(...command, '--output=json'));
const button = (page, name) => page.getByRole('button', { name, exact: true });
const createTopic = (name) => mqadmin('updateTopic', '-c', 'DefaultCluster', '-t', name, '-r', '4', '-w', '4');

async function column(page, list, place = 1) {
  await settle(page);
  return page.locator(`[data-list=${list}] tbody td:nth-child(${place})`).allTextContents();
}

async function repeat(times, work) {
  for (let from = 0; from < times; from += 200) await Promise.all(numbers(Math.min(200, times - from)).map((number) => work(from + number)));
}

async function lists_are_sorted_across_pages_and_reloads() {
  const broker = await Remoting.connect(options.broker), names = numbers(60).map((number) => `sorted-${10 + number}`);
  await broker.request('updateGroupList', {}, JSON.stringify({ groupConfigList: names.map((groupName) => ({ groupName })) }));
  await Promise.all(names.map((name) => broker.send(name, 0, 'm')));
  // The two largest are on the second page by name, and 11 would sort before 3 as text.
  await repeat(12, (number) => broker.send(number < 10 ? names[55] : names[59], 0, 'm'));
  await Promise.all(names.map((name) => broker.request('updateConsumerOffset', { consumerGroup: name, topic: name, queueId: 0, commitOffset: 0 })));
  const bySize = [...new Set([names[55], names[59], ...names])];
  const [page, seen] = await open(380, 'en');
  const bothPages = async (list) => {
    const first = await column(page, list);
    await button(page, 'Next page').press('Enter');
    return [...first, ...await column(page, list)];
  };
  await go(page, 'topics');
  equal(await bothPages('topics'), names);
  await button(page, 'Messages retained').press('Enter');
  equal(await bothPages('topics'), bySize);
  await button(page, 'Refresh').click();
  equal(await column(page, 'topics'), bySize.slice(50));
  await checkLayout(page, 'sorted-topics');
  await page.reload();
  equal(await column(page, 'topics'), bySize.slice(0, 50));
  equal(await page.locator('th[aria-sort=descending]').textContent(), 'Messages retained');
  await go(page, 'groups');
  equal(await bothPages('groups'), bySize);
  await button(page, 'Group').press('Enter');
  await settle(page);
  await page.keyboard.press('Space');
  equal(await bothPages('groups'), names.toReversed());
  equal(seen.problems, []);
  await seen.close();
}

async function one_queue_is_reset() {
  await createTopic('resets');
  const broker = await Remoting.connect(options.broker);
  await broker.consume('10.0.0.7@1', 'resetter', 'resets');
  await repeat(20, (number) => broker.send('resets', number % 4, 'm'));
  await repeat(4, (queueId) => broker.request('updateConsumerOffset', { consumerGroup: 'resetter', topic: 'resets', queueId, commitOffset: 4 }));
  const [page, seen] = await open(1400, 'en');
  await go(page, 'group/resetter');
  const queues = page.locator('[data-list=group-queues]'), reset = 'Reset queue resets broker-a 2';
  await button(queues, 'Queue').click();
  for (const [to, offset] of [['offset', 2], ['0', 0], ['now', 5], ['time', 0]].slice(0, options.brief ? 1 : 4)) {
    await confirmChange(page, seen, reset, async (dialog) => {
      await dialog.locator('[name=to]').selectOption(to);
      if (to === 'offset') await dialog.locator('[name=offset]').fill('2');
    }, to === 'now' && 'Reset anyway');
    await page.getByText(`${8 - offset} messages in backlog`).waitFor();
    equal(await column(page, 'group-queues', 5), ['4', String(offset), '4', '4']);
  }
  // The refresh has kept the focus on the queue's button.
  await page.keyboard.press('Enter');
  await page.locator('[name=to]').selectOption('offset');
  await page.locator('[name=offset]').fill('5');
  await button(page.locator('dialog'), 'Preview').click();
  await page.locator('dialog [role=status]', { hasText: `would be skipped: ${options.brief ? 3 : 5}` }).waitFor();
  await page.locator('[name=offset]').fill('6');
  await page.keyboard.press('Enter');
  await page.locator('dialog [role=alert]', { hasText: 'after the end of queue 2' }).waitFor();
  equal(seen.problems, []);
  await seen.close();
}

async function a_body_search_is_bounded_and_continues() {
  await createTopic('haystack');
  const broker = await Remoting.connect(options.broker), text = `订单 ${MARKUP}`;
  await broker.send('haystack', 0, zlib.deflateSync(`old ${'x'.repeat(300_000)} ${text}`), 0x301);
  await broker.send('haystack', 0, 'not zlib', 0x301);
  await repeat(10_100, (number) => broker.send('haystack', number % 4, `hay ${number}`));
  await broker.send('haystack', 1, `new ${text}`);
  const first = await json('message search', '-t', 'haystack', '--body', 'absent', '--scan', '7');
  equal([first.messages, first.scanned, typeof first.cursor], [[], 7, 'string']);
  const [page, seen] = await open(1400, 'en');
  await go(page, 'messages?topic=haystack');
  await page.locator('[name=by]').selectOption('body');
  await page.locator('[name=text]').fill(text);
  await page.keyboard.press('Enter');
  await page.getByText(/Matches: 1 · Messages searched: [\d,]+ · Back to: 2.*Older messages were not searched/).waitFor();
  await checkLayout(page, 'body-search');
  for (const more = button(page, 'Search older messages'); await more.isVisible(); await settle(page)) await more.press('Enter');
  match(await page.locator('#main').innerText(), /Matches: 2 · Messages searched: 10,103 .*may be incomplete.*fully decompressed: 1/s);
  equal((await page.locator('td code').allTextContents()).map((body) => body.slice(0, 3)), ['new', 'old']);
  equal(seen.problems, []);
  await seen.close();
}

async function an_interrupted_redelivery_continues_without_duplicates() {
  await createTopic('payments');
  const broker = await Remoting.connect(options.broker), total = DEAD_LETTERS.toLocaleString('en'), left = (DEAD_LETTERS - 400).toLocaleString('en');
  await broker.consume('10.0.0.7@2', 'payer', 'payments');
  await repeat(DEAD_LETTERS, (number) => broker.sendDeadLetter('payer', 'payments', `m${number}`));
  const [page, seen] = await open(1400, 'en');
  await go(page, 'dead');
  equal(await column(page, 'dead', 2), [total]);
  await go(page, 'dead/payer');
  /** Starts a redelivery, and passes its first request to `intercept`. */
  const start = async (intercept) => {
    await page.route('**/api/do/redeliver', intercept, { times: 1 });
    await button(page, 'Redeliver all').click();
    await page.locator('dialog button[type=submit]').click();
  };
  await start(async (route) => {
    await checkLayout(page, 'redelivering');
    await button(page, 'Stop').click();
    await route.continue();
  });
  await page.getByText(`Redelivered: 200 / ${total} · Stopped.`).waitFor();
  await start(async (route) => {
    await route.fetch();
    await route.abort();
  });
  await page.getByText('The last response was lost').waitFor();
  await page.reload();
  await page.getByText(`Left to redeliver: ${left}`).waitFor();
  await start(async (route) => {
    const response = await route.fetch();
    await broker.sendDeadLetter('payer', 'payments', 'failed again');
    await route.fulfill({ response });
  });
  await page.getByText(`Redelivered: ${left} / ${left} · Finished.`).waitFor();
  await page.getByText(/Left to redeliver: 1$/).waitFor();
  const resent = (await mqadmin('message export', '-t', '%RETRY%payer')).trim().split('\n').map((line) => JSON.parse(line).body);
  equal(resent.sort(), numbers(DEAD_LETTERS).map((number) => `m${number}`).sort());
  const metrics = await (await fetch(`${options.url}/metrics`)).text();
  equal(metrics.split('\n').filter((line) => /^rocketmq_consumer_lag.*TOOLS_CONSUMER/.test(line) && line.includes('%DLQ%')), []);
  await seen.close();
}

async function a_failed_redelivery_reports_what_was_sent() {
  const broker = await Remoting.connect(options.broker);
  await broker.consume('10.0.0.7@3', 'mixed', 'open');
  for (const topic of ['open', 'closed', 'deleted']) await createTopic(topic);
  for (const topic of ['open', 'open', 'closed', 'deleted', 'open']) await broker.sendDeadLetter('mixed', topic, 'm');
  await mqadmin('deleteTopic', '-c', 'DefaultCluster', '-t', 'deleted');
  const permit = (perm) => mqadmin('topic edit', '--name', 'closed', '--set', JSON.stringify({ perm }));
  const redeliver = (...more) => mqadmin('redeliver', '-g', 'mixed', '--all', '--to-topic', ...more);
  await permit(4);
  await rejects(redeliver(), /redelivered 2 dead letters of mixed; 3 left/);
  const [page, seen] = await open(380, 'zh');
  await go(page, 'dead/mixed');
  await button(page, '全部重新投递').click();
  for (const name of ['toTopic', 'again']) await page.locator(`[name=${name}]`).check();
  await checkLayout(page, 'redeliver-dialog');
  await page.locator('dialog button[type=submit]').click();
  await page.getByText('已重新投递： 2 / 5 · 已停止').waitFor();
  await page.locator('[role=alert]', { hasText: 'closed' }).waitFor();
  await permit(6);
  await rejects(redeliver(), { stdout: /to closed\n.*skipped.*\n.*to open\nredelivered 2 dead letters of mixed; 1 skipped\n/ });
  await rejects(redeliver(), { stdout: /redelivered 0 dead letters of mixed; 1 skipped\n/ });
  await createTopic('deleted');
  match(await redeliver(), /redelivered 1 dead letter of mixed\n/);
  await seen.close();
}

async function repeated_clicks_and_lost_responses_send_no_dead_letter_twice() {
  await createTopic('refunds');
  const broker = await Remoting.connect(options.broker);
  await broker.consume('10.0.0.7@4', 'refunder', 'refunds');
  for (const body of ['a', 'b', 'c']) await broker.sendDeadLetter('refunder', 'refunds', body);
  const resent = async () => (await mqadmin('message export', '-t', '%RETRY%refunder')).trim().split('\n').map((line) => JSON.parse(line).body).sort().join('');
  const [page, seen] = await open(1400, 'en');
  const submit = page.locator('dialog button[type=submit]'), rowOf = (body) => page.locator('tr', { has: page.getByText(body, { exact: true }) });
  await go(page, 'dead/refunder');
  for (const again of [false, true]) {
    await rowOf('b').getByRole('checkbox').check();
    await button(page, 'Redeliver').click();
    match(await page.locator('dialog').innerText(), /refunder/);
    await page.locator('[name=again]').setChecked(again);
    await page.route('**/api/do/redeliver', async (route) => {
      if (route.request().postDataJSON().again) return route.continue();
      await route.fetch();
      await route.abort();
    }, { times: again ? 2 : 1 });
    await submit.click();
    await page.locator('dialog [role=alert]').waitFor();
    await submit.click();
    await page.locator('dialog').waitFor({ state: 'detached' });
    await page.getByText('Redelivered: 0 · Not sent, because they were already redelivered: 1').last().waitFor();
    await rowOf('b').getByText('was redelivered').waitFor();
    equal(await resent(), again ? 'bb' : 'b');
  }
  await checkLayout(page, 'redelivered-selection');
  await button(page, 'Redeliver all').dblclick();
  await submit.dblclick();
  await page.getByText('Redelivered: 2 / 2 · Finished.').waitFor();
  equal([await resent(), await page.locator('dialog').count()], ['abbc', 0]);
  await broker.sendDeadLetter('refunder', 'refunds', 'd');
  await rowOf('d').getByText('awaits redelivery').waitFor();
  await seen.close();
}

async function job_pages_fit() {
  await everyPage('jobs', { groups: 'groups', group: 'group/resetter', dead: 'dead', letters: 'dead/mixed', clients: 'clients', bodies: 'messages?topic=haystack&by=body&text=new' });
}

const BRIEF = [
  lists_are_sorted_across_pages_and_reloads, one_queue_is_reset, a_body_search_is_bounded_and_continues,
  an_interrupted_redelivery_continues_without_duplicates, a_failed_redelivery_reports_what_was_sent,
  repeated_clicks_and_lost_responses_send_no_dead_letter_twice,
];
module.exports = options.brief ? BRIEF : [...BRIEF, job_pages_fit];
