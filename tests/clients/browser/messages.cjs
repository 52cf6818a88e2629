// Browser scenarios for message bodies, searches, dead letters and the live tail. Run with `pages.cjs --suite messages`.
'use strict';

const { execFile } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { promisify } = require('node:util');
const zlib = require('node:zlib');
const { MARKUP, options, check, mqadmin, open, go, checkLayout, everyPage } = require('./browser.cjs');
const { Remoting } = require('./remoting.cjs');

const TOPIC = 'exact';
const JSON_BODY = `{"z":1234567890123456789,"a":1.10,"a":"\\u00e9 , [x]","2":${JSON.stringify(MARKUP)}}`;
const BINARY = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));

let broker, sent = 0;

async function send(topic, queueId, body, properties = {}, sysFlag = 0) {
  broker ??= await Remoting.connect(options.broker);
  sent += 1;
  const all = { UNIQ_KEY: `ID${sent}`, ...properties };
  await broker.request('sendMessage', {
    producerGroup: 'shop', topic, defaultTopic: 'TBW102', defaultTopicQueueNums: 4, queueId, sysFlag, bornTimestamp: Date.now(), flag: 0,
    properties: Object.entries(all).map(([name, value]) => `${name}\u0001${value}\u0002`).join(''),
  }, body);
}

const createTopic = (name) => mqadmin('updateTopic', '-c', 'DefaultCluster', '-t', name, '-r', '4', '-w', '4');
const exportTopic = async (name) => (await promisify(execFile)(options.mqadmin, ['message', 'export', '-t', name, '-n', options.namesrv])).stdout;
const lines = (text) => text.split('\n').filter(Boolean).map((line) => JSON.parse(line));
const equal = (found, expected) => check(JSON.stringify(found) === JSON.stringify(expected), `expected ${JSON.stringify(expected)}, found ${JSON.stringify(found)}`);
const button = (page, name) => page.getByRole('button', { name, exact: true });

async function query(command, values) {
  const response = await fetch(`${options.url}/api/ask/${command}?${new URLSearchParams(values)}`);
  const document = await response.json();
  check(response.ok, document.error);
  return document;
}

const byKey = async (topic, key) => (await query('message-search', { topic, key })).messages[0];
const pageOf = (topic, row) => `message/${encodeURIComponent(topic)}/${row.offsetMessageId}`;

async function downloaded(page, name) {
  const [download] = await Promise.all([page.waitForEvent('download'), button(page, name).click()]);
  return fs.readFileSync(await download.path());
}

async function finish(seen) {
  check(seen.problems.length === 0 && seen.changes.length === 0, [...seen.problems, ...seen.changes].join('; '));
  await seen.close();
}

async function bodies_are_exact() {
  await createTopic(TOPIC);
  await send(TOPIC, 0, zlib.deflateSync(JSON_BODY), { KEYS: 'json' }, 0x301);
  await send(TOPIC, 1, BINARY, { KEYS: 'binary' });
  const [page, seen] = await open(380, 'en');
  await go(page, pageOf(TOPIC, await byKey(TOPIC, 'json')));
  const shown = () => page.locator('pre.body').textContent();
  equal(await shown(), JSON_BODY);
  await button(page, 'Indented JSON').press('Enter');
  equal(await shown(), `{\n  "z": 1234567890123456789,\n  "a": 1.10,\n  "a": "\\u00e9 , [x]",\n  "2": ${JSON.stringify(MARKUP)}\n}`);
  await go(page, pageOf(TOPIC, await byKey(TOPIC, 'binary')));
  equal(await page.locator('.size').textContent(), '256 B');
  check((await shown()).includes('00f8 f8 f9 fa fb fc fd fe ff'), 'the hex view lacks the last bytes');
  check((await downloaded(page, 'Download')).equals(BINARY), 'the download differs from the body');
  const numbers = '{"offset":9223372036854775807,"rate":1.5,"text":"9223372036854775807"}';
  equal(await page.evaluate((text) => import('./exact.js').then((exact) => exact.stringifyExact(exact.parseExact(text))), numbers), numbers);
  await finish(seen);
}

async function stored_text_is_exact_and_its_whitespace_is_visible() {
  const body = '  "padded"\n\tbody \n', note = ' a  b\tc\nd\u202e ';
  const [page, seen] = await open(800, 'en');
  await go(page, `topic/${TOPIC}`);
  await button(page, 'Send a message').click();
  await page.locator('[name=body]').fill(body);
  await page.locator('dialog button[type=submit]').click();
  await page.getByRole('link', { name: 'View it' }).click();
  equal(await page.locator('pre.body').textContent(), body);
  await send(TOPIC, 0, 'm', { KEYS: 'spaces', note });
  await go(page, pageOf(TOPIC, await byKey(TOPIC, 'spaces')));
  const value = page.locator('dt:has-text("note") + dd');
  equal(await value.innerText(), note);
  equal(await value.locator('.mark').evaluateAll((marks) => marks.map((mark) => mark.dataset.signs)), ['·', '··', '⇥', '↵', '‹202E›', '·']);
  await checkLayout(page, 'whitespace');
  const signs = (text, isBlock) => page.evaluate(async (given) => {
    const marks = (await import('./parts.js')).storedText(...given).querySelectorAll('.mark');
    return [...marks].map((mark) => mark.dataset.signs).join('');
  }, [text, isBlock]);
  for (const isBlock of [false, true]) {
    equal(await signs('a\u3164b\ufe0f\u200dc\u2800d\u034f1\ufe0f😀\u200d.\u{e0067}', isBlock), '‹3164›‹FE0F›‹200D›‹2800›‹034F›‹FE0F›‹200D›‹E0067›');
    equal(await signs('❤️ 1️⃣ 👨‍👩‍👧 👩🏽‍💻 🏳️‍🌈 🤷‍♂️ 🇨🇳 🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}', isBlock), '');
  }
  await seen.close();
}

async function large_compressed_bodies_are_downloaded_and_exported_whole() {
  await createTopic('large');
  const bodies = [300_000, 5 << 20].map((size) => `${`${'x'.repeat(99)}\n`.repeat(size / 100)}订单`);
  for (const [place, body] of bodies.entries()) await send('large', 0, zlib.deflateSync(body), { KEYS: `k${place}` }, 0x301);
  const [page, seen] = await open(1400, 'en');
  for (const [place, body] of bodies.entries()) {
    await go(page, pageOf('large', await byKey('large', `k${place}`)));
    check(String(await downloaded(page, 'Download')) === body, `the download of body ${place} differs`);
  }
  await go(page, 'messages?topic=large');
  check(String(await downloaded(page, 'Export all')) === await mqadmin('message export', '-t', 'large'), "the export differs from mqadmin's");
  await finish(seen);
}

async function an_id_of_another_topic_is_refused() {
  const row = await byKey(TOPIC, 'json'), [page, seen] = await open(1400, 'en');
  for (const hash of [pageOf('large', row), `messages?topic=large&by=id&id=${row.offsetMessageId}`]) {
    await go(page, hash);
    equal(await page.locator('[role=alert]').innerText(), `This message belongs to topic ${TOPIC}, not to large.`);
    equal(await page.locator('pre, td').count(), 0);
  }
  await finish(seen);
}

async function back_returns_to_the_tail() {
  await createTopic('followed');
  const [page, seen] = await open(1400, 'en');
  await go(page, 'tail/followed');
  await send('followed', 0, 'first');
  await page.locator('td a').click();
  await page.locator('pre.body').waitFor();
  await send('followed', 0, 'meanwhile');
  await page.goBack();
  await page.getByText('Received: 2').waitFor();
  equal(await page.locator('td code').allTextContents(), ['meanwhile', 'first']);
  await finish(seen);
}

async function searches_are_complete() {
  await createTopic('paged');
  // Pipelined sends share milliseconds, so pages end within a millisecond.
  const bodies = Array.from({ length: 60 }, (_, number) => `m${number}`);
  await Promise.all(bodies.map((body, number) => send('paged', number < 45 ? 0 : number % 4, body, { KEYS: 'same' })));
  const newest = lines(await mqadmin('printMsg', '-t', 'paged', '--newest', '50', '-o', 'json'));
  equal(newest.length, 50);
  for (const criteria of [{}, { key: 'same' }]) {
    const found = [];
    for (let cursor = ''; cursor !== null;) {
      const page = await query('message-search', { topic: 'paged', limit: 23, ...criteria, ...(cursor && { cursor }) });
      equal(page.warnings, []);
      found.push(...page.messages.map((row) => row.body));
      cursor = page.cursor;
    }
    equal(found.sort(), [...bodies].sort());
  }
  await send('paged', 0, 'later', { KEYS: 'waits', TIMER_DELAY_SEC: 3600 });
  await send('paged', 0, 'later', { KEYS: 'waits', DELAY: 18 });
  await send('paged', 0, 'later', { KEYS: 'waits', TRAN_MSG: true, PGROUP: 'shop' }, 4);
  await send(TOPIC, 0, 'of another topic', { KEYS: 'waits', TIMER_DELAY_SEC: 3600 });
  const { messages } = await query('message-search', { topic: 'paged', key: 'waits' });
  equal(messages.map((row) => row.waiting).sort(), ['delayed', 'half', 'timer']);
  equal((await query('message-search', { topic: 'paged', msgId: messages[0].messageId })).messages, [messages[0]]);
}

async function dead_letters_are_paged_and_exported() {
  await createTopic('failing');
  await broker.consume('10.0.0.7@1', 'failer', 'failing');
  for (let number = 0; number < 55; number += 1) await send('failing', 0, Buffer.concat([BINARY, Buffer.of(number)]));
  const originals = lines(await exportTopic('failing'));
  for (const { offsetMessageId, messageId } of originals) {
    const offset = String(BigInt(`0x${offsetMessageId.slice(-16)}`));
    await broker.request('consumerSendMsgBack', { offset, group: 'failer', delayLevel: -1, originMsgId: messageId, originTopic: 'failing', unitMode: false, maxReconsumeTimes: 16 });
  }
  await broker.request('updateConsumerOffset', { consumerGroup: 'failer', topic: 'failing', queueId: 0, commitOffset: 55 });
  const [page, seen] = await open(1400, 'en');
  await go(page, 'dead/failer');
  await page.locator('td input').first().check();
  await button(page, 'Older').press('Enter');
  await page.getByText('Page 2').waitFor();
  await button(page, 'Select page').click();
  equal(lines(String(await downloaded(page, 'Export selected'))).length, 6);
  const exported = String(await downloaded(page, 'Export all'));
  equal(lines(exported).map((row) => row.storedBodyBase64).sort(), originals.map((row) => row.storedBodyBase64).sort());
  const offsets = (text) => text.match(/"physicalOffset":\d+/g);
  equal(offsets(exported), offsets(await exportTopic('%DLQ%failer')));
  check((await mqadmin('queryMsgById', '-t', 'failing', '-i', originals[0].offsetMessageId)).includes('exceptionDesc=dead letter'), 'mqadmin omits the dead letter');
  await go(page, pageOf('failing', originals[0]));
  equal(await page.locator('[data-group=failer] .verdict b').textContent(), 'dead letter');
  await finish(seen);
}

async function the_tail_follows_and_reports_gaps() {
  await createTopic('live');
  await send('live', 0, 'before');
  const [page, seen] = await open(1400, 'en');
  await go(page, 'tail/live?tags=A');
  await send('live', 1, 'unwanted', { TAGS: 'B' });
  await send('live', 1, 'wanted', { TAGS: 'A' });
  await page.getByText('Received: 1').waitFor();
  equal(await page.locator('td code').allTextContents(), ['wanted']);
  await button(page, 'Pause').press('Enter');
  await Promise.all(Array.from({ length: 130 }, (_, number) => send('live', number % 2, `${MARKUP} ${number}`, { TAGS: 'A' })));
  await button(page, 'Resume').press('Enter');
  await page.getByText('Skipped to keep up: 30.').waitFor();
  equal(await page.locator('tbody tr').count(), 101);
  if (options.shots) await page.screenshot({ path: path.join(options.shots, 'tail-skipped.png') });
  equal((await query('queryMsgById', { topic: 'live', msgId: (await query('message-search', { topic: 'live' })).messages[0].offsetMessageId })).tracks, []);
  await finish(seen);
}

async function a_story_has_one_verdict_per_group() {
  await createTopic('told');
  const commit = (consumerGroup, commitOffset) => broker.request('updateConsumerOffset', { consumerGroup, topic: 'told', queueId: 0, commitOffset });
  const groups = ['billing', 'failing', 'offline', 'prices', 'retrier'];
  for (const group of groups) await mqadmin('updateSubGroup', '-c', 'DefaultCluster', '-g', group, '-d', 'true');
  await broker.consume('10.0.0.7@2', 'billing', 'told');
  await broker.consume('10.0.0.7@2', 'prices', 'told', 'BROADCASTING');
  await send('told', 0, JSON_BODY, { KEYS: 'story' });
  const row = await byKey('told', 'story'), offset = String(BigInt(`0x${row.offsetMessageId.slice(-16)}`));
  for (const [group, delayLevel] of [['failing', -1], ['retrier', 18]]) {
    await broker.request('consumerSendMsgBack', { offset, group, delayLevel, originTopic: 'told', unitMode: false, maxReconsumeTimes: 16 });
    await commit(group, 1);
  }
  await commit('offline', 0);
  // The commit is beyond the first scan.
  for (let number = 0; number < 6; number += 1) await send('told', 0, Buffer.alloc(3 << 20, 'x'));
  const pull = { consumerGroup: 'billing', topic: 'told', queueId: 0, queueOffset: 0, maxMsgNums: 1, sysFlag: 0, commitOffset: 0, suspendTimeoutMillis: 0, subVersion: 0 };
  for (let queueOffset = 0; queueOffset < 7; queueOffset += 1) await broker.request('pullMessage', { ...pull, queueOffset });
  await commit('billing', 7);
  const [page, seen] = await open(1400, 'en');
  const verdicts = () => page.locator('.verdict b').allTextContents(), billing = page.locator('[data-group=billing]');
  await go(page, pageOf('told', row));
  equal(await page.locator('.verdict a').allTextContents(), groups);
  equal(await verdicts(), ['consumed', 'dead letter', 'waiting', 'unknown', 'retrying']);
  equal(await page.locator('#story ol:visible').count(), 0);
  await page.locator('[data-group=failing] summary').press('Enter');
  await button(page, 'Scan further').click();
  await billing.locator('summary').click();
  await billing.getByText('the committed offset passed it').waitFor();
  equal([await page.locator('#story ol:visible').count(), await page.locator('[data-group=failing] li').count()], [2, 2]);
  await checkLayout(page, 'story-unfolded');

  await page.route('**/message-story?*', (route) => route.fulfill({ status: 502, json: { error: 'broker b does not support message stories' } }));
  await go(page, pageOf('told', row));
  equal(await verdicts(), ['unknown', 'dead letter', 'unknown', 'unknown', 'unknown']);
  await checkLayout(page, 'story-unsupported');

  await go(page, 'topic/told');
  const lags = await page.locator('[data-list=topic-groups] td[data-name=Lag]').allTextContents();
  equal([lags[0], lags.at(-1)], ['7', 'broadcasting']);
  const points = [3, 2, 1, 0].map((minutes) => ({ timestamp: Date.now() - minutes * 60000, inTps: 0, outTps: 0, inSince: 5 * minutes, outSince: 2 * minutes }));
  await page.route('**/cluster-rates?*', (route) => route.fulfill({ json: { points, missingBrokers: [] } }));
  await go(page, 'group/offline');
  const line = await page.locator('#diagnosis .plot').first().locator('path').getAttribute('d');
  const heights = line.split(/[ML]/).slice(1, 5).map((point) => Number(point.split(' ')[1]));
  check(heights.length === 4 && heights.every((y, at) => at === 0 || y < heights[at - 1]), `the lag does not rise from its history: ${line}`);
  await finish(seen);
  await everyPage('story', { message: pageOf('told', row), topic: 'topic/told' });
}

async function message_pages_fit() {
  await everyPage('messages', {
    json: pageOf(TOPIC, await byKey(TOPIC, 'json')), binary: pageOf(TOPIC, await byKey(TOPIC, 'binary')), timer: pageOf(TOPIC, await byKey(TOPIC, 'waits')),
    pending: 'messages?topic=paged&by=key&key=waits', letters: 'dead/failer', tail: 'tail/live',
  });
}

const BRIEF = [
  bodies_are_exact, stored_text_is_exact_and_its_whitespace_is_visible, large_compressed_bodies_are_downloaded_and_exported_whole,
  an_id_of_another_topic_is_refused, back_returns_to_the_tail, searches_are_complete, a_story_has_one_verdict_per_group,
];
module.exports = options.brief ? BRIEF : [...BRIEF, dead_letters_are_paged_and_exported, the_tail_follows_and_reports_gaps, message_pages_fit];
