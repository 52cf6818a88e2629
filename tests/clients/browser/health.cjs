// Keeps the overview open in Chinese, and prints its state for each line of standard input. The test
// tests/system/console/health.rs causes the faults.
'use strict';

const readline = require('node:readline');
const { check, open, go } = require('./browser.cjs');

module.exports = [async function the_open_overview_follows_the_cluster() {
  const [page, seen] = await open(1400, 'zh');
  await go(page, '#/');
  const requests = readline.createInterface({ input: process.stdin });
  console.log('OPEN');
  for await (const request of requests) {
    const notes = await page.locator('[data-code]').evaluateAll((all) => all.map((note) => [note.dataset.code, note.textContent]));
    for (const [code, text] of notes) check(/[\u4e00-\u9fff]/.test(text) && !text.includes('undefined'), `${code} is shown as ${text}`);
    const online = await page.locator('.tile.online b').textContent();
    const banner = await page.locator('#gaps .note').count() > 0 ? ['banner'] : [];
    console.log(`${request} ${online.replaceAll(' ', '')} ${[...notes.map(([code]) => code), ...banner].join(' ')}`);
  }
  check(seen.problems.length === 0, seen.problems.join('; '));
  await seen.close();
}];
