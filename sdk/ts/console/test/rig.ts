// What the tests of the console share: a cluster and a browser for each file, and a tab for each test.
//
// CONSOLE_PAGE=FOLDER shows the files that `node console/build.js FOLDER` has made in the place of the program's own, which spares
// building the program. CONSOLE_SHOTS=FOLDER keeps a picture of all that `inspect` looks at.
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, type TestContext } from "node:test";
import axe from "axe-core";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { browser as chromiumPath } from "../../test/chromium.js";
import { Cluster, type ClusterOptions } from "./cluster.js";

/** Tests of sizes, times and memory take minutes and a quiet machine: `make test-console` runs them. */
export const slow = { skip: process.env["FLOTILLA_SLOW_TESTS"] ? false : "make test-console runs it" };

export let cluster: Cluster;
let browser: Browser;

/** setUp has the tests of a file share a cluster, which `fill` prepares. */
export function setUp(options: ClusterOptions = {}, fill?: () => Promise<void>): void {
  before(async () => {
    // One at a time: if either fails, the other must be known to `after`, or it would keep the process alive.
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
  /** What to sign in with; null stays at the sign-in. Default: the tenant's key, or the operator's. */
  readonly key?: string | null;
  /** Opens the console of the operators' port. */
  readonly operator?: boolean;
  /** Default: the file's cluster. */
  readonly of?: Cluster;
}

/** open shows an address such as `#/keys` in a tab of its own. The test fails if the page throws, or breaks its content policy. */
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
          await new Promise((next) => setTimeout(next, 10)); // until a reload would stay signed in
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

/** inspect looks at what is shown in both themes, wide and on a phone: axe finds nothing serious, and nothing sticks out at the side. */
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
      await page.evaluate(() => scrollTo(0, 0)); // or the header would stand in the middle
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

/** hintsAtHiddenContent runs in the page. It reports whether every dialog footer that covers content says so. */
function hintsAtHiddenContent(): boolean {
  return Array.from(document.querySelectorAll(".dialog-foot")).every((footer) => {
    const covered = (footer.previousElementSibling?.getBoundingClientRect().bottom ?? 0) - footer.getBoundingClientRect().top;
    return covered < 2 || getComputedStyle(footer, "::before").content.includes("Scroll for more");
  });
}

/** reach presses Tab until something has the focus, as somebody without a mouse does. */
export async function reach(page: Page, target: Locator): Promise<void> {
  await target.waitFor();
  for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses++) {
    assert.ok(presses < 200, `the keyboard does not reach ${target}`);
    await page.keyboard.press("Tab");
  }
}

/** press reaches a link or a button by keyboard, and uses it. */
export async function press(page: Page, target: Locator): Promise<void> {
  await reach(page, target);
  await page.keyboard.press("Enter");
}

/** overOutage kills the first node, waits until the page says so, starts it again, and waits until the page has healed. */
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

/** firstView loads the page anew with empty caches, and is how many milliseconds pass until something is shown: the median of three. */
export async function firstView(page: Page, shown: Locator): Promise<number> {
  await shown.waitFor();
  const session = await page.context().newCDPSession(page);
  const times = [];
  for (let i = 0; i < 3; i++) {
    await session.send("Network.clearBrowserCache");
    const began = performance.now();
    await page.reload({ waitUntil: "commit" });
    await shown.waitFor();
    times.push(Math.round(performance.now() - began));
  }
  return times.sort((a, b) => a - b)[1] ?? 0;
}
