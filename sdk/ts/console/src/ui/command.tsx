import { useSignal } from "@preact/signals";
import { encode } from "#sdk/bytes.js";
import { namespace } from "../access.js";
import { audience } from "../session.js";
import { printf, quoted } from "../text.js";
import { Icon } from "./icon.js";

type Word = string | Uint8Array;
type Flags = Readonly<Record<string, Word | Word[] | boolean | undefined>>;

/** A shell would cut the argument off at the NUL, and the command would act on a different name. */
const impossible = "# There is no command for this, because a shell argument cannot contain a NUL byte.";

/**
 * command builds a CLI command for the current namespace: `command("queue redrive", [name], { limit: "10", yes: true })`. Undefined and
 * false flags are omitted, and a list repeats its flag.
 */
export function command(verb: string, args: readonly Word[] = [], flags: Flags = {}): string {
  const elsewhere = audience === "tenants" && namespace.value !== "default";
  const all: typeof flags = { namespace: elsewhere && namespace.value, ...flags };
  if ([...args, ...Object.values(all).flat()].some((word) => word && word !== true && encode(word).includes(0))) {
    return impossible;
  }
  const options = Object.entries(all).flatMap(([name, value]) =>
    value === undefined || value === false ? [] : value === true ? `--${name}` : [value].flat().map((word) => `--${name} ${quoted(word)}`),
  );
  const words = args.map(quoted);
  const likeFlags = words.some((word) => /^\$?'?-./.test(word));
  return ["flotilla", verb, ...(likeFlags ? [...options, "--", ...words] : [...words, ...options])].join(" ");
}

/** accountCommand is a command that acts on the whole tenant, and so has no `--namespace`. */
export function accountCommand(verb: string, args: readonly Word[] = [], flags: Flags = {}): string {
  return command(verb, args, { ...flags, namespace: false });
}

/**
 * changeCommand builds a command that changes data. It always passes the namespace, even "default", because the CLI's context may select
 * another.
 */
export function changeCommand(verb: string, args: readonly Word[], flags: Flags = {}): string {
  return command(verb, args, { ...flags, namespace: namespace.value });
}

/** commandWithValue is a changeCommand that passes a value as the last argument, or on stdin if it is long, has a NUL, or is "-". */
export function commandWithValue(verb: string, name: Word, value: Uint8Array, flags: Flags): string {
  const piped = value.length > 1000 || value.includes(0) || quoted(value) === "-";
  const line = changeCommand(verb, [name, piped ? "-" : value], flags);
  return piped && line !== impossible ? `${printf(value)} | ${line}` : line;
}

/** A long command is truncated for display, but copied in full. */
const shownMax = 2000;

/** Browsers wrap after a hyphen, which makes `--force` read as `-- force`. */
function keepFlagsWhole(text: string) {
  return text.split(/(--[a-z][a-z-]{0,23}(?= |$))/).map((part, i) =>
    i % 2 === 0 ? (
      part
    ) : (
      <span key={i} class="flag">
        {part}
      </span>
    ),
  );
}

/** Command shows a shell command with a copy button. */
export function Command({ text, label = "Copy as command" }: { text: string; label?: string }) {
  const copied = useSignal<string | undefined>(undefined);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      copied.value = text;
    } catch {
      // The clipboard API requires TLS or localhost.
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
        {keepFlagsWhole(text.length > shownMax ? `${text.slice(0, shownMax / 2)} … ${text.slice(-shownMax / 2)}` : text)}
      </code>
      <button type="button" class="bare" onClick={copy} aria-live="polite">
        <Icon name={copied.value === text ? "good" : "copy"} />
        {copied.value === text ? "Copied" : label}
      </button>
    </div>
  );
}
