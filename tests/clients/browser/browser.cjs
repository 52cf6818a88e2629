// What the browser tests share: options, the browser, navigation and the checks that every page must pass.
'use strict';

const { execFile } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const readline = require('node:readline');
const { promisify } = require('node:util');
const { chromium } = require('playwright-core');

const LIMIT_MS = 90_000;
const WIDTHS = [360, 800, 1400];
const MARKUP = '<img src=x onerror="window.hacked=1"><b id=hacked>bold</b>';

const options = {};
for (let i = 2; i + 1 < process.argv.length; i += 2) {
  options[process.argv[i].replace(/^--/, '')] = process.argv[i + 1];
}

/** The viewport widths to test in each language. */
const LANGUAGES = options.brief ? { en: [360], zh: [1400] } : { en: WIDTHS, zh: WIDTHS };

function check(condition, what) {
  if (!condition) throw new Error(what);
}

/** Returns RINGMQ_BROWSER if it is set, or else the Chromium found in PATH. */
function browserPath() {
  const folders = process.env.PATH.split(':');
  const names = ['chromium', 'chromium-browser', 'google-chrome', 'google-chrome-stable'];
  const found = names.flatMap((name) => folders.map((folder) => path.join(folder, name))).find(fs.existsSync);
  const chosen = process.env.RINGMQ_BROWSER || found;
  check(chosen, 'Chromium not found; install chromium, or set RINGMQ_BROWSER');
  return chosen;
}

async function mqadmin(command, ...more) {
  const { stdout } = await promisify(execFile)(options.mqadmin, [...command.split(' '), '-n', options.namesrv, ...more], { maxBuffer: 1 << 28 });
  return stdout;
}

let replies;

/** Has the Rust test do something to its servers, and waits until it is done. */
async function cause(what) {
  replies ??= readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  console.log(`DO ${what}`);
  await replies.next();
}

let browser;

/** Opens a page in a new browser context, and records its errors, external requests and changes. */
async function open(width, language) {
  const context = await browser.newContext({ viewport: { width, height: 900 }, locale: language === 'zh' ? 'zh-CN' : 'en-GB', ignoreHTTPSErrors: true });
  context.setDefaultTimeout(LIMIT_MS);
  const page = await context.newPage();
  const seen = { problems: [], changes: [], close: () => context.close() };
  page.on('pageerror', (error) => seen.problems.push(`error: ${error.message}`));
  page.on('console', (message) => {
    // The browser also logs failed API calls, which the page already displays.
    if (message.type() === 'error' && !/status of 50[23]/.test(message.text())) seen.problems.push(message.text());
  });
  page.on('request', (request) => {
    const url = request.url();
    if (!url.startsWith(options.url) && !/^(data|blob):/.test(url)) seen.problems.push(`external request to ${url}`);
    if (url.includes('/api/do/') && !request.postDataJSON()['dry-run']) seen.changes.push(url.split('/').at(-1));
  });
  if (options.pages) {
    const types = { '.js': 'text/javascript', '.css': 'text/css', '.html': 'text/html' };
    await page.route((url) => /^\/([\w-]+\.\w+)?$/.test(url.pathname), (route) => {
      const file = path.join(options.pages, new URL(route.request().url()).pathname.slice(1) || 'index.html');
      return route.fulfill({ path: file, contentType: types[path.extname(file)] });
    });
  }
  return [page, seen];
}

/** Navigates to a console page and waits until all its data has loaded. */
async function go(page, hash) {
  const url = `${options.url}/#/${hash}`;
  if (page.url().startsWith(options.url) && page.url() !== url) {
    await page.evaluate((to) => { document.querySelector('#main > *').dataset.old = ''; location.href = to; }, url);
  } else {
    await page.goto('about:blank');
    await page.goto(url);
  }
  await settle(page);
}

async function settle(page) {
  await page.locator('#main > :not([data-old])').first().waitFor({ timeout: LIMIT_MS });
  const done = () => !/Loading…|查询中…/.test(document.body.innerText) && !document.querySelector('[aria-busy]');
  await page.waitForFunction(done, undefined, { timeout: LIMIT_MS });
}

/** Finds layout overflows, injected markup and error alerts. Runs in the page. */
async function faults(expectsAlerts) {
  // The page adapts to a new width with the next frame.
  await new Promise(requestAnimationFrame);
  const found = [], name = (node) => `${node.tagName.toLowerCase()}.${node.className || ''} ${JSON.stringify((node.textContent || node.value || '').slice(0, 40))}`;
  const wide = document.documentElement.scrollWidth;
  if (wide > window.innerWidth) found.push(`the page is ${wide} wide`);
  for (const node of document.querySelectorAll('body *')) {
    const box = node.getBoundingClientRect();
    if (!box.width || node.closest('svg, .mark')) continue;
    if (box.right > window.innerWidth + 1 && !node.closest('pre')) found.push(`${name(node)} ends at ${Math.round(box.right)}`);
    const clipped = node.scrollWidth > node.clientWidth + 1 && node.clientWidth > 0 && getComputedStyle(node).display !== 'inline';
    if (clipped && !/^(INPUT|TEXTAREA|SELECT|METER)$/.test(node.tagName)) found.push(`${name(node)} needs ${node.scrollWidth} and has ${node.clientWidth}`);
  }
  for (const cell of document.querySelectorAll('td.n, td.time, .tile b')) {
    const texts = [...cell.childNodes].filter((child) => child.nodeType === Node.TEXT_NODE).concat([...cell.querySelectorAll('.stored')]);
    for (const text of texts.filter((one) => /^[\d,.]+$/.test(one.textContent))) {
      const range = document.createRange();
      range.selectNodeContents(text);
      if (range.getClientRects().length > 1) found.push(`${name(cell)} is broken across lines`);
    }
  }
  if (window.hacked || document.getElementById('hacked')) found.push('text was rendered as markup');
  if (/\[object \w+\]/.test(document.body.innerText)) found.push('an object was rendered as text');
  for (const alert of expectsAlerts ? [] : document.querySelectorAll('[role=alert]')) found.push(`error alert: ${alert.textContent}`);
  return found.slice(0, 5);
}

async function checkLayout(page, name, expectsAlerts = false) {
  await settle(page);
  if (options.shots) await page.screenshot({ path: path.join(options.shots, `${name}.png`), fullPage: true });
  const problems = await page.evaluate(faults, expectsAlerts);
  check(problems.length === 0, `${name}: ${problems}`);
}

async function everyPage(stage, pages, expectsAlerts = false) {
  const problems = [];
  for (const [language, widths] of Object.entries(LANGUAGES)) {
    const [page, seen] = await open(widths[0], language);
    for (const [name, hash] of Object.entries(pages)) {
      await go(page, hash);
      for (const width of widths) {
        await page.setViewportSize({ width, height: 900 });
        const where = `${stage}-${name}-${language}-${width}`;
        if (options.shots) await page.screenshot({ path: path.join(options.shots, `${where}.png`), fullPage: true });
        const found = await page.evaluate(faults, expectsAlerts);
        problems.push(...found.concat(seen.problems.splice(0)).map((problem) => `${where}: ${problem}`));
      }
    }
    check(seen.changes.length === 0, `viewing a page made changes: ${seen.changes}`);
    await seen.close();
  }
  check(problems.length === 0, problems.join('; '));
}

/** Clicks a button and checks that nothing changes until its dialog is confirmed, and then its warning with `anyway`. */
async function confirmChange(page, seen, button, fill, anyway) {
  seen.changes.length = 0;
  const window = page.locator('dialog');
  await page.getByRole('button', { name: button, exact: true }).first().click();
  await window.waitFor();
  await window.getByRole('button', { name: 'Cancel' }).click();
  await window.waitFor({ state: 'detached' });
  await page.getByRole('button', { name: button, exact: true }).first().click();
  await window.waitFor();
  await fill(window);
  const problems = await page.evaluate(faults);
  check(problems.length === 0, `${button}: ${problems}`);
  if (options.shots) await page.screenshot({ path: path.join(options.shots, `ask-${button.replaceAll(' ', '-')}-${page.viewportSize().width}.png`) });
  check(seen.changes.length === 0, `${button} changes something before it is confirmed: ${seen.changes}`);
  await window.locator('button[type=submit]').click();
  if (anyway) await page.getByRole('button', { name: anyway }).click();
  await window.first().waitFor({ state: 'detached', timeout: LIMIT_MS });
  check(seen.changes.length === 1, `${button} made ${seen.changes.length} changes`);
}

/** Submits the open dialog, lets its change reach the broker, and loses the response. */
async function submitAndLoseResponse(page) {
  const lose = async (route) => {
    if (route.request().postDataJSON()['dry-run']) return route.continue();
    await route.fetch();
    await route.abort();
  };
  await page.route('**/api/do/*', lose);
  await page.locator('dialog button[type=submit]').last().click();
  await page.locator('dialog').getByText('may have been made').waitFor();
  await page.unroute('**/api/do/*', lose);
}

async function launch() {
  browser = await chromium.launch({
    executablePath: browserPath(),
    args: ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'],
  });
  return browser;
}

module.exports = { LIMIT_MS, WIDTHS, MARKUP, options, check, mqadmin, cause, launch, open, go, settle, faults, checkLayout, everyPage, confirmChange, submitAndLoseResponse };
