import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { it } from "node:test";
import { types } from "node:util";
import { ConflictError, createClient, FlotillaError } from "@flotilla/client";
import { build } from "esbuild";

const require = createRequire(import.meta.url);

it("is loaded by require as CommonJS, which test runners such as jest need", async () => {
  const testing: typeof import("@flotilla/client/testing") = require("@flotilla/client/testing");
  const common: typeof import("@flotilla/client") = require("@flotilla/client");
  for (const loaded of [testing, common, require("@flotilla/client/keys")]) {
    assert.equal(types.isModuleNamespaceObject(loaded), false, "require must return CommonJS, not an ES module");
  }
  const client = testing.createMemoryClient();
  await client.kv.put("a", "1");
  const refused = await client.kv.put("a", "2", { ifAbsent: true }).catch((error: unknown) => error);
  assert.ok(refused instanceof common.ConflictError);
  assert.ok(refused instanceof ConflictError, "instanceof must work across the CommonJS and ES module builds");
  client.close();
  const far = common.createClient({ url: "http://127.0.0.1:1", apiKey: "a", timeoutMs: 10 });
  await assert.rejects(far.kv.get("a"), common.UnavailableError);
  far.close();
});

it("keeps error names when a minifier renames their classes", async () => {
  const contents = `
    import { FlotillaError, LockHeldError } from "@flotilla/client";
    import { createMemoryClient } from "@flotilla/client/testing";
    class Own extends FlotillaError {}
    const client = createMemoryClient();
    await client.locks.tryAcquire("a");
    const refused = await client.locks.tryAcquire("a").catch((error) => error);
    const deleted = await client.kv.put("a", "", { ifExists: true }).catch((error) => error);
    export const names = [refused.name, String(deleted).split(":")[0], new FlotillaError("", { reason: "CLOSED" }).name];
    client.close();`;
  const bundle = await build({
    stdin: { contents, resolveDir: import.meta.dirname ?? "." },
    bundle: true,
    minify: true,
    format: "esm",
    platform: "node",
    write: false,
    banner: { js: 'import { createRequire } from "node:module"; const require = createRequire("file:///");' },
  });
  const code = bundle.outputFiles[0]?.text ?? "";
  const { names } = await import(`data:text/javascript;base64,${Buffer.from(code).toString("base64")}`);
  assert.deepEqual(names, ["LockHeldError", "ConflictError", "FlotillaError"]);
});

it("uses the class name as the error name when an application subclasses an error", () => {
  class OwnError extends FlotillaError {}
  assert.equal(new OwnError("", { reason: "CLOSED" }).name, "OwnError");
});

it("requires no newer Node version than it declares", async () => {
  const wanted = new Map<string, string>();
  const lock = require("../package-lock.json") as { packages: Record<string, { dev?: boolean; engines?: { node?: string } }> };
  for (const [name, { dev, engines }] of Object.entries(lock.packages)) {
    if (!dev && engines?.node !== undefined) {
      wanted.set(name, engines.node);
    }
  }
  assert.equal(wanted.get(""), ">=26");
  for (const [name, node] of wanted) {
    assert.ok(Number(/\d+/.exec(node)?.[0]) <= 26, `${name} wants Node ${node}`);
  }
  createClient({ url: "http://127.0.0.1:1", apiKey: "a" }).close();
});

it("has the same package metadata when it is installed from a git URL", () => {
  const [root, own] = [require("../../../package.json"), require("../package.json")];
  for (const field of ["name", "version", "engines", "sideEffects", "dependencies", "peerDependencies", "peerDependenciesMeta"]) {
    assert.deepEqual(root[field], own[field], `copy ${field} to the package.json in the repository root`);
  }
  assert.deepEqual(root.exports, JSON.parse(JSON.stringify(own.exports).replaceAll("./dist/", "./sdk/ts/dist/")));
});
