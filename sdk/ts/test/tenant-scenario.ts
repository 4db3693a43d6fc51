import { type Client, FlotillaError, parseKeyChange, type TriggerSettings } from "@flotilla/client";
import { all } from "./refused.js";

/** Runs the lines of a scenario in sdk/scenarios/tenant. */
export class TenantScenario {
  readonly #client: Client;
  /** The signing secrets seen so far. */
  readonly #secrets = new Set<string>();
  /** Maps a description to the ID of the newest API key with that description. */
  readonly #keyIds = new Map<string, string>();

  constructor(client: Client) {
    this.#client = client;
  }

  async do(line: string): Promise<string[]> {
    const [verb = "", ...args] = line.split(/\s+/);
    try {
      return [await this.#push(verb, args)].flat();
    } catch (error) {
      if (error instanceof FlotillaError) {
        const missing = { target: "PUSH_TARGET_NOT_FOUND", trigger: "TRIGGER_NOT_FOUND" }[verb];
        return [error.reason === missing ? "nothing" : `error ${error.reason}`];
      }
      throw error;
    }
  }

  async #push(verb: string, args: string[]): Promise<string | string[]> {
    const push = this.#client.pushTargets;
    const [queue = "", url = "", version] = args;
    switch (verb) {
      case "settarget":
        return this.#secret(await push.set(queue, { url, ...(version && { ifVersion: BigInt(version) }) }));
      case "rotatesecret":
        return this.#secret(await push.rotateSecret(queue));
      case "target": {
        const target = await push.get(queue);
        return `${target.settings.url} ${target.state}`;
      }
      case "targets":
        return (await all(push.list({ prefix: queue }))).map((target) => `${target.queue} ${target.state}`);
      case "pausetarget":
        return done(push.pause(queue));
      case "resumetarget":
        return done(push.resume(queue));
      case "deletetarget":
        return (await push.delete(queue)) ? "done" : "nothing";
      default:
        return this.#triggers(verb, args);
    }
  }

  async #triggers(verb: string, args: string[]): Promise<string | string[]> {
    const { triggers } = this.#client;
    const [name = "", prefix = "", queue = "", ...kinds] = args;
    switch (verb) {
      case "settrigger":
        return done(triggers.set(name, { prefix, queue, kinds } as TriggerSettings));
      case "trigger": {
        const { settings } = await triggers.get(name);
        return `${settings?.prefix} ${settings?.queue} ${settings?.kinds.join(" ")}`;
      }
      case "triggers":
        return (await all(triggers.list({ prefix: name }))).map((trigger) => `${trigger.name} ${trigger.state}`);
      case "pausetrigger":
        return done(triggers.pause(name));
      case "resumetrigger":
        return done(triggers.resume(name));
      case "acceptgap":
        return done(triggers.acceptGap(name));
      case "deletetrigger":
        return (await triggers.delete(name)) ? "done" : "nothing";
      case "parsechange": {
        const { kind, key, value = "", revision, lastRevision = 0 } = parseKeyChange(name);
        return `${kind} ${Buffer.from(key).toString("hex")}:${Buffer.from(value).toString("hex")} ${revision} ${lastRevision}`;
      }
      default:
        return this.#account(verb, args);
    }
  }

  #secret(secret: string | undefined): string {
    if (!secret || this.#secrets.has(secret)) {
      return "same secret";
    }
    this.#secrets.add(secret);
    return "new secret";
  }

  async #account(verb: string, args: string[]): Promise<string | string[]> {
    const { tenant } = this.#client;
    const [name = "", value] = args;
    const keyId = this.#keyIds.get(name) ?? "";
    switch (verb) {
      case "createnamespace":
        return done(tenant.createNamespaces([name]));
      case "deletenamespace":
        return done(tenant.deleteNamespaces([name]));
      case "protectnamespace":
        return done(tenant.setNamespaceProtection(name, value === "on"));
      case "namespaces":
        return (await all(tenant.namespaceInfos()))
          .filter((ns) => ns.name.startsWith(name))
          .map((ns) => (ns.deletionProtection ? `${ns.name} protected` : ns.name));
      case "protecttenant":
        return done(tenant.setProtection(name === "on"));
      case "protection":
        return (await tenant.protection()) ? "on" : "off";
      case "allow":
        return done(tenant.setAllowList(args));
      case "allowlist":
        return [...(await tenant.allowList()).ranges];
      case "createkey":
        this.#keyIds.set(name, (await tenant.createApiKey({ description: name })).id);
        return "done";
      case "rotatekey":
        this.#keyIds.set(name, (await tenant.rotateApiKey(keyId, { overlapMs: 3_600_000 })).id);
        return "done";
      case "revokekey":
        return done(tenant.revokeApiKey(keyId));
      case "keys":
        return (await tenant.apiKeys())
          .filter((key) => key.description === name)
          .map((key) => (key.replacedBy ? "replaced" : "active"))
          .toSorted();
      case "audit":
        return (await all(tenant.auditLog({ subject: name }))).map((entry) => entry.action);
      default:
        throw new Error(`unknown command ${verb}`);
    }
  }
}

async function done(call: Promise<unknown>): Promise<string> {
  await call;
  return "done";
}
