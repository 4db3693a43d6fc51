import assert from "node:assert/strict";
import { it, type TestContext } from "node:test";
import type { Permission, Queue } from "@flotilla/client";
import type { Page, Route } from "playwright-core";
import { cluster, firstView, inspect, open, overOutage, press, reach, setUp, slow } from "./rig.js";

setUp();

async function space(name: string) {
  await cluster.client.tenant.createNamespaces([name]);
  return cluster.client.namespace(name);
}

const orders = (n: number) => Array.from({ length: n }, (_, i) => JSON.stringify({ order: 1000 + i, to: `customer-${i}@example.org` }));

async function bury(queue: Queue, bodies: readonly (string | Uint8Array)[], reason = "550 there is no such mailbox"): Promise<void> {
  for (let at = 0; at < bodies.length; at += 100) {
    await queue.sendAll(bodies.slice(at, at + 100));
    const messages = await queue.receive({ max: 100 });
    await Promise.all(messages.map((message) => message.nack({ deadLetter: true, reason })));
  }
}

/** beforeEachPoll runs a callback before each poll, so that every sample differs regardless of machine load. */
async function beforeEachPoll(t: TestContext, page: Page, step: () => Promise<unknown>): Promise<void> {
  await page.route(/\/(ListQueues|GetQueue)\b/, async (route) => {
    await step().catch((error) => t.diagnostic(String(error)));
    await route.continue();
  });
}

const row = (page: Page, name: string) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });
const button = (page: Page, name: string | RegExp) => page.getByRole("button", { name });
const commandOf = (page: Page) => page.getByRole("dialog").locator(".command code").innerText();
const depths = async (queue: Queue) => {
  const { ready, dead } = await queue.get();
  return [Number(ready), Number(dead)];
};

it("shows which queue is growing and why, and keeps its chart history", async (t) => {
  const shop = await space("shop");
  await bury(shop.queue("mails"), orders(3));
  await shop.queue("exports").sendAll(orders(12));
  await shop.queue("reminders").send("call back", { delayMs: 3_600_000 });
  await shop.queue("payments").set({ fifo: true, stops: true, deliveriesMax: 1, deadLetterQueue: "payments/dead" });
  await shop.queue("payments").sendAll(orders(4));
  await (await shop.queue("payments").receive())[0]?.nack();
  const work = async (name: string, sent: number, received: number, how: "ack" | "nack" = "ack") => {
    await shop.queue(name).sendAll(orders(sent));
    await Promise.all((await shop.queue(name).receive({ max: received })).map((message) => message[how]()));
  };
  const page = await open(t, "#/queues?ns=shop");
  await beforeEachPoll(t, page, () => Promise.all([work("thumbnails", 14, 4), work("mails", 6, 6), work("webhooks", 1, 3, "nack")]));
  await row(page, "thumbnails").getByText("falling behind").waitFor();
  await row(page, "thumbnails").getByText("growing").waitFor();
  await row(page, "exports").getByText("no consumers").waitFor();
  await row(page, "webhooks").getByText("failing").waitFor();
  await row(page, "payments").getByText("stopped").waitFor();
  await row(page, "mails").getByText("3 dead letters").waitFor();
  await row(page, "mails/dead").getByText("holds dead letters").waitFor();
  await inspect(page, "queues");

  const beginning = async () => (await row(page, "thumbnails").getByRole("img").getAttribute("aria-label"))?.split(" to ")[0];
  const before = await beginning();
  await press(page, page.getByRole("link", { name: "thumbnails" }));
  await page.getByText("Workers cannot keep up").waitFor();
  await page.getByRole("table", { name: "Next messages" }).getByText("customer-").first().waitFor();
  await inspect(page, "queue");
  assert.match(await cluster.shell(await page.locator(".command code").innerText()), /thumbnails/);
  await press(page, page.locator("main").getByRole("link", { name: "Queues" }));
  assert.equal(await beginning(), before);
  await page.unrouteAll({ behavior: "wait" });
});

it("shows an outage as a gap in the queue depth chart", async (t) => {
  const queue = (await space("gaps")).queue("mails");
  const page = await open(t, "#/queues?ns=gaps");
  await page.getByText("There are no queues yet.").waitFor();
  await inspect(page, "queues-empty");
  await cluster.shell(await page.locator(".command code").innerText());
  await page.getByRole("img", { name: "from 1 to 1 waiting" }).waitFor();
  await overOutage(page);
  await queue.send("another");
  await page.getByRole("img", { name: "from 1 to 2 waiting" }).waitFor();
  const lines = await page.locator(".queue-depth polyline").evaluateAll((all) => all.map((line) => line.getAttribute("points")));
  assert.ok(lines.length >= 2, "the chart must have a gap for the outage");
  assert.doesNotMatch(lines.join(" "), /,26\.0/, "the chart must not drop to zero during the outage");
});

it("pages through dead letters, redrives a single message, and redrives all messages after a typed confirmation", async (t) => {
  const queue = (await space("letters")).queue("mails");
  await bury(queue, orders(1013));
  const page = await open(t, "#/queues?ns=letters&name=mails");
  await page.getByText("1–10 of 1,013").waitFor();
  await press(page, button(page, "Next"));
  await page.getByText("11–20 of 1,013").waitFor();

  await press(page, button(page, /^Redrive \d/).first());
  await inspect(page, "queue-send-one");
  assert.match(await cluster.shell(await commandOf(page)), /^1 redriven/);
  await press(page, page.getByRole("dialog").getByRole("button", { name: "Redrive" }));
  await page.getByText("1 had already left the queue.").waitFor();
  await page.getByText("11–20 of 1,012").waitFor();
  await press(page, button(page, /^Redrive \d/).nth(1));
  await press(page, page.getByRole("dialog").getByRole("button", { name: "Redrive" }));
  await page.getByText("1 dead letter was redriven.").waitFor();
  await page.getByText("11–20 of 1,011").waitFor();
  assert.deepEqual(await depths(queue), [2, 1011]);

  await press(page, button(page, "Redrive all…"));
  const yes = page.getByRole("dialog").getByRole("button", { name: "Redrive all" });
  assert.ok(await yes.isDisabled());
  await inspect(page, "queue-send-all");
  await reach(page, page.getByRole("textbox"));
  await page.keyboard.type("mails/dead\n");
  await page.getByText("1,011 dead letters were redriven.").waitFor();
  await page.getByText("1–10 of 1,013").waitFor();
  assert.deepEqual(await depths(queue), [1013, 0]);
});

it("lists, counts and redrives only a queue's own messages in a shared dead-letter queue", async (t) => {
  const shared = await space("shared");
  const [mails, bills] = [shared.queue("mails"), shared.queue("bills")];
  await Promise.all([mails, bills].map((queue) => queue.set({ deadLetterQueue: "failed" })));
  await bury(bills, orders(120), "card declined");
  await bury(mails, orders(3));
  const page = await open(t, "#/queues?ns=shared&name=mails");
  await page.getByText("1–3 of 3").waitFor();
  await page.getByText("of 123 in its dead-letter queue").waitFor();
  assert.equal(await page.getByText("card declined").count(), 0);

  await page.getByLabel("Select all on this page").check();
  await button(page, "Redrive selected (3)…").waitFor();
  await button(page, /^Redrive \d/)
    .first()
    .click();
  await cluster.shell(await commandOf(page));
  await page.keyboard.press("Escape");
  await button(page, "Redrive selected (2)…").waitFor();

  await button(page, "Redrive all…").click();
  await page.getByRole("dialog", { name: "Redrive 2 dead letters?" }).getByRole("textbox").fill("failed");
  await page.keyboard.press("Enter");
  await page.getByText("2 dead letters were redriven.").waitFor();
  assert.deepEqual(
    [await depths(mails), await depths(bills)],
    [
      [3, 120],
      [0, 120],
    ],
  );
});

it("redrives dead letters only once if the server dies before responding", async (t) => {
  const queue = (await space("once")).queue("jobs");
  await bury(queue, orders(2));
  const page = await open(t, "#/queues?ns=once&name=jobs");
  await page.getByText("1–2 of 2").waitFor();
  // The messages are dead-lettered again before the page retries, so a duplicate redrive would be visible.
  const lost = new Promise<void>((resolve, reject) => {
    const lose = async (route: Route) => {
      await route.fetch();
      await Promise.all((await queue.receive({ max: 2 })).map((message) => message.nack({ deadLetter: true })));
      await overOutage(page, () => route.abort("connectionreset"));
    };
    void page.route(/\/RedriveMessages$/, (route) => lose(route).then(resolve, reject), { times: 1 });
  });
  await button(page, "Redrive all…").click();
  await page.getByRole("textbox").fill("jobs/dead");
  await page.keyboard.press("Enter");
  const [done, unknown] = [page.getByText("2 dead letters were redriven."), page.getByText("It is safe to try again")];
  await Promise.all([lost, done.or(unknown).waitFor()]);
  if (await unknown.isVisible()) {
    await page.getByRole("textbox").press("Enter");
    await done.waitFor();
  }
  assert.deepEqual(await depths(queue), [0, 2]);
});

it("shows unusual names, reasons and bodies unchanged, and fetches a body once", async (t) => {
  const markup = `<img src=x onerror="document.title='run'">`;
  const name = `-${markup} it's שלום\u202e $(false)`;
  const queue = (await space("odd")).queue(name);
  const large = `${"é".repeat(120_000)}the end`;
  await bury(queue, [`x${large}`, Uint8Array.of(0, 1, 0xfe), "مرحبا بالعالم", ""], `${markup}\n${"long".repeat(240)}`);
  await queue.send(markup, { group: markup, attributes: { [markup]: "v".repeat(10_000) } });
  const page = await open(t, "#/queues?ns=odd");
  let fetched = 0;
  page.on("request", (request) => (fetched += Number(request.url().includes("/GetMessage"))));
  await page.getByRole("table").getByRole("link").first().click();
  await page.getByText("3 B (binary)").waitFor();
  await page.getByText("xéééé").waitFor();
  await inspect(page, "queue-odd");

  await press(page, button(page, /^Open message/).first());
  await page.getByText("The value is truncated.").waitFor();
  await inspect(page, "queue-message");
  assert.match(await cluster.shell(await commandOf(page)), /xé+the end/);
  await page.keyboard.press("Escape");
  await button(page, /^Open message/)
    .last()
    .click();
  await page.locator("pre", { hasText: markup }).waitFor();
  await press(page, button(page, "Close"));
  assert.equal(await page.locator("main img").count(), 0);
  assert.equal(fetched, 1);
  assert.equal((await queue.get()).counts.delivered, 4n, "viewing a message must not count as a delivery");

  await button(page, "Redrive all…").click();
  assert.match(await cluster.shell(await commandOf(page)), /^4 redriven/);
  assert.deepEqual(await depths(queue), [5, 0]);
});

it("offers only the actions that an API key allows", async (t) => {
  const teams = await space("teams");
  await Promise.all([bury(teams.queue("eu/mails"), orders(3)), bury(teams.queue("us/mails"), orders(1))]);
  const keyFor = async (permission: Permission) => (await cluster.client.tenant.createApiKey({ permissions: [permission] })).secret;

  const looking = await open(t, "#/queues?ns=teams&name=us/mails/dead", { key: await keyFor({ actions: ["inspect"] }) });
  await looking.getByText("no such mailbox").waitFor();
  assert.equal(await button(looking, /Redrive/).count(), 0);

  const page = await open(t, "#/queues", {
    key: await keyFor({ actions: ["queue-send", "queue-receive"], namespace: "teams", prefix: "eu/" }),
  });
  await row(page, "eu/mails").waitFor();
  assert.equal(await row(page, "us/mails").count(), 0);
  await row(page, "eu/mails").getByRole("link").click();
  await button(page, /^Redrive \d/)
    .first()
    .click();
  await page.getByRole("dialog").getByRole("button", { name: "Redrive" }).click();
  await page.getByText("1–2 of 2").waitFor();
  await button(page, "Redrive all…").click();
  assert.match(await commandOf(page), /--source eu\/mails$/);
  await page.getByRole("textbox").fill("eu/mails/dead");
  await page.keyboard.press("Enter");
  await page.getByText("2 dead letters were redriven.").waitFor();
  assert.deepEqual(await depths(teams.queue("eu/mails")), [3, 0]);
});

it("shows 10,000 queues within a second", slow, async (t) => {
  const large = await space("large");
  const nameOf = (n: number) => `q${String(n).padStart(5, "0")}`;
  for (let at = 0; at < 10_000; at += 200) {
    await Promise.all(Array.from({ length: 200 }, (_, i) => large.queue(nameOf(at + i)).send("job")));
  }
  const page = await open(t, "#/queues?ns=large");
  const ms = await firstView(page, "table a", "q00049");
  t.diagnostic(`first view of 10,000 queues: ${ms} ms`);
  await press(page, button(page, "Next"));
  await row(page, "q00099").waitFor();
  await page.getByLabel("Filter by name prefix").fill("q0999");
  await row(page, "q09999").waitFor();
  assert.ok(ms <= 1000, `${ms} ms`);
});
