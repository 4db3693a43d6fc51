import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type ConfigDocument, ConfigDocumentSchema, ConfigService, type FetchConfigsRequest } from "../gen/flotilla/v1/config_pb.js";
import { meaningOf, typeOf } from "./document.js";
import { Table } from "./journal.js";
import { pageOf } from "./names.js";
import { checkName, checkSize, invalid, missing, Refused } from "./refused.js";
import type { Space } from "./space.js";

/** The configuration documents of a namespace, without schemas and rollouts. */
export class Configs {
  readonly #space: Space;
  /** The versions of each document, oldest first. */
  readonly #versions: Table<string, readonly ConfigDocument[]>;
  /** The highest version of any deleted document. Recreated documents get higher versions. */
  readonly #deleted: Table<"", bigint>;

  constructor(space: Space) {
    this.#space = space;
    this.#versions = new Table(space.journal);
    this.#deleted = new Table(space.journal);
    const { method } = ConfigService;
    space.serve(method.publishConfig, ({ name, body, contentType, comment, expectedVersion, schema, rollout, replacesRollout }) => {
      if (schema || rollout || replacesRollout) {
        throw missing("configuration schemas and rollouts");
      }
      checkName("name", name, 256);
      checkSize("config_body_bytes_max", body.length, 1 << 20);
      const type = typeOf(contentType);
      return { version: this.#add(name, expectedVersion, { body, json: meaningOf(type, body), contentType: type, comment }) };
    });
    space.serve(method.rollbackConfig, ({ name, version, expectedVersion, comment }) => {
      if (version === 0n) {
        throw invalid("version", "must be set");
      }
      const { body, json, contentType } = this.#version(name, version) ?? notFound();
      return { version: this.#add(name, expectedVersion, { body, json, contentType, comment, rollbackTo: version }) };
    });
    space.serve(method.getConfig, ({ name, version, withoutBody }) => {
      const newest = this.#newest(name);
      const document = this.#version(name, version || newest);
      const told = withoutBody && document ? { ...document, body: new Uint8Array(), json: new Uint8Array() } : document;
      const all = this.#versions.get(name) ?? [];
      const versions = {
        newestVersion: newest,
        currentVersion: newest,
        oldestVersion: all[0]?.version ?? 0n,
        formerVersion: all.at(-2)?.version ?? 0n,
      };
      return { ...versions, ...(told && { document: told }) };
    });
    space.serveWait(method.fetchConfigs, (request) => this.#fetch(request));
    space.serve(method.listConfigs, (request) => {
      const { page, more } = pageOf(this.#versions, request, 1000);
      return { configs: page.map(([name]) => ({ name, newestVersion: this.#newest(name), currentVersion: this.#newest(name) })), more };
    });
    space.serve(method.listConfigVersions, ({ name, before, limit }) => {
      const found = (this.#versions.get(name) ?? []).filter(({ version }) => before === 0n || version < before).reverse();
      const count = limit || 100;
      const versions = found.slice(0, count).map((one) => ({ ...one, body: new Uint8Array(), json: new Uint8Array() }));
      return { versions, more: found.length > count };
    });
    space.serve(method.deleteConfig, ({ name }) => {
      const newest = this.#newest(name);
      if (newest > this.#before) {
        this.#deleted.set("", newest);
      }
      return { deleted: this.#versions.delete(name) };
    });
  }

  #newest(name: string): bigint {
    return this.#versions.get(name)?.at(-1)?.version ?? 0n;
  }

  /** A new document's version numbers start after this value. */
  get #before(): bigint {
    return this.#deleted.get("") ?? 0n;
  }

  #version(name: string, version: bigint): ConfigDocument | undefined {
    return this.#versions.get(name)?.find((one) => one.version === version);
  }

  #add(name: string, expected: bigint | undefined, document: MessageInitShape<typeof ConfigDocumentSchema>): bigint {
    const newest = this.#newest(name);
    if (expected !== undefined && expected !== newest) {
      throw new Refused("VERSION_MISMATCH", "another version of the document was published meanwhile", { version: String(newest) });
    }
    const publishTime = timestampFromMs(this.#space.clock.now);
    const serial = this.#space.nextToken();
    const version = (newest || this.#before) + 1n;
    const added = create(ConfigDocumentSchema, { ...document, name, version, publishTime, serial, author: "memory" });
    this.#versions.set(name, [...(this.#versions.get(name) ?? []), added]);
    return added.version;
  }

  /** fetch is ready when a served version differs from the caller's version. */
  #fetch({ names, knownSerials }: FetchConfigsRequest) {
    const documents = names.flatMap((name, i) => {
      checkName(`names[${i}]`, name, 256);
      const document = this.#version(name, this.#newest(name)) ?? create(ConfigDocumentSchema, { name });
      return document.serial === knownSerials[i] ? [] : [document];
    });
    return { answer: { documents }, ready: documents.length > 0 };
  }
}

function notFound(): never {
  throw new Refused("CONFIG_NOT_FOUND", "there is no configuration document of this name, or it has no such version");
}
