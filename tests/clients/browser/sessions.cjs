// Scenarios over HTTPS, with authentication and two replicas under a controller. The second one serves the console.
'use strict';

const { deepEqual: equal, match } = require('node:assert/strict');
const { options, cause, open, go, settle, checkLayout, submitAndLoseResponse } = require('./browser.cjs');

const button = (page, name) => page.getByRole('button', { name, exact: true });
const submit = (page) => page.locator('dialog button[type=submit]').click();
const outcome = (page, kind) => page.locator(`.outcome.${kind}`).innerText();

async function signIn(page, password = options.password) {
  await page.locator('[name=accessKey]').fill(options.user);
  await page.locator('[name=secretKey]').fill(password);
  await page.keyboard.press('Enter');
}

async function signedIn(hash) {
  const [page, seen] = await open(1400, 'en');
  await go(page, hash);
  await signIn(page);
  await page.locator('h1').waitFor();
  await settle(page);
  return [page, seen];
}

async function fillSend(page, body) {
  await button(page, 'Send a message').click();
  await page.locator('[name=body]').fill(body);
}

async function the_cookie_of_an_https_page_is_never_sent_in_plain_text() {
  const [page, seen] = await open(360, 'zh');
  await go(page, 'topics');
  await signIn(page, 'guessed');
  equal(await page.locator('[role=alert]').innerText(), '用户名或密码错误，或该用户已被禁用。');
  await signIn(page);
  await page.getByRole('link', { name: 'orders' }).waitFor();
  equal((await page.context().cookies()).map(({ secure, httpOnly }) => [secure, httpOnly]), [[true, true]]);
  await seen.close();
}

async function a_failed_sign_out_is_reported() {
  const [page, seen] = await signedIn('topics');
  await page.route('**/api/sign-out', (route) => route.abort(), { times: 1 });
  await button(page, 'Sign out').click();
  match(await outcome(page, 'bad'), /may still be signed in/);
  await button(page, 'Sign out').click();
  await page.locator('[name=accessKey]').waitFor();
  equal([await page.locator('.note').count(), await page.evaluate(async () => (await fetch('api/ask/topicList')).status)], [0, 401]);
  await seen.close();
}

/** A broker treats an expired session as an unknown one. A test in its `sessions.rs` lets the eight hours pass. */
async function an_action_after_the_end_of_the_session_is_not_run() {
  const [page, seen] = await signedIn('topic/orders');
  await fillSend(page, 'too late');
  await page.route('**/api/do/*', async (route) => {
    await page.evaluate(() => fetch('api/sign-out', { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' }));
    await route.continue();
  }, { times: 1 });
  await submit(page);
  match(await outcome(page, 'bad'), /Send a message · orders\s+Your session has ended, so this was not done/);
  await page.locator('.sign-in', { hasText: 'Your session has ended.' }).waitFor();
  await checkLayout(page, 'session-ended', true);
  await signIn(page);
  await page.getByText('No message was found.').waitFor();
  await seen.close();
}

async function a_repeated_deletion_of_a_user_reports_its_own_success() {
  const [page, seen] = await signedIn('users');
  await button(page, 'New user').click();
  await page.locator('[name=username]').fill('leaver');
  await page.locator('[name=password]').fill('leaver-secret');
  await submit(page);
  await page.getByRole('link', { name: 'leaver' }).click();
  await button(page, 'Delete').click();
  await page.locator('dialog input').fill('leaver');
  await submitAndLoseResponse(page);
  await submit(page);
  match(await outcome(page, 'good'), /already made/);
  await seen.close();
}

async function a_handover_is_not_undone_by_its_repeat() {
  const [page, seen] = await signedIn('replicas');
  const handOver = async (to) => {
    await page.getByRole('row').filter({ hasText: to }).getByRole('button', { name: 'Make master' }).click();
    await submit(page);
  };
  await page.route('**/api/do/*', async (route) => {
    await route.fetch();
    await route.abort();
  }, { times: 1 });
  await handOver(options.second);
  await page.getByText('may have been made').waitFor();
  await cause('await second');
  await submit(page);
  match(await outcome(page, 'good'), new RegExp(`The master is now ${options.second}`));
  await handOver(options.broker);
  match(await outcome(page, 'good'), new RegExp(`The master is now ${options.broker}`));
  await page.getByRole('row').filter({ hasText: options.second }).getByRole('button', { name: 'Make master' }).waitFor();
  await checkLayout(page, 'handover');
  await seen.close();
}

async function a_session_continues_through_a_failover() {
  await cause('await first');
  const [page, seen] = await signedIn('topic/orders');
  await fillSend(page, 'before');
  await submit(page);
  match(await outcome(page, 'good'), /is stored/);
  await fillSend(page, 'after');
  await cause('fail over');
  await submit(page);
  await page.locator('td code', { hasText: 'after' }).waitFor();
  equal(await page.locator('td code').allTextContents(), ['after', 'before']);
  // The ID of this message names the broker that has died.
  await page.getByRole('row').filter({ hasText: 'before' }).getByRole('link').click();
  equal(await page.locator('pre.body').textContent(), 'before');
  await go(page, 'replicas');
  equal(await page.locator('dt:text-is("Master") + dd').innerText(), options.second);
  await checkLayout(page, 'failed-over');
  await seen.close();
}

async function only_the_rate_chart_lacks_a_dead_replica() {
  const [page, seen] = await signedIn('topics');
  for (const hash of ['topic/orders', '']) {
    await go(page, hash);
    await page.locator('p.warn', { hasText: 'Not included' }).filter({ hasText: options.broker }).waitFor();
    equal(await page.locator('#gaps .note').allInnerTexts(), []);
  }
  await page.locator('[data-code=sync_state_set_small]').waitFor();
  await seen.close();
}

module.exports = [
  the_cookie_of_an_https_page_is_never_sent_in_plain_text, a_failed_sign_out_is_reported, an_action_after_the_end_of_the_session_is_not_run,
  a_repeated_deletion_of_a_user_reports_its_own_success, a_handover_is_not_undone_by_its_repeat, a_session_continues_through_a_failover,
  only_the_rate_chart_lacks_a_dead_replica,
];
