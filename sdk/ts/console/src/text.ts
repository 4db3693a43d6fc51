// Formats user data as readable text and as shell arguments. This module does not need a browser.

const encoder = new TextEncoder();
const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Characters that are invisible or reorder nearby text: control characters, bidi overrides and the byte-order mark. */
const unseen = /[\p{Cc}\u202a-\u202e\u2066-\u2069\ufeff]/gu;

function escaped(bytes: Iterable<number>): string {
  return Array.from(bytes, (byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
}

/** lettersOf returns a string with one character per byte. */
function lettersOf(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
}

function utf8(bytes: Uint8Array): string | undefined {
  try {
    return strict.decode(bytes);
  } catch {
    return undefined;
  }
}

/** spell escapes the unprintable bytes of a name in the form `\xff`. `unspell` restores the original bytes. */
export function spell(name: string | Uint8Array): string {
  const bytes = typeof name === "string" ? encoder.encode(name) : name;
  const text = utf8(bytes);
  const plain = text ?? lettersOf(bytes);
  return plain
    .replace(/\\(?=x[0-9a-f]{2})/g, "\\x5c")
    .replace(text === undefined ? /[^ -~]/g : unseen, (odd) => escaped(text === undefined ? [odd.charCodeAt(0)] : encoder.encode(odd)));
}

export function unspell(spelled: string): Uint8Array {
  const parts = spelled.split(/\\x([0-9a-f]{2})/);
  return Uint8Array.from(parts.flatMap((part, i) => (i % 2 === 1 ? Number.parseInt(part, 16) : [...encoder.encode(part)])));
}

/** textOf decodes UTF-8, or UTF-16 with a byte-order mark. It returns undefined for binary data. */
export function textOf(bytes: Uint8Array): string | undefined {
  const wide = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.subarray(0, 2).join()];
  let text: string | undefined;
  try {
    text = new TextDecoder(wide ?? "utf-8", { fatal: true }).decode(bytes);
  } catch {
    return undefined;
  }
  // biome-ignore lint/suspicious/noControlCharactersInRegex: control characters identify binary data
  return /[\0-\x08\x0e-\x1a\x1c-\x1f]/.test(text) ? undefined : text;
}

/** hexOf formats bytes like `hexdump -C`. */
export function hexOf(bytes: Uint8Array): string {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const digits = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const letters = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${digits.padEnd(47)}  ${letters}\n`);
  }
  return lines.join("");
}

/**
 * Matches JSON tokens, including a truncated final string. It avoids repeated alternation, which would overflow the stack on large strings.
 */
export const jsonTokens = /"[^"\\]*(?:\\.[^"\\]*)*"?|[{[]\s*[}\]]|[{}[\],:]|[^\s"{}[\],:]+/g;

/** The maximum indentation depth, which keeps the output size linear in the input size. */
const depthMax = 16;

/**
 * indented pretty-prints a JSON object or array, and returns undefined for other text. It preserves each token, because parsing and
 * re-serialising would round large numbers, reorder fields and drop duplicates.
 */
export function indented(text: string): string | undefined {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, depthMax))}`;
  const laid = (token: string) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + line();
    }
    if (token === "}" || token === "]") {
      depth--;
      return line() + token;
    }
    return token === "," ? token + line() : token === ":" ? ": " : /^[{[]/.test(token) ? token.replace(/\s/g, "") : token;
  };
  try {
    const value: unknown = /^\s*[{[]/.test(text) ? JSON.parse(text) : undefined;
    return value === undefined ? undefined : text.match(jsonTokens)?.map(laid).join("");
  } catch {
    return undefined;
  }
}

/** quoted quotes one argument for bash or zsh. */
export function quoted(word: string | Uint8Array): string {
  const bytes = typeof word === "string" ? encoder.encode(word) : word;
  const text = utf8(bytes);
  if (text === undefined || text.replaceAll("\n", "").search(unseen) >= 0) {
    return `$'${lettersOf(bytes).replace(/[^ -~]|['\\!]/g, (odd) => escaped([odd.charCodeAt(0)]))}'`;
  }
  return /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** printf returns a bash or zsh command that prints exactly these bytes. */
export function printf(bytes: Uint8Array): string {
  return bytes.includes(0)
    ? `printf %b '${lettersOf(bytes).replace(/[^ -~]|['\\]/g, (odd) => escaped([odd.charCodeAt(0)]))}'`
    : `printf %s ${quoted(bytes)}`;
}
