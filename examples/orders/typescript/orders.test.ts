import assert from "node:assert/strict";
import { test } from "node:test";
import { DevNode } from "@flotilla/client/testing";
import { record } from "./orders.ts";

test("a duplicate order is recorded once", async () => {
  await using node = await DevNode.start();
  using client = node.client();
  const queue = client.queue("orders");

  for (const id of ["101", "101", "102"]) {
    await queue.send(id);
    const [order] = await queue.receive();
    assert.ok(order);
    await record(client, order, 10);
  }

  assert.equal((await client.kv.get("orders/101"))?.text(), "invoice 1, price 10, delivery 1");
  assert.equal((await client.kv.get("orders/102"))?.text(), "invoice 2, price 10, delivery 1");
});
