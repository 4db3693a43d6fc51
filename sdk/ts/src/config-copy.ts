import { concat } from "./bytes.js";
import { ConfigVersion } from "./config-version.js";
import type { ConfigDocument, ConfigEdit } from "./gen/flotilla/v1/config_pb.js";

/** @internal A watcher's copy of its documents, to which it applies the server's deltas. */
export class ConfigCopy<Name extends string> {
  readonly #names: readonly Name[];
  /** Undefined if the whole documents must be read. */
  #known: Map<string, { readonly document: ConfigDocument; readonly version: ConfigVersion }> | undefined;

  constructor(names: readonly Name[]) {
    this.#names = [...names];
  }

  /** The serials of the known versions, or undefined if the whole documents must be read. */
  get serials(): bigint[] | undefined {
    return this.#known && this.#names.map((name) => this.#known?.get(name)?.document.serial ?? 0n);
  }

  /**
   * Applies a response, and returns the served versions in a map that belongs to the caller. Returns undefined if nothing
   * has changed. If a delta does not fit, it also forgets its versions.
   */
  apply(documents: readonly ConfigDocument[]): Map<Name, ConfigVersion> | undefined {
    if (this.#known !== undefined && documents.length === 0) {
      return undefined;
    }
    const next = new Map(this.#known);
    for (const received of documents) {
      const document = patched(this.#known?.get(received.name)?.document, received);
      if (document === undefined) {
        this.#known = undefined;
        return undefined;
      }
      if (document.version === 0n) {
        next.delete(document.name);
      } else {
        // The application gets its own body, because the next delta builds on this one.
        next.set(document.name, { document, version: new ConfigVersion({ ...document, body: new Uint8Array(document.body) }) });
      }
    }
    this.#known = next;
    return new Map(Array.from(next, ([name, { version }]) => [name as Name, version]));
  }
}

/** Returns a document with its content, or undefined if its delta does not fit the known document. */
function patched(known: ConfigDocument | undefined, document: ConfigDocument): ConfigDocument | undefined {
  if (document.delta === undefined) {
    return document;
  }
  const body = known && edited(known.body, document.delta.body);
  const json = known && edited(known.json, document.delta.json);
  return body && json && { ...document, body, json };
}

function edited(known: Uint8Array, edits: readonly ConfigEdit[]): Uint8Array | undefined {
  if (edits.some(({ offset, length }) => offset + length > known.length)) {
    return undefined;
  }
  return concat(edits.flatMap(({ offset, length, insert }) => [known.subarray(offset, offset + length), insert]));
}
