import assert from "node:assert/strict";
import { it, type TestContext } from "node:test";
import { create } from "@bufbuild/protobuf";
import type { Page } from "playwright-core";
import { PlacementRegionSchema } from "../../src/gen/flotilla/admin/v1/placement_pb.js";
import { answerWith, madeUp } from "./map-answers.js";
import { cluster, inspect, open, overOutage, press, reach, setUp } from "./rig.js";

setUp({ nodes: 4, flags: ["--data-shards", "7"] });

const verdict = (page: Page, name: string | RegExp) => page.getByRole("heading", { name });
const card = (page: Page, name: string) => page.getByRole("article", { name, exact: true });
const details = (page: Page) => page.getByRole("region", { name: "Details" });

async function openWell(t: TestContext, address = "#/map"): Promise<Page> {
  const page = await open(t, address, { operator: true });
  await verdict(page, "Cluster is healthy").waitFor();
  return page;
}

async function find(page: Page, what: string): Promise<void> {
  const search = page.getByRole("searchbox");
  await reach(page, search);
  await search.fill(what);
  await page.keyboard.press("Enter");
}

it("shows nodes by zone, and lets a keyboard user see why a replica was placed on its node", async (t) => {
  const page = await openWell(t);
  await page.getByText("4 nodes in 3 zones are up").waitFor();
  await page.locator(".map-zone", { hasText: "Zone b" }).getByText("8 replicas").waitFor();
  assert.deepEqual(await page.locator(".map-zone", { hasText: "Zone a" }).locator(".map-node-head a").allInnerTexts(), ["n1", "n4"]);
  await inspect(page, "map");

  await press(page, card(page, "n2").getByRole("link", { name: "n2" }));
  await details(page).getByText("flotilla placement drain n2").waitFor();
  await page.getByRole("heading", { name: "Shards on n2" }).waitFor();
  await inspect(page, "map-node");

  await press(page, page.getByRole("table").getByRole("link", { name: "shard 3" }));
  await page.reload();
  const why = details(page).getByText(/^add replica \d+ of shard 3 on n2: /);
  const [said = ""] = (await why.innerText()).split(" · ");
  assert.ok((await cluster.shell("flotilla placement history --limit 1000")).includes(said.replace(/^A/, "a")), said);
  await card(page, "n2").locator("[data-marked]", { hasText: "3" }).waitFor();
  assert.deepEqual([...new Set(await page.locator(".map-tile[data-marked]").allInnerTexts())], ["3"]);
  await inspect(page, "map-shard");
  await page.keyboard.press("Escape");
  await details(page).waitFor({ state: "detached" });
});

it("finds a namespace's shard, updates when the namespace moves, and reports a failed search", async (t) => {
  const page = await open(t, "#/map", { operator: true });
  const [, home] = (await cluster.shell("flotilla placement explain acme/default")).match(/^shard (\d+)/) ?? [];
  await find(page, "acme");
  await details(page)
    .getByRole("heading", { name: `Shard ${home}` })
    .waitFor();
  const other = home === "2" ? "3" : "2";
  await cluster.shell(`flotilla placement move-namespace acme/default ${other} --yes`);
  await details(page)
    .getByRole("heading", { name: `Shard ${other}` })
    .waitFor();
  await find(page, "acme/nothing");
  await details(page).getByText("The shard of acme/nothing cannot be found").waitFor();
  await find(page, "999");
  await details(page).getByText("The cluster has no shard 999.").waitFor();
  await find(page, "n4");
  await details(page).getByRole("heading", { name: "n4" }).waitFor();
});

it("shows that replica placement is paused, with the planned steps and a blocked node drain", async (t) => {
  const markup = `<img src=x onerror=alert(1)> שלום`;
  await cluster.shell(`flotilla placement pause '${markup}' && flotilla placement replicas 2 1 --yes && flotilla placement drain n4 --yes`);
  const page = await open(t, "#/map", { operator: true });
  await verdict(page, "Placement is paused").waitFor();
  await page.getByText(markup).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await card(page, "n4")
    .getByText(/^drain(ing|ed)$/)
    .waitFor();
  await page.getByRole("heading", { name: "Planned next" }).waitFor();
  await inspect(page, "map-paused");
  await cluster.shell("flotilla placement replicas 2 3 --yes");
  await cluster.shell(await page.locator("code", { hasText: "resume" }).innerText());
  await card(page, "n4").getByText("drained").waitFor();
  await verdict(page, "Cluster is healthy").waitFor();
});

it("shows a killed node, and does not report a healthy cluster during an outage", async (t) => {
  const page = await openWell(t);
  await cluster.node(2).kill();
  await verdict(page, /n3. is dead/).waitFor();
  await card(page, "n3").getByText("Dead for").waitFor();
  await page.getByText("All shards are available. 8 shards have too few working replicas.").waitFor();
  await inspect(page, "map-dead");
  await cluster.node(2).start();
  await verdict(page, "Cluster is healthy").waitFor();
  await overOutage(page, async () => {
    await verdict(page, "Cluster state is unknown").waitFor();
    await card(page, "n1").waitFor();
  });
  await verdict(page, "Cluster is healthy").waitFor();
});

// This test uses a mock because a real cluster leaves these states too quickly, and rejects node names that contain HTML.
it("shows every kind of problem and change in progress, from a mock response", async (t) => {
  const page = await open(t, "#/tenants", { operator: true });
  const answer = madeUp(9, 24);
  const [first, second, third] = answer.nodes;
  assert.ok(first && second && third);
  first.name = "<b>שלום</b>\u202e";
  second.silent = true;
  third.drain = { $typeName: "flotilla.admin.v1.NodeDrain", by: "operator:eve", replicas: 12, left: 8 };
  const replica = (shard: number, i: number) => answer.shards[shard]?.replicas[i] ?? assert.fail();
  replica(1, 2).state = "catching_up";
  replica(4, 2).state = "removing";
  Object.assign(replica(2, 0).load ?? {}, { behind: 25_000n });
  answer.moves.push({
    $typeName: "flotilla.admin.v1.NamespaceMove",
    ...{ tenant: "acme", namespace: "live", fromShard: 2n, toShard: 5n, state: "copying", by: "", reason: "", keysDone: 300n, keys: 1200n },
    rowsDone: 300n,
  });
  await answerWith(page, answer);
  await press(page, page.getByRole("link", { name: "Map" }));
  await verdict(page, /node-2. is not responding/).waitFor();
  await card(page, second.name).getByText("unreachable").waitFor();
  await page.locator(".map-node-head", { hasText: "<b>שלום</b>\\xe2\\x80\\xae" }).waitFor();
  for (const words of [
    "4 of 12 replicas",
    "300 of 1,200 keys",
    /shard 2 on \S+ is catching up/,
    /shard 5 on \S+ is being removed/,
    "25,000",
  ]) {
    await page.getByText(words).waitFor();
  }
  await inspect(page, "map-amiss");
  await page.getByRole("link", { name: "shard 3 lags" }).click();
  await details(page).getByText("25,000 behind").waitFor();
  await details(page).getByText("No recorded step").first().waitFor();

  third.state = "dead";
  await verdict(page, "8 shards have no quorum").waitFor();
});

it("groups nodes by region, with round-trip times and the effect of losing each region", async (t) => {
  const page = await open(t, "#/tenants", { operator: true });
  const answer = madeUp(6, 12);
  const names = ["east", "north", "west"];
  for (const [i, node] of answer.nodes.entries()) {
    Object.assign(node, { region: names[i % 3], zone: i < 3 ? "a" : "b" });
  }
  answer.preferredRegions = ["west"];
  answer.regions = names.map((name) =>
    create(PlacementRegionSchema, {
      name,
      survivesLoss: name !== "north",
      reason: name === "north" ? "shard 2 would have no quorum: its replicas are not spread across the regions yet" : "",
      roundTrips: names.map((region) => ({ region, time: { nanos: region === name ? 400_000 : 20_300_000 } })),
    }),
  );
  await answerWith(page, answer);
  await press(page, page.getByRole("link", { name: "Map" }));
  await verdict(page, "The cluster would not survive the loss of a region").waitFor();
  const region = (name: string) => page.locator(".map-region", { hasText: `Region ${name}` });
  assert.deepEqual(await region("west").locator(".map-node-head a").allInnerTexts(), ["node-3", "node-6"]);
  assert.equal(await region("west").locator(".map-zone").count(), 2);
  assert.deepEqual(await region("west").locator(".map-round-trips li").allInnerTexts(), [
    "20 ms to east",
    "20 ms to north",
    "0.4 ms within the region",
  ]);
  await region("west").getByText("preferred #1").waitFor();
  await region("north").getByText("shard 2 would have no quorum").waitFor();
  await inspect(page, "map-regions");
});
