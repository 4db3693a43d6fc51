import "./value.css";
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { encode } from "#sdk/bytes.js";
import { size } from "../format.js";
import { hexOf, indented, jsonTokens, textOf } from "../text.js";
import { Icon } from "./icon.js";
import { Choice } from "./values.js";

type Form = "JSON" | "Text" | "Bytes";

/** The number of characters rendered initially and added per click, because a browser takes seconds to lay out megabytes. */
const lettersAtOnce = 32_768;

/** Value shows user data as JSON, text or bytes, and defaults to the most readable format. `name` is the download's file name. */
export function Value({ of, name }: { of: Uint8Array; name: string }) {
  const chosen = useSignal<Form | undefined>(undefined);
  const letters = useSignal(lettersAtOnce);
  const text = useMemo(() => textOf(of), [of]);
  const json = useMemo(() => (text === undefined ? undefined : indented(text)), [text]);
  const forms: Form[] = json !== undefined ? ["JSON", "Text", "Bytes"] : text !== undefined ? ["Text", "Bytes"] : ["Bytes"];
  const form = forms.find((one) => one === chosen.value) ?? forms[0] ?? "Bytes";
  const { drawn, more } = useMemo(() => {
    if (form === "Bytes") {
      return { drawn: hexOf(of.subarray(0, letters.value / 8)), more: of.length > letters.value / 8 };
    }
    const all = (form === "JSON" ? json : text) ?? "";
    const part = all.slice(0, letters.value);
    return { drawn: form === "JSON" ? coloured(part) : part, more: all.length > part.length };
  }, [of, form, letters.value]);
  return (
    <div class="value">
      <div class="row">
        <Choice label="Show the value as" of={forms} value={form} onChange={(one) => (chosen.value = one)} />
        <span class="quiet small number">{size(of.length)}</span>
        <span class="grow" />
        <button type="button" class="bare" onClick={() => download(of, name)}>
          <Icon name="download" />
          Download
        </button>
      </div>
      <pre class="code" data-form={form} tabIndex={0}>
        {of.length === 0 ? <span class="quiet">(empty)</span> : drawn}
      </pre>
      {more && (
        <p class="row quiet small">
          The value is truncated.
          <button type="button" onClick={() => (letters.value += lettersAtOnce)}>
            Show more
          </button>
        </p>
      )}
    </div>
  );
}

/** coloured isolates the text direction of each string, so that right-to-left text does not reorder its line. */
function coloured(json: string): ComponentChildren {
  const parts: ComponentChildren[] = [];
  let at = 0;
  for (const { 0: token, index } of json.matchAll(jsonTokens)) {
    if (!/^[{}[\],:]/.test(token)) {
      const end = index + token.length;
      const kind = !token.startsWith('"') ? "literal" : json[end] === ":" ? "field" : "string";
      parts.push(json.slice(at, index), <bdi class={`json-${kind}`}>{token}</bdi>);
      at = end;
    }
  }
  return [...parts, json.slice(at)];
}

export function download(bytes: Uint8Array, name: string): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([encode(bytes)], { type: "application/octet-stream" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 10_000);
}
