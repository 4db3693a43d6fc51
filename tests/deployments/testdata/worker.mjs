// The TypeScript counterpart of work in worker_test.go.
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@flotilla/client";

const client = createClient({ url: process.env.FLOTILLA_API_URL, apiKey: process.env.FLOTILLA_API_KEY });
const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());

async function handle(message, signal) {
  const endless = message.text() === "long" && !process.env.LAST;
  for (let step = 0; step < 3 || endless; step++) {
    if (signal.aborted) {
      if (message.id % 2n === 0n) {
        throw signal.reason;
      }
      return;
    }
    await message.reportProgress(String(step));
    console.log(message.text());
    await sleep(30);
  }
  message.setResult("whole");
}

await client.queue("jobs").consume(handle, { signal: stop.signal, graceMs: 10 });
client.close();
