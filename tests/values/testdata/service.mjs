// The TypeScript service. See the type service in services_test.go.
import { createInterface } from "node:readline";
import { createClient, jobKind, TypedKV } from "@flotilla/client";
import { z } from "zod";

const line = z.object({ sku: z.string(), count: z.number() });
const owner = z.object({ name: z.string() });
const older = z.object({ id: z.bigint(), price: z.number(), name: z.string(), note: z.string().optional(), owner, lines: z.array(line) });
const newer = older.extend({
  extra: z.unknown(),
  owner: owner.extend({ extra: z.unknown() }),
  lines: z.array(line.extend({ extra: z.unknown() })),
});

const edits = {
  rename: (order, { text }) => Object.assign(order, { name: text }),
  "rename owner": (order, { text }) => Object.assign(order.owner, { name: text }),
  "delete note": (order) => delete order.note,
  count: (order, { index }) => order.lines[index].count++,
  prepend: (order, { text }) => order.lines.unshift({ sku: text, count: -1 }),
  remove: (order, { index }) => order.lines.splice(index, 1),
  reverse: (order) => order.lines.reverse(),
  replace: (order, { index, text }) => order.lines.splice(index, 1, { sku: text, count: -1 }),
};

const client = createClient({ url: process.env.FLOTILLA_API_URL, apiKey: process.env.FLOTILLA_API_KEY, timeoutMs: 60_000 });
const orders = new TypedKV(client.kv, newer);

async function run(call) {
  if (call.edits) {
    await new TypedKV(client.kv, older).update(call.key, (order) => {
      for (const edit of call.edits) {
        edits[edit](order, call);
      }
      return order;
    });
    return "";
  }
  const { value } = await orders.get(call.source);
  await orders.put(call.key, value, call.lease ? { lease: BigInt(call.lease) } : call.ttl ? { ttlMs: 1000 * call.ttl } : {});
  return (await client.queue("orders").sendJob(jobKind("order", newer), value, { dedupId: call.source })).handle ?? "";
}

for await (const text of createInterface({ input: process.stdin })) {
  const reply = await run(JSON.parse(text)).then((handle) => ({ handle }), (error) => ({ error: String(error) }));
  console.log(JSON.stringify(reply));
}
client.close();
