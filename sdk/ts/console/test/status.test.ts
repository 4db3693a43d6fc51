import assert from "node:assert/strict";
import { test } from "node:test";
import { cluster, inspect, open, press, setUp } from "./rig.js";

setUp({ nodes: 3, flags: ["--data-shards", "1"] });

test("the status page reports an outage, even when signed out", async (t) => {
  const page = await open(t, "#/", { operator: true });
  await press(page, page.getByRole("link", { name: "Status", exact: true }));
  await page.getByText("the loss of any 1 node").waitFor();
  await inspect(page, "status");

  await Promise.all([cluster.node(1).kill(), cluster.node(2).kill()]);
  const lost = { name: /^no quorum for shards 1 and 2/ };
  await page.getByRole("heading", lost).waitFor();
  await page.getByText(/\/default/).waitFor();
  await inspect(page, "status-no-quorum");
  const printed = JSON.parse(await cluster.shell(`flotilla status -o json --ops-url ${cluster.opsUrl} || true`));
  assert.equal(await page.getByRole("heading", lost).textContent(), printed.problems[0].summary);

  // The token cannot be made to expire at this moment, so the response says that it has.
  await page.route(/Service\//, (route) => route.fulfill({ status: 401, json: { code: "unauthenticated", message: "expired" } }));
  await page.getByText("Your session has ended").waitFor();

  const visitor = await open(t, "#/", { operator: true, key: null });
  await press(visitor, visitor.getByRole("link", { name: "View the cluster status" }));
  await visitor.getByRole("heading", lost).waitFor();
  assert.equal(await visitor.getByText(/\/default/).count(), 0);
  await inspect(visitor, "status-signed-out");

  await cluster.node(0).kill();
  await visitor.getByText("The status is unknown").waitFor();
  await Promise.all(cluster.nodes.map((node) => node.start()));
  await visitor.getByText("2 of 2 available").waitFor();
  await page.getByText("2 of 2 available").waitFor();
});
