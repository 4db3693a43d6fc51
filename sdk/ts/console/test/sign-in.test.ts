import assert from "node:assert/strict";
import { it } from "node:test";
import type { Page } from "playwright-core";
import { cluster, inspect, open, press, setUp, signIn } from "./rig.js";

setUp({}, async () => {
  const { kv, configs, schedules, tenant } = cluster.client;
  await tenant.createNamespaces(["team"]);
  await kv.put("secret", "of the default namespace");
  await cluster.client.namespace("team").kv.put("app/colour", "blue");
  await configs.publish("limits", "1");
  await configs.publish("limits", "2");
  await schedules.put("nightly", { cron: "@daily", queue: "reports" });
});

const hashOf = (link: string) => new URL(link).hash;
const stored = (page: Page) =>
  page.evaluate(() => JSON.stringify([{ ...sessionStorage }, { ...localStorage }, document.cookie, location.href]));

it("explains an invalid credential, and accepts common pasted formats", async (t) => {
  const page = await open(t, "#/keys?key=secret", { key: null });
  for (const [typed, said] of [
    ["hello", "An API key begins with flk_."],
    [cluster.operatorKey, "The operator console is at /console on the ops port."],
    [cluster.apiKey.slice(0, -1), "it is mistyped, has expired or was revoked"],
  ] as const) {
    await signIn(page, typed);
    await page.getByRole("alert").filter({ hasText: said }).waitFor();
  }
  await inspect(page, "sign-in");
  await signIn(page, `\ufeffAuthorization: Bearer ${cluster.apiKey} `);
  await page.getByText("of the default namespace").waitFor();
});

it("reports a proxy's rejection as a proxy error, not a cluster outage", async (t) => {
  const reject = (page: Page, status: number) =>
    page.route(/\/flotilla\.v1\./, (route) => route.fulfill({ status, contentType: "text/html", body: "No" }));
  const signedOut = await open(t, "#/keys", { key: null });
  await reject(signedOut, 401);
  await signIn(signedOut, cluster.apiKey);
  assert.match(await signedOut.getByRole("alert").innerText(), /A proxy in front of the cluster .* basic authentication/);

  const signedIn = await open(t, "#/schedules");
  await reject(signedIn, 403);
  await signedIn.getByText("A proxy in front of the cluster rejected the request (HTTP 403)").first().waitFor();
});

for (const operator of [false, true]) {
  it(`stores a token across reloads, but never the key of ${operator ? "an operator" : "a tenant"}`, async (t) => {
    const page = await open(t, "", { operator });
    assert.ok(!(await stored(page)).includes((operator ? cluster.operatorKey : cluster.apiKey).slice(-20)));
    const { iat, exp } = JSON.parse(Buffer.from((await stored(page)).match(/ey[\w-]+\.([\w-]+)/)?.[1] ?? "", "base64url").toString());
    assert.ok(exp - iat <= 15 * 60);
    await page.reload();
    await press(page, page.getByRole("button", { name: "Sign out" }));
    await page.getByRole("button", { name: "Sign in" }).waitFor();
    assert.doesNotMatch(await stored(page), /ey[\w-]+\./);
  });
}

it("signs an operator in with a link, and removes the token from the URL", async (t) => {
  const page = await open(t, hashOf(await cluster.shell("flotilla operator console")), { operator: true, key: null });
  await page.getByRole("banner").getByText("bootstrap").waitFor();
  assert.doesNotMatch(page.url(), /token/);
});

it("offers no write actions after a sign-in with a read-only link", async (t) => {
  const page = await open(t, hashOf(await cluster.shell("flotilla console --read-only")), { key: null });
  await page.getByText("read-only").waitFor();
  assert.deepEqual(await page.getByRole("navigation").getByRole("link").allInnerTexts(), [
    "Keys",
    "Queues",
    "Locks",
    "Services",
    "Configuration",
    "Schedules",
    "Triggers",
  ]);
  for (const [address, shown] of [
    ["#/config", "limits"],
    ["#/config?name=limits&version=1", "Full document"],
    ["#/schedules", "@daily"],
    ["#/schedules?name=nightly", "Next runs"],
  ] as const) {
    await page.evaluate(`location.hash = "${address}"`);
    await page.getByText(shown).waitFor();
    assert.equal(await page.getByRole("button", { name: /Edit|Roll back|Pause|New/ }).count(), 0, address);
  }
  const writer = await cluster.client.tenant.createApiKey({ permissions: [{ actions: ["write"] }] });
  await assert.rejects(cluster.shell(`FLOTILLA_API_KEY=${writer.secret} flotilla console --read-only`), /has no read-only permissions/);
});

it("starts on a page that a restricted API key can access, and explains why access to other pages is denied", async (t) => {
  const { secret } = await cluster.client.tenant.createApiKey({ permissions: [{ actions: ["read"], namespace: "team", prefix: "app/" }] });
  const page = await open(t, "", { key: secret });
  await page.getByRole("treeitem", { name: "colour" }).waitFor();
  await page.getByLabel("Filter by key prefix").fill("other/");
  await page.getByRole("alert").filter({ hasText: "other/" }).waitFor();
  await page.evaluate('location.hash = "#/queues"');
  await page.getByText("This page needs the permission inspect or queue-receive").waitFor();
  await page.evaluate('location.hash = "#/nowhere"');
  await page.getByText("There is no such page.").waitFor();
});

it("sends no requests while the tab is hidden", async (t) => {
  const page = await open(t, "#/keys?key=secret");
  await page.getByText("of the default namespace").waitFor();
  await page.clock.install();
  const hide = (hidden: boolean) =>
    page.evaluate((value) => {
      const own = window as unknown as { asked: number };
      const { fetch } = window;
      own.asked = 0;
      window.fetch = (...call) => {
        own.asked++;
        return fetch(...call);
      };
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, hidden);
  await hide(true);
  await cluster.client.kv.put("secret", "changed meanwhile");
  for (let i = 0; i < 10; i++) {
    await page.clock.runFor(1500);
  }
  assert.ok((await page.evaluate<number>("asked")) <= 3, "a hidden tab may only finish the refresh that was in progress");
  await hide(false);
  await page.locator("pre", { hasText: "changed meanwhile" }).waitFor();
});

it("clears a tenant's data when another tenant's link is opened, and reports an invalid link", async (t) => {
  const page = await open(t, "#/config?name=limits");
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByLabel("Document content").fill("a secret of acme");
  await page.evaluate('location.hash = "#token=ey.not.good"');
  await page.getByText("The link failed. You are still signed in as acme.").waitFor();

  const [key] = (await cluster.shell("flotilla tenant create other")).match(/flk_\w+/) ?? [];
  page.on("dialog", (warning) => warning.accept());
  await page.evaluate(`location.hash = "${hashOf(await cluster.shell(`FLOTILLA_API_KEY=${key} flotilla console`))}"`);
  await page.getByRole("banner").getByText("other", { exact: true }).waitFor();
  await page.evaluate('location.hash = "#/config?name=limits"');
  await page.getByText("There is no such document.").waitFor();
});
