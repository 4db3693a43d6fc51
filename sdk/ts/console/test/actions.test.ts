// Tests of what all dialogs and polls have in common: navigation, lost responses, failovers, concurrent changes and stale data.
import assert from "node:assert/strict";
import { it } from "node:test";
import { createClient } from "@flotilla/client";
import type { Page, Route } from "playwright-core";
import { Reason } from "../../src/gen/flotilla/v1/error_pb.js";
import { Cluster } from "./cluster.js";
import { cluster, open, setUp } from "./rig.js";
import { User } from "./user.js";

setUp({ flags: ["--data-shards", "1"] }, async () => void (await cluster.client.tenant.createNamespaces(["staging"])));

const changed = "This has changed since you opened the dialog";

const internal = { type: "flotilla.v1.ErrorInfo", value: Buffer.from([8, Reason.INTERNAL]).toString("base64") };

/** An internal error has an unknown outcome, and the SDK does not retry it, so the dialog reports it at once. */
const fail = (route: Route) => route.fulfill({ status: 500, json: { code: "internal", message: "lost", details: [internal] } });

/** loseResponse lets the next call of a method take effect, but withholds its response. */
function loseResponse(page: Page, method: string, lose = fail): Promise<unknown> {
  return page.route(`**/${method}`, (route) => route.fetch().then(() => lose(route)), { times: 1 });
}

it("closes a dialog when Back changes the namespace behind it", async (t) => {
  const user = new User(await open(t, "#/keys"));
  await user.choose("Namespace", "staging");
  await user.click("New key");
  await user.type("Key", "flag");
  await user.page.goBack();
  await user.dialog.waitFor({ state: "detached" });
  await user.click("New key");
  await user.page.getByRole("dialog", { name: "New key in namespace default" }).waitFor();
  await user.page.goForward();
  await user.dialog.waitFor({ state: "detached" });
});

it("finishes a running action in its own namespace after Back, and reports a failure", async (t) => {
  const user = new User(await open(t, "#/queues"));
  const staging = cluster.client.namespace("staging").queue("late");
  await staging.set({ messagesMax: 1n });
  for (const result of [/Message \d+ was sent/, /Send a message .*(full|limit)/]) {
    await user.choose("Namespace", "staging");
    await user.click("Send message");
    await user.type("Queue", "late");
    // The first attempt never arrives, so the request that takes effect is sent after the navigation.
    const leave = async (route: Route) => {
      await user.page.goBack();
      await user.dialog.waitFor({ state: "detached" });
      await route.abort("connectionreset");
    };
    await user.page.route("**/SendMessages", leave, { times: 1 });
    await user.click("Send");
    await user.sees(result);
  }
  assert.deepEqual([(await staging.peek()).length, (await cluster.client.queue("late").peek()).length], [1, 0]);
});

it("keeps a new API key on screen after Back", async (t) => {
  const user = new User(await open(t, "#/keys"));
  await user.follow("API keys");
  await user.click("New API key");
  await user.type("Description", "kept");
  await user.submit("Create API key");
  await user.page.goBack();
  await user.page.getByRole("heading", { name: "Keys", exact: true }).waitFor();
  const secret = await user.dialog.getByText(/^flk_/).innerText();
  await user.submit("I have saved it");

  await cluster.shell(`FLOTILLA_API_KEY=${secret} flotilla kv list`);
  await user.follow("API keys");
  await user.page.getByRole("row", { name: /kept .*(in the last 2 min|about \d+ min ago)/ }).waitFor();
});

it("applies an action once if its response is lost, even if the input is edited and restored", async (t) => {
  const user = new User(await open(t, "#/queues"));
  await user.click("Send message");
  await user.type("Queue", "once");
  await loseResponse(user.page, "SendMessages");
  await user.click("Send");
  await user.sees("It is safe to try again here.");
  await user.type("Body", "second thoughts");
  await user.type("Body", "");
  await user.submit("Send");
  assert.equal((await cluster.client.queue("once").peek()).length, 1);
});

it("does not report a conflict with its own first attempt", async (t) => {
  await cluster.client.configs.publish("lost", "1");
  const user = new User(await open(t, "#/config?name=lost"));
  await user.click("Edit");
  await user.type("Document content", "2");
  await user.click("Review and publish");
  await loseResponse(user.page, "PublishConfig");
  await user.click("Publish");
  await user.sees("There was no response");
  await user.sees("The stored version already matches your draft.");
  await user.submit("Publish");
  await user.sees("Version 2 is published.");

  // These calls have no request ID.
  await user.follow("Namespaces");
  await user.click("New namespace");
  await user.type("Name", "brief");
  await loseResponse(user.page, "CreateNamespaces", (route) => route.abort("connectionreset"));
  await user.submit("Create namespace");
  await user.click("Delete brief");
  await loseResponse(user.page, "DeleteNamespaces");
  await user.confirm("Delete namespace", "brief");
  await user.sees("Namespace brief was deleted.");
});

it("does not delete a namespace that was recreated, or purge a queue that was shown as empty", async (t) => {
  const { tenant } = cluster.client;
  await tenant.createNamespaces(["re-made"]);
  const user = new User(await open(t, "#/namespaces"));
  await user.click("Delete re-made");
  await cluster.shell("flotilla namespace delete re-made --tenant acme && flotilla namespace create re-made --tenant acme");
  await user.type("Type re-made to continue", "re-made");
  await user.click("Delete namespace");
  await user.sees(changed);
  await user.submit("Cancel");

  const queue = cluster.client.queue("empty");
  await queue.set({ messagesMax: 10n });
  await user.follow("Queues", "empty");
  await user.click("Purge…");
  await queue.send("new");
  await user.type("Type empty to continue", "empty");
  await user.click("Purge queue");
  await user.dialog.getByRole("alert").waitFor();
  assert.equal((await queue.peek()).length, 1);
});

it("says that a page is stale while the server rejects a poll", async (t) => {
  const user = new User(await open(t, "#/schedules"));
  await user.sees("There are no schedules here.");
  let failing = true;
  await user.page.route("**/ListSchedules*", (route) => (failing ? fail(route) : route.fallback()));
  await user.sees("This page has not been fully updated since");
  await user.page.getByRole("banner").getByText("Stale").waitFor();
  failing = false;
  await user.page.getByRole("banner").getByText("Live").waitFor();
});

it("applies an action once if its node dies before responding, and a load balancer sends the retry to another", async (t) => {
  const three = await Cluster.start({ nodes: 3, flags: ["--data-shards", "1"] });
  t.after(() => three.stop());
  // A node can be lost only once all shards have three replicas.
  await three.shell("flotilla node ok-to-stop n1 --wait 5m");
  const user = new User(await open(t, "#/queues", { of: three }));
  await user.click("Send message");
  await user.type("Queue", "failover");
  await loseResponse(user.page, "SendMessages");
  await user.click("Send");
  await user.sees("There was no response");
  await three.node(0).kill();
  const other = `http://${three.node(1).addresses.api}`;
  using client = createClient({ url: other, apiKey: three.apiKey, timeoutMs: 120_000 });
  await client.kv.put("a new leader", "is elected");
  await user.page.route(/Service\//, async (route) => {
    const url = route.request().url().replace(three.apiUrl, other);
    await route
      .fetch({ url })
      .then((response) => route.fulfill({ response }))
      .catch(() => {}); // the test may have ended
  });
  await user.submit("Send");
  assert.equal((await client.queue("failover").peek()).length, 1);
});
