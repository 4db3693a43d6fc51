// These tests depend on their order: the first two configure the identity providers through which the later tests sign in.
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { after, it, type TestContext } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import type { Page } from "playwright-core";
import { ErrorInfoSchema, Reason } from "../../src/gen/flotilla/v1/error_pb.js";
import { cluster, inspect, open, overOutage, press, reach, setUp } from "./rig.js";

let provider: ChildProcess | undefined;
let issuer = "";
const endpoint = (name: string) => `${cluster.apiUrl}/sso/tenants/acme/${name}`;

setUp({ flags: ["--allow-private-issuers", "--data-shards", "1"] }, async () => {
  const child = spawn(process.execPath, ["../../tests/sso/provider.js", endpoint("callback"), `${cluster.opsUrl}/sso/operators/callback`]);
  provider = child;
  issuer = String(await Promise.race([once(child.stdout, "data"), once(child, "exit")])).trim();
  assert.match(issuer, /^http/, "run npm ci in tests/sso");
  await fetch(`${issuer}/control`, { method: "POST", body: JSON.stringify({ accounts: { bob: { groups: ["<b>sales</b>"] } } }) });
});
after(() => provider?.kill());

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true }).last();

async function type(page: Page, label: string | RegExp, text: string): Promise<void> {
  await reach(page, page.getByLabel(label, { exact: true }));
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.insertText(text);
}

async function submit(page: Page, verb: string): Promise<void> {
  await press(page, page.getByRole("dialog").getByRole("button", { name: verb, exact: true }));
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

async function atProvider(page: Page, user: string): Promise<void> {
  await type(page, "User", user);
  await page.keyboard.down("Enter"); // the tab may close before the key is released
}

async function signInAs(t: TestContext, user: string, operator = false): Promise<Page> {
  const page = await open(t, "#/sso", { key: null, operator });
  if (!operator) {
    await type(page, "Tenant", " Acme");
  }
  await press(page, button(page, "Continue with single sign-on"));
  await atProvider(page, user);
  return page;
}

for (const operator of [false, true]) {
  it(`sets up single sign-on for ${operator ? "operators" : "a tenant"}, and signs in and out, by keyboard`, async (t) => {
    const look = (page: Page, name: string) => inspect(page, operator ? `${name}-operators` : name);
    const admin = await open(t, "#/sso", { operator });
    await admin.getByText(/\/callback$/).waitFor();
    await look(admin, "sso-off");
    await press(admin, button(admin, "Set up provider"));
    await type(admin, "Issuer URL", issuer);
    await type(admin, "Client ID", "flotilla");
    await type(admin, "Client secret", "secret");
    await look(admin, "sso-provider");
    await submit(admin, "Save");
    await press(admin, button(admin, "Add role"));
    await type(admin, "Name", "admins");
    await type(admin, "Required claims", "groups=admins");
    await reach(admin, admin.getByLabel("Access", { exact: true }));
    await admin.keyboard.press("ArrowDown");
    await admin.keyboard.press("ArrowDown");
    await look(admin, "sso-role");
    await submit(admin, "Save");

    const ann = await signInAs(t, "ann", operator);
    await ann.getByRole("banner").getByText("ann@example.com").waitFor();
    assert.equal(new URL(ann.url()).hash, "#/sso");
    await ann.reload();
    await ann.getByText("this session").waitFor();
    await look(ann, "sso");
    const session = await ann.evaluate(() => sessionStorage.getItem("flotilla.token"));
    const status = async () => {
      const headers = { Authorization: `Bearer ${session}`, "Content-Type": "application/json" };
      return (await fetch(new URL("/flotilla.v1.SSOService/GetSSOSession", ann.url()), { method: "POST", headers, body: "{}" })).status;
    };
    assert.equal(await status(), 200);
    await press(ann, button(ann, "Sign out"));
    await button(ann, "Continue with single sign-on").waitFor();
    assert.equal(await status(), 401);
    await look(ann, "sso-sign-in");
  });
}

it("explains a rejected sign-in when the user's claims match no role", async (t) => {
  const page = await signInAs(t, "bob");
  assert.match(await page.getByRole("alert").innerText(), /no role matches bob@example.com: the claim "groups" is \["<b>sales<\/b>"\]/);
  await inspect(page, "sso-denied");
});

it("rejects a sign-in that another browser started", async (t) => {
  const first = await open(t, "#/?tenant=acme", { key: null });
  const [started] = await Promise.all([first.waitForRequest(/\/authorize/), press(first, button(first, "Continue with single sign-on"))]);
  const second = await open(t, "", { key: null });
  await second.goto(started.url());
  await atProvider(second, "ann");
  await second.getByText("This sign-in was not started in this tab").waitFor();
});

it("keeps a draft when the session is revoked, and shows a conflicting edit", async (t) => {
  const ann = await signInAs(t, "ann");
  await press(ann, button(ann, "Edit role admins"));
  await type(ann, "Required claims", "groups=adm*");

  const admin = await open(t, "#/sso");
  await press(admin, button(admin, "Edit role admins"));
  await type(admin, "Required claims", "groups=admin*");
  await submit(admin, "Save");
  await press(admin, button(admin, "Edit provider"));
  await type(admin, "Session lifetime", "8");
  await submit(admin, "Save");
  await press(admin, button(admin, "Revoke session of ann@example.com"));
  await type(admin, /to continue/, "ann@example.com");
  await submit(admin, "Revoke");

  await ann.getByRole("dialog", { name: "Sign in again" }).waitFor();
  await inspect(ann, "sso-again");
  const [tab] = await Promise.all([ann.context().waitForEvent("page"), press(ann, button(ann, "Continue with single sign-on"))]);
  await atProvider(tab, "ann");
  await ann.getByRole("dialog", { name: "Sign in again" }).waitFor({ state: "detached" });
  await press(ann, button(ann, "Save"));
  await ann.getByText("Someone else changed this").waitFor();
  assert.equal(await ann.getByLabel("Required claims").inputValue(), "groups=adm*");
  assert.equal(await button(ann, "Merge their changes").count(), 0);
  await inspect(ann, "sso-conflict");
  await press(ann, button(ann, "Keep only my changes"));
  await submit(ann, "Save");
  await ann.getByRole("table", { name: "Roles" }).getByText("groups=adm*").waitFor();
  await ann.getByText("8 h", { exact: true }).waitFor();
});

it("merges concurrent edits of different fields, and keeps the merge button visible on a phone", async (t) => {
  await cluster.shell("flotilla sso role set support --claim groups=support --allow read,write");
  const page = await open(t, "#/sso");
  const merge = async (name: string) => {
    await page.setViewportSize({ width: 390, height: 800 });
    await press(page, button(page, "Save"));
    await page.getByRole("button", { name: "Save", disabled: true }).waitFor();
    const uncovered = (element: Element | null) => {
      const box = element?.getBoundingClientRect();
      return box && document.elementFromPoint(box.x + box.width / 2, box.bottom - 2) === element;
    };
    await page.waitForFunction(uncovered, await button(page, "Merge their changes").elementHandle());
    await inspect(page, name);
    await press(page, button(page, "Merge their changes"));
    await submit(page, "Save");
  };
  await press(page, button(page, "Edit role support"));
  await type(page, "Required claims", "groups=helpdesk");
  await cluster.shell("flotilla sso role set support --claim groups=support --allow read::tickets/");
  await merge("sso-merge-role");
  await page.getByRole("row", { name: /groups=helpdesk read under tickets/ }).waitFor();

  await press(page, button(page, "Edit provider"));
  await type(page, "Additional scopes", "phone");
  await cluster.shell("flotilla sso set --session-lifetime 6h");
  await merge("sso-merge-provider");
  await page.getByText("phone", { exact: true }).waitFor();
  await page.getByText("6 h", { exact: true }).waitFor();
});

it("does not merge a new secret with a concurrently changed client ID, and warns before overwriting", async (t) => {
  const page = await open(t, "#/sso", { operator: true });
  await press(page, button(page, "Edit provider"));
  await type(page, "Client secret", "rotated");
  await cluster.shell("echo other > secret.txt && flotilla operator sso set --client-id other --client-secret-file secret.txt");
  await press(page, button(page, "Save"));
  await page.getByText("cannot be merged automatically").waitFor();
  await press(page, button(page, "Keep only my changes"));
  await page.getByText("signs everyone out").waitFor();
  assert.equal(await page.getByLabel("Client secret").inputValue(), "rotated");
});

it("shows a conflict when two people replace only the client secret", async (t) => {
  const page = await open(t, "#/sso");
  await press(page, button(page, "Edit provider"));
  await type(page, "Client secret", "secret");
  await cluster.shell("echo theirs > secret.txt && flotilla sso set --client-secret-file secret.txt");
  const copied = await page.getByRole("dialog").locator("code", { hasText: "secret.txt" }).innerText();
  await assert.rejects(cluster.shell(copied), { stderr: /version|changed/ });
  await press(page, button(page, "Save"));
  await page.getByText("saving replaces it with yours").waitFor();
  await inspect(page, "sso-secret-conflict");
  await press(page, button(page, "Keep only my changes"));
  await submit(page, "Save");
});

it("does not report a secret as saved that was entered after a lost response", async (t) => {
  const page = await open(t, "#/sso");
  await press(page, button(page, "Edit provider"));
  await type(page, "Client secret", "mistyped");
  await type(page, "Omitted scopes", "profile");
  // The first save takes effect, but the dialog gets no response, and cannot read the result either.
  const value = Buffer.from(toBinary(ErrorInfoSchema, create(ErrorInfoSchema, { reason: Reason.INTERNAL }))).toString("base64");
  const failure = { status: 500, json: { code: "internal", message: "lost", details: [{ type: ErrorInfoSchema.typeName, value }] } };
  let failing = false;
  await page.route("**/GetSSOProvider*", (route) => (failing ? route.fulfill(failure) : route.fallback()));
  await page.route(
    "**/SetSSOProvider",
    async (route) => {
      await route.fetch();
      failing = true;
      await route.fulfill(failure);
    },
    { times: 1 },
  );
  await press(page, button(page, "Save"));
  await page.getByText("There was no response").waitFor();
  failing = false;

  await type(page, "Client secret", "secret");
  await press(page, button(page, "Save"));
  await page.getByText("saving replaces it with yours").waitFor();
  await press(page, button(page, "Keep only my changes"));
  await submit(page, "Save");
});

it("sets the provider's compatibility options, and clears them with the displayed CLI command", async (t) => {
  const page = await open(t, "#/sso");
  await press(page, button(page, "Edit provider"));
  await type(page, "Omitted scopes", "profile, email");
  await page.getByLabel("Skip UserInfo").check();
  await submit(page, "Save");
  await page.getByText("email profile", { exact: true }).waitFor();
  await page.getByText("ID token", { exact: true }).waitFor();

  await press(page, button(page, "Edit provider"));
  await type(page, "Omitted scopes", " ");
  await page.getByLabel("Skip UserInfo").uncheck();
  await cluster.shell(await page.getByRole("dialog").locator("code", { hasText: "--skip-userinfo=false" }).innerText());
  assert.match(await cluster.shell("flotilla sso show"), /omitted scopes +-\nskip UserInfo +false/);
});

it("shares one session between open tabs, until the last one closes", async (t) => {
  const first = await signInAs(t, "dan");
  const signedIn = (page: Page) => page.getByRole("banner").getByText("dan@example.com").waitFor();
  const sessions = async () => (await cluster.shell("flotilla sso session list")).match(/dan@/g)?.length ?? 0;
  const tab = async (address = "#/keys") => {
    const page = await first.context().newPage();
    await page.goto(`${cluster.apiUrl}/console/${address}`);
    return page;
  };
  await signedIn(first);
  const second = await tab("#/keys?tenant=acme");
  await signedIn(second);
  const otherTenant = await tab("#/?tenant=other");
  await button(otherTenant, "Continue with single sign-on").waitFor();
  await first.close();
  const third = await tab();
  await signedIn(third);
  assert.equal(await sessions(), 1);

  await press(third, button(third, "Sign out"));
  await second.getByRole("dialog", { name: "Sign in again" }).waitFor();
  await button(third, "Continue with single sign-on").waitFor();
  assert.equal(await sessions(), 0);
  const waiting = await tab();
  await button(waiting, "Continue with single sign-on").waitFor();
  await press(third, button(third, "Continue with single sign-on"));
  await atProvider(third, "dan");
  await second.getByRole("dialog", { name: "Sign in again" }).waitFor({ state: "detached" });
  await signedIn(waiting);
  assert.equal(await sessions(), 1);
  assert.equal(await otherTenant.getByRole("banner").count(), 0);

  await Promise.all([second, third, waiting].map((page) => page.close()));
  const last = await tab();
  await button(last, "Continue with single sign-on").waitFor();
  assert.doesNotMatch(JSON.stringify(await last.context().storageState({ indexedDB: true })), /fls_/);
});

it("lists and filters a person's changes by email address", async (t) => {
  const person = "alexandra.montgomery@example.com";
  const page = await signInAs(t, "alexandra.montgomery");
  await page.getByText("this session").waitFor();
  const session = await page.evaluate(() => sessionStorage.getItem("flotilla.token"));
  await cluster.shell(`FLOTILLA_API_KEY=${session} flotilla kv put ${"very/long/name/".repeat(10)} private`);
  const key = (await cluster.shell(`FLOTILLA_API_KEY=${session} flotilla key create --description laptop`)).trim();
  await cluster.shell(`FLOTILLA_API_KEY=${key} flotilla key create --description script`);
  await press(page, button(page, `Revoke session of ${person}`));
  await inspect(page, "sso-revoke");
  await page.keyboard.press("Escape");
  await page.evaluate('location.hash = "#/api-keys"');
  await page
    .getByRole("row", { name: /script/ })
    .getByText(person)
    .waitFor();
  await inspect(page, "api-keys-person");

  await page.evaluate('location.hash = "#/audit"');
  const table = page.getByRole("table", { name: "Audit log" });
  await table.getByText("key written").waitFor();
  await inspect(page, "audit-person");
  const heights = await table
    .getByRole("link", { name: person })
    .locator("bdi")
    .evaluateAll((all) => all.map((one) => one.clientHeight / Number.parseFloat(getComputedStyle(one).fontSize)));
  assert.ok(heights.length > 0 && heights.every((height) => height > 0 && height < 2), `an address wraps: ${heights}`);
  for (const [actor, rows] of [
    [person, 3],
    ["laptop", 1],
  ] as const) {
    await type(page, "Actor", actor);
    await page.keyboard.press("Enter");
    await page.waitForFunction((count) => document.querySelectorAll(".audit tbody tr").length === count, rows);
  }
});

it("signs in a device with the code that its terminal shows", async (t) => {
  const post = async (name: string, form = {}) => (await fetch(endpoint(name), { method: "POST", body: new URLSearchParams(form) })).json();
  const { verification_uri, user_code, device_code } = await post("device");
  const page = await open(t, new URL(verification_uri).hash, { key: null });
  await type(page, "Code from the terminal", "BCDF");
  await inspect(page, "sso-device");
  await page.keyboard.press("Enter");
  await page.getByText("the code is mistyped").waitFor();
  await type(page, "Code from the terminal", user_code);
  await page.keyboard.press("Enter");
  await atProvider(page, "cat");
  await page.getByText("The device is signed in as cat@example.com").waitFor();
  await inspect(page, "sso-device-done");
  const token = await post("token", { grant_type: "urn:ietf:params:oauth:grant-type:device_code", device_code });
  assert.match(token.access_token, /^fls_acme_/);
});

// The error for a session that the identity provider has not confirmed is mocked, because a node returns it only after 15 minutes.
// tests/sso tests the real error with a faster clock.
const info = create(ErrorInfoSchema, { reason: Reason.UNAUTHENTICATED, domain: "flotilla", metadata: { session: "unconfirmed" } });
const details = [{ type: ErrorInfoSchema.typeName, value: Buffer.from(toBinary(ErrorInfoSchema, info)).toString("base64") }];
const message = "the identity provider has not confirmed the session";
const unconfirmed = { status: 401, json: { code: "unauthenticated", message, details } };

it("keeps a session while the provider is down", async (t) => {
  const ann = await signInAs(t, "ann");
  await ann.getByText("this session").waitFor();
  await ann.route(/SSOService/, (route) => route.fulfill(unconfirmed));
  await ann.getByText(message).first().waitFor();
  await ann.reload();
  await ann.getByText(message).waitFor();
  await ann.unrouteAll();
  await ann.reload();
  await ann.getByText("this session").waitFor();
});

it("offers to sign in again while the identity provider has not confirmed the session", async (t) => {
  const ann = await signInAs(t, "ann");
  await ann.getByText("this session").waitFor();
  const session = await ann.evaluate(() => sessionStorage.getItem("flotilla.token"));
  await ann.route(/Service\//, (route) =>
    route.request().headers()["authorization"] === `Bearer ${session}` ? route.fulfill(unconfirmed) : route.fallback(),
  );
  const banner = ann.getByRole("banner");
  await banner.getByText("Suspended").waitFor();
  assert.equal(await banner.getByText("Live").count(), 0);
  await inspect(ann, "sso-suspended");
  const [tab] = await Promise.all([ann.context().waitForEvent("page"), press(ann, button(ann, "Sign in again"))]);
  await atProvider(tab, "ann");
  await banner.getByText("Live").waitFor();
});

it("keeps a session across a restart, then deletes the role and the provider", async (t) => {
  const ann = await signInAs(t, "ann");
  await ann.getByText("this session").waitFor();
  await overOutage(ann);
  await press(ann, button(ann, "Delete role admins"));
  await type(ann, /to continue/, "admins");
  await ann.keyboard.press("Enter");
  await ann.getByText("would lock you out").waitFor();

  const admin = await open(t, "#/sso");
  await press(admin, button(admin, "Delete role admins"));
  await type(admin, /to continue/, "admins");
  await submit(admin, "Delete");
  await ann.getByRole("dialog", { name: "Sign in again" }).waitFor();
  await press(admin, button(admin, "Turn off"));
  await type(admin, /to continue/, "127.0.0.1");
  await submit(admin, "Turn off");
  await admin.getByText("Single sign-on is off").waitFor();
});
