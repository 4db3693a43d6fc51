import assert from "node:assert/strict";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { it } from "node:test";
import { json } from "@flotilla/client";
import { DevNode } from "@flotilla/client/testing";
import { build } from "esbuild";
import { chromium } from "playwright-core";
import { browser } from "./chromium.js";

/** page is a React application that renders live keys and configuration values. Its button switches to another key prefix. */
const page = `
  import { createElement, StrictMode, useState } from "react";
  import { createRoot } from "react-dom/client";
  import { createClient } from "@flotilla/client";
  import { useConfig, useLive } from "@flotilla/client/react";
  const limit = { "~standard": { version: 1, validate: (value) => value.max > 0 ? { value: value.max } : { issues: [{ message: "too few" }] } } };
  window.shown = [];
  window.ended = new AbortController();
  window.show = (options) => {
    const client = createClient(options);
    const Flags = ({ prefix }) => {
      const { value, error } = useLive(client.namespace("default").kv, prefix);
      window.shown.push(prefix + " shows " + [...(value?.keys() ?? [])].join());
      return createElement("p", {}, value ? "flags: " + [...value].map(([key, entry]) => key + " " + entry.text()).join() : String(error ?? "wait"));
    };
    const Limit = () => {
      const { value, error } = useConfig(client.configs, "limit", limit, { fallback: 5 });
      return createElement("p", {}, "limit: " + value + (error ? " but " + error.name : ""));
    };
    const Held = () => "held: " + useConfig(client.configs, "limit", limit, { fallback: 5, signal: window.ended.signal }).value;
    const Later = () => {
      const { value, error } = useConfig(client.configs, "later", limit);
      return createElement("p", {}, "later: " + (value ?? error?.reason));
    };
    const All = () => {
      const [prefix, choose] = useState("flags/");
      const other = createElement("button", { onClick: () => choose("other/") }, "other");
      return createElement("div", {}, createElement(Flags, { prefix }), createElement(Limit), createElement(Later), createElement("p", {}, createElement(Held)), other);
    };
    createRoot(document.body).render(createElement(StrictMode, {}, createElement(All)));
  };
`;

it("renders live keys and configuration in React", async () => {
  const bundle = await build({
    stdin: { contents: page, resolveDir: import.meta.dirname ?? "build" },
    bundle: true,
    format: "esm",
    platform: "browser",
    write: false,
    define: { "process.env.NODE_ENV": '"development"' },
  });
  const site = createServer((request, response) => {
    const script = request.url === "/page.js";
    response.setHeader("Content-Type", script ? "text/javascript" : "text/html");
    response.end(script ? bundle.outputFiles[0]?.text : '<!doctype html><body></body><script type="module" src="/page.js"></script>');
  });
  await new Promise<void>((resolve) => site.listen(0, "127.0.0.1", resolve));
  const origin = `http://127.0.0.1:${(site.address() as AddressInfo).port}`;
  await using node = await DevNode.start({ flags: ["--allow-origins", origin] });
  using client = node.client();
  await client.kv.put("flags/a", "on");
  const chrome = await chromium.launch({ executablePath: browser(), args: ["--no-sandbox"] });
  try {
    const tab = await chrome.newPage();
    const errors: string[] = [];
    tab.on("pageerror", (error) => errors.push(String(error)));
    await tab.goto(origin);
    await tab.waitForFunction("window.show");
    await tab.evaluate(`window.show(${JSON.stringify({ url: node.url, apiKey: node.apiKey })})`);
    await tab.getByText("flags: flags/a on", { exact: true }).waitFor();
    await tab.getByText("limit: 5", { exact: true }).waitFor();
    await client.transaction({
      do: [
        { put: "flags/a", value: "off" },
        { put: "flags/b", value: "on" },
      ],
    });
    await tab.getByText("flags: flags/a off,flags/b on", { exact: true }).waitFor();
    await client.configs.publish("limit", json({ max: 7 }));
    await tab.getByText("limit: 7", { exact: true }).waitFor();
    await tab.getByText("held: 7", { exact: true }).waitFor();
    await tab.evaluate("window.ended.abort()");
    await client.configs.publish("limit", json({ max: 8 }));
    await tab.getByText("limit: 8", { exact: true }).waitFor();
    await tab.getByText("held: 7", { exact: true }).waitFor();
    await tab.getByText("later: CONFIG_NOT_FOUND", { exact: true }).waitFor();
    await client.configs.publish("later", json({ max: 3 }));
    await tab.getByText("later: 3", { exact: true }).waitFor();
    await client.configs.publish("limit", json({ max: 0 }));
    await tab.getByText("limit: 8 but FlotillaError", { exact: true }).waitFor();
    await client.kv.put("other/a", "1");
    await tab.getByText("other", { exact: true }).click();
    await tab.getByText("flags: other/a 1", { exact: true }).waitFor();
    const shown = (await tab.evaluate("window.shown")) as string[];
    assert.ok(!shown.includes("other/ shows flags/a,flags/b"), "entries of other keys are not shown");
    assert.ok(shown.length < 30, `it was rendered ${shown.length} times`);
    assert.deepEqual(errors, []);
  } finally {
    await chrome.close();
    site.close();
  }
});
