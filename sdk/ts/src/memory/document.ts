import { decodeDocument, encode, parse } from "../bytes.js";
import { invalid, missing } from "./refused.js";

const shortNames: Readonly<Record<string, string>> = {
  "": "application/json",
  json: "application/json",
  yaml: "application/yaml",
  yml: "application/yaml",
  toml: "application/toml",
  text: "text/plain",
  txt: "text/plain",
};

/** typeOf normalises a content type for storage. */
export function typeOf(said: string): string {
  const name = said.trim().toLowerCase();
  const full = shortNames[name] ?? name;
  if (!/^[^/\s]+\/[^/\s]+/.test(full)) {
    throw invalid("content_type", "is no content type such as application/json, application/toml or text/plain");
  }
  return full;
}

/** meaningOf converts a document to JSON. The result is empty if the body is already JSON or has no JSON form. */
export function meaningOf(contentType: string, body: Uint8Array): Uint8Array {
  if (/\byaml\b/.test(contentType)) {
    throw missing("YAML documents");
  }
  if (/\btoml\b/.test(contentType)) {
    return encode(JSON.stringify(tableOf(decodeDocument(body))));
  }
  if (/\bjson\b/.test(contentType)) {
    try {
      parse(body);
    } catch (error) {
      throw invalid("body", `is not JSON: ${(error as Error).message}`);
    }
  }
  return new Uint8Array();
}

type Value = string | number | boolean | null | Value[] | TomlTable;
interface TomlTable {
  [name: string]: Value;
}

/** tableOf parses a common subset of TOML: tables, and single-line values that are also valid JSON. */
function tableOf(text: string): TomlTable {
  const root: TomlTable = Object.create(null);
  let table = root;
  for (const line of text.split(/\r?\n/)) {
    const [, header, name = "", value = ""] = line.match(/^\s*(?:\[([\w.-]+)\]|([\w-]+)\s*=\s*(.+?))?\s*$/) ?? [];
    if (header !== undefined) {
      table = header.split(".").reduce((outer, part) => {
        outer[part] ??= Object.create(null) as TomlTable;
        return outer[part] as TomlTable;
      }, root);
    } else if (name !== "") {
      table[name] = jsonOf(value);
    } else if (!/^\s*(#.*)?$/.test(line)) {
      throw missing(`TOML such as ${line.trim()}`);
    }
  }
  return root;
}

function jsonOf(text: string): Value {
  try {
    return JSON.parse(text) as Value;
  } catch {
    throw missing(`TOML values such as ${text}`);
  }
}
