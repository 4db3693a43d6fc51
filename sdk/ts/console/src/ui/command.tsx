import { useSignal } from "@preact/signals";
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

/** A command with a whole document in it is copied whole, and shown in part. */
const shownMax = 2000;

/** Command shows a line for a shell, and copies it. */
export function Command({ text }: { text: string }) {
  const copied = useSignal<string | undefined>(undefined);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      copied.value = text;
    } catch {
      // Pages without TLS have no clipboard, unless they come from this machine.
      const give = (event: ClipboardEvent) => {
        event.preventDefault();
        event.clipboardData?.setData("text/plain", text);
        copied.value = text;
      };
      document.addEventListener("copy", give);
      document.execCommand("copy");
      document.removeEventListener("copy", give);
    }
  };
  return (
    <div class="command">
      <code dir="ltr" tabIndex={text.length > 120 || text.includes("\n") ? 0 : undefined}>
        {text.length > shownMax ? `${text.slice(0, shownMax / 2)} … ${text.slice(-shownMax / 2)}` : text}
      </code>
      <button type="button" class="bare" onClick={copy} aria-live="polite">
        <Icon name={copied.value === text ? "good" : "copy"} />
        {copied.value === text ? "Copied" : "Copy as command"}
      </button>
    </div>
  );
}
