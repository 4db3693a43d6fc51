import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { namespace } from "../access.js";
import { audience } from "../session.js";
import { quoted } from "../text.js";
import { Icon } from "./icon.js";

type Word = string | Uint8Array;

/**
 * command is a line of the program for the namespace that is shown: `command("queue redrive", [name], { limit: "10", yes: true })`.
 * A flag that is undefined or false is left out.
 */
export function command(
  verb: string,
  args: readonly Word[] = [],
  flags: Readonly<Record<string, Word | boolean | undefined>> = {},
): string {
  const elsewhere = audience === "tenants" && namespace.value !== "default";
  const all: typeof flags = { namespace: elsewhere && namespace.value, ...flags };
  const options = Object.entries(all).flatMap(([name, value]) =>
    value === undefined || value === false ? [] : value === true ? `--${name}` : `--${name} ${quoted(value)}`,
  );
  const words = args.map(quoted);
  const likeFlags = words.some((word) => /^\$?'?-./.test(word));
  return ["flotilla", verb, ...(likeFlags ? [...options, "--", ...words] : [...words, ...options])].join(" ");
}

/** Command shows a line for a shell, and copies it. */
export function Command({ text }: { text: string }) {
  const code = useRef<HTMLElement>(null);
  const copied = useSignal<string | undefined>(undefined);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      copied.value = text;
    } catch {
      // Pages without TLS have no clipboard, unless they come from this machine.
      getSelection()?.selectAllChildren(code.current ?? document.body);
      copied.value = document.execCommand("copy") ? text : undefined;
    }
  };
  return (
    <div class="command">
      <code ref={code} dir="ltr" tabIndex={text.length > 200 || text.includes("\n") ? 0 : undefined}>
        {text}
      </code>
      <button type="button" class="bare" onClick={copy} aria-live="polite">
        <Icon name={copied.value === text ? "good" : "copy"} />
        {copied.value === text ? "Copied" : "Copy as command"}
      </button>
    </div>
  );
}
