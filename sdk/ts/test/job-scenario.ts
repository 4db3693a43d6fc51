import assert from "node:assert/strict";
import { FlotillaError, type JobState, type Message, type Namespace, type SendResult } from "@flotilla/client";
import { control } from "./control-scenario.js";
import { all } from "./refused.js";
import { patienceMs } from "./timing.js";

const hourMs = 3_600_000;
const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes);

/** Runs the lines of a scenario in sdk/scenarios/jobs. */
export class JobScenario {
  readonly #ns: Namespace;
  readonly #sent = new Map<string, SendResult>();
  readonly #received = new Map<string, Message>();

  constructor(ns: Namespace) {
    this.#ns = ns;
  }

  async do(line: string): Promise<string[]> {
    const [, verb = "", name = "", value = ""] = line.split(/\s+/);
    try {
      return [(await this.#call(verb, name, value)) ?? "done"].flat().map(String);
    } catch (error) {
      if (error instanceof FlotillaError) {
        return [`error ${error.reason}`];
      }
      throw error;
    }
  }

  async #call(verb: string, name: string, value: string): Promise<unknown> {
    const [queue, sent] = [this.#ns.queue("jobs"), this.#sent.get(name) as SendResult];
    switch (verb) {
      case "track":
        return queue.set({ jobRetentionMs: hourMs });
      case "send":
        this.#sent.set(name, await queue.send(name, { dedupId: value || name }));
        return this.#sent.get(name)?.duplicate ? "duplicate" : "sent";
      case "debounce":
        this.#sent.set(name, await queue.send(name, { uniqueKey: "k", replace: true, delayMs: hourMs, maxWaitMs: Number(value) }));
        return "sent";
      case "get": {
        const job = await queue.job(sent.id);
        const parts = job && [job.state, `${job.attempts} attempts`, text(job.progress), ...job.failures.map(({ error }) => error)];
        return parts?.filter(Boolean).join(", ") ?? "nothing";
      }
      case "wait":
        return text((await queue.waitJob(sent)).result);
      case "timeout":
        return queue.waitJob(sent, { timeoutMs: 50 });
      case "list":
        return (await all(queue.jobs(name as JobState))).map((job) => [...this.#sent].find(([, { id }]) => id === job.id)?.[0]);
      case "retry":
        return queue.retryJob(sent);
      case "cancel":
        return queue.cancelJob(sent);
      case "start": {
        const [message] = await queue.receive({ waitMs: patienceMs, visibilityMs: hourMs });
        assert.ok(message);
        this.#received.set(message.text(), message);
        return `${message.text()}, ${message.tracked ? "tracked" : "untracked"}`;
      }
      case "allowed":
        return `${Math.round((this.#received.get(name)?.attemptTimeoutMs ?? 0) / hourMs)} h`;
      default:
        return (await control(this.#ns, this.#sent, verb, name, value)) ?? this.#work(verb, this.#received.get(name) as Message, value);
    }
  }

  async #work(verb: string, message: Message, value: string): Promise<void> {
    switch (verb) {
      case "progress":
        return message.reportProgress(value);
      case "oversize":
        return message.setResult(new Uint8Array((16 << 10) + 1));
      case "result":
        return message.setResult(value);
      case "bury":
        return message.nack({ deadLetter: true, reason: value });
      case "overflow":
        return message.nack({ deadLetter: true, reason: `first ${"é".repeat(2000)} last` });
      case "snooze":
        return message.snooze(Number(value) * 1000);
      case "ack":
        message.setResult(value);
        return message.ack();
      case "commit":
        message.setResult(value);
        await this.#ns.transaction({ do: [{ ack: message }] });
        return;
      default:
        throw new Error(`unknown command ${verb}`);
    }
  }
}
