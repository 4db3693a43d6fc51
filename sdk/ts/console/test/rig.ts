// Shared fixtures for the console tests: a cluster and a browser per file, and a tab per test.
//
// CONSOLE_PAGE=FOLDER serves the output of `node console/build.js FOLDER` instead of the embedded files, which avoids rebuilding the
// binary. CONSOLE_SHOTS=FOLDER saves a screenshot of every view that `inspect` checks.
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, type TestContext } from "node:test";
import axe from "axe-core";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { browser as chromiumPath } from "../../test/chromium.js";
import { Cluster, type ClusterOptions } from "./cluster.js";

/** The scale, timing and memory tests take minutes and need an idle machine. `make test-console` runs them. */
export const slow = { skip: process.env["FLOTILLA_SLOW_TESTS"] ? false : "slow test: run it with make test-console" };

export let cluster: Cluster;
let browser: Browser;

/** setUp starts one cluster for all tests in a file. `fill` adds the test data. */
export function setUp(options: ClusterOptions = {}, fill?: () => Promise<void>): void {
  before(async () => {
    // Start the cluster and the browser sequentially: if one fails, `after` must be able to stop the other, or the process would never
    // exit.
    cluster = await Cluster.start(options);
    browser = await launch();
    await fill?.();
  });
  after(() => Promise.all([browser?.close(), cluster?.stop()]));
}

export function launch(): Promise<Browser> {
  return chromium.launch({ executablePath: chromiumPath(), args: ["--disable-gpu"] });
}

export interface OpenOptions {
  /** The credential to sign in with, or null to stay on the sign-in page. Default: the tenant's or the operator's key. */
  readonly key?: string | null;
  /** Opens the console of the operators' port. */
  readonly operator?: boolean;
  /** The cluster to connect to. Default: the cluster that setUp started. */
  readonly of?: Cluster;
}

/** open loads a route such as `#/keys` in a new tab. The test fails if the page throws or violates its Content Security Policy. */
export async function open(t: TestContext, address: string, { key, operator = false, of = cluster }: OpenOptions = {}): Promise<Page> {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, reducedMotion: "reduce" });
  const faults: string[] = [];
  t.after(async () => {
    await context.close();
    assert.deepEqual(faults, []);
  });
  context.setDefaultTimeout(60_000);
  const made = process.env["CONSOLE_PAGE"];
  if (made) {
    await context.route(/\/console\/console\.(js|css)$/, (route) =>
      route.fulfill({ path: join(made, route.request().url().replace(/.*\//, "")) }),
    );
  }
  const page = await context.newPage();
  page.on("pageerror", (error) => faults.push(error.stack ?? error.message));
  page.on("console", (message) => /Content Security Policy|TrustedHTML/.test(message.text()) && faults.push(message.text()));
  await page.goto(`${operator ? of.opsUrl : of.apiUrl}/console/${address}`);
  if (key !== null) {
    await signIn(page, key ?? (operator ? of.operatorKey : of.apiKey));
    await page.getByRole("banner").waitFor();
    if (!key?.startsWith("ey")) {
      await page.evaluate(async () => {
        while (sessionStorage.length === 0) {
          await new Promise((next) => setTimeout(next, 10)); // wait until the session would survive a reload
        }
      });
    }
  }
  return page;
}

export async function signIn(page: Page, key: string): Promise<void> {
  await page.getByLabel(/^(API key|Operator token)$/).fill(key);
  await page.keyboard.press("Enter");
}

/** inspect checks the view for serious axe violations and horizontal overflow, in both themes and at desktop and phone widths. */
export async function inspect(page: Page, name: string): Promise<void> {
  const shots = process.env["CONSOLE_SHOTS"];
  for (const line of await page.locator("dialog form .command code").allTextContents()) {
    if (/flotilla (kv|queue|push|config|schedule|trigger) /.test(line)) {
      assert.match(line, /--namespace /, `the command of ${name} depends on the CLI's context`);
    }
  }
  await page.evaluate(`window.axe || (() => { ${axe.source} })()`);
  for (const [colorScheme, width] of [
    ["dark", 390],
    ["light", 390],
    ["dark", 1280],
    ["light", 1280],
  ] as const) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.locator(`html[style*="${colorScheme}"]`).waitFor();
    await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
    if (shots) {
      await page.evaluate(() => scrollTo(0, 0)); // otherwise the header would appear mid-page
      await page.screenshot({ path: join(shots, `${name}-${colorScheme}-${width}.png`), fullPage: true });
    }
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width, `${name} is wider than the screen`);
    const cutOff = await page
      .locator("dialog, .scrolls")
      .evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.ariaLabel ?? "dialog"));
    assert.deepEqual(cutOff, [], `a dialog or table of ${name} scrolls sideways at a width of ${width}`);
    await page.waitForFunction(hintsAtHiddenContent);
    assert.ok((await page.locator(".dialog-foot .notice").count()) <= 1, `the footer of ${name} has several notices`);
    if ((colorScheme === "dark") === (width === 390)) {
      const { violations } = await page.evaluate<axe.AxeResults>("axe.run({ resultTypes: ['violations'], preload: false })");
      const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
      const said = serious.flatMap(({ id, nodes }) => nodes.slice(0, 3).map((node) => `${id}: ${node.html} ${node.failureSummary}`));
      assert.deepEqual(said, [], `${name}, ${colorScheme}, ${width} wide`);
    }
  }
}

/** hintsAtHiddenContent runs in the page. It reports whether every dialog footer that covers content shows a scroll hint. */
function hintsAtHiddenContent(): boolean {
  return Array.from(document.querySelectorAll(".dialog-foot")).every((footer) => {
    const covered = (footer.previousElementSibling?.getBoundingClientRect().bottom ?? 0) - footer.getBoundingClientRect().top;
    return covered < 2 || getComputedStyle(footer, "::before").content.includes("Scroll for more");
  });
}

/** reach presses Tab until the target has the focus, like a keyboard user. */
export async function reach(page: Page, target: Locator): Promise<void> {
  await target.waitFor();
  for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses++) {
    assert.ok(presses < 200, `the keyboard does not reach ${target}`);
    await page.keyboard.press("Tab");
  }
}

/** press focuses and activates a link or button by keyboard. */
export async function press(page: Page, target: Locator): Promise<void> {
  await reach(page, target);
  await page.keyboard.press("Enter");
}

/** overOutage kills the first node, waits for the page to report the outage, restarts the node, and waits for the page to recover. */
export async function overOutage(page: Page, meanwhile?: () => Promise<void>): Promise<void> {
  const told = page.getByText("The cluster has not responded since");
  await cluster.node(0).kill();
  try {
    await told.waitFor();
    await meanwhile?.();
  } finally {
    await cluster.node(0).start();
  }
  await told.waitFor({ state: "detached" });
}

/**
 * firstView reloads the page with empty caches. It returns the milliseconds from the start of the navigation until an element with the
 * given CSS selector and text has been painted (median of three runs).
 *
 * The page takes the time itself, because Playwright's locators run on the page's main thread and would delay it.
 */
export async function firstView(page: Page, selector: string, text = ""): Promise<number> {
  await page.locator(selector, { hasText: text }).first().waitFor();
  await page.addInitScript(logFirstView, { selector, text });
  const session = await page.context().newCDPSession(page);
  const times = [];
  for (let i = 0; i < 3; i++) {
    await session.send("Network.clearBrowserCache");
    const logged = page.waitForEvent("console", (message) => message.text().endsWith(" ms to the first view"));
    await page.reload({ waitUntil: "commit" });
    times.push(Number.parseInt((await logged).text(), 10));
  }
  return times.sort((a, b) => a - b)[1] ?? 0;
}

/** logFirstView runs in the page. */
function logFirstView({ selector, text }: { selector: string; text: string }): void {
  new MutationObserver((_, observer) => {
    if (Array.from(document.querySelectorAll(selector)).some((element) => element.textContent?.includes(text))) {
      observer.disconnect();
      // A task that is queued in an animation frame runs after that frame's layout and paint.
      requestAnimationFrame(() => setTimeout(() => console.info(`${performance.now()} ms to the first view`)));
    }
  }).observe(document, { childList: true, characterData: true, subtree: true });
}
