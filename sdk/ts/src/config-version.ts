import { timestampDate } from "@bufbuild/protobuf/wkt";
import { type Data, decode, encode, parse } from "./bytes.js";
import type { ConfigDocument, GetConfigResponse, Rollout as RolloutMessage } from "./gen/flotilla/v1/config_pb.js";

/** Who is served a version before all others are. */
export interface Rollout {
  /** To how many of those with the labels, by their subjects, in percent. Default: all. */
  readonly percent?: number;
  /** What callers must have. */
  readonly labels?: Readonly<Record<string, string>>;
}

/** A rollout that is under way. */
export interface RolloutInfo extends Rollout {
  /** The version that is rolled out. */
  readonly version: bigint;
}

/** What is said of a document when it is published. */
export interface DocumentOptions {
  /** What the document is: `json`, `yaml`, `toml`, or a media type. Default: JSON. */
  readonly contentType?: string;
  /** Why, for those who read the history. */
  readonly comment?: string;
  /** Refuses the document unless this is the newest version; 0 is a document that does not exist. */
  readonly ifVersion?: bigint;
  /** A JSON Schema that holds from now on; an empty one is none. Default: the one that the document has. */
  readonly schema?: string;
  /** Serves the version to some first. Default: to all at once, unless it replaces a rollout. */
  readonly rollout?: Rollout;
  /**
   * The version that is being rolled out, which this one replaces: without it nothing is published beside a rollout. The new version keeps
   * that rollout's audience, unless `rollout` or `promote` is set.
   */
  readonly replacesRollout?: bigint;
  /** Serves the version to everybody, and ends the rollout that it replaces. */
  readonly promote?: boolean;
}

/** documentRequest is a document as requests to publish it have it. */
export function documentRequest(name: string, body: Data, options: DocumentOptions) {
  const { contentType = "json", comment = "", ifVersion, schema, rollout, replacesRollout = 0n, promote = false } = options;
  return {
    name,
    body: encode(body),
    contentType,
    comment,
    replacesRollout,
    promote,
    ...(ifVersion !== undefined && { expectedVersion: ifVersion }),
    ...(schema !== undefined && { schema }),
    ...(rollout && { rollout: rolloutMessage(rollout) }),
  };
}

export function rolloutMessage({ percent, labels }: Rollout) {
  return { labels: { ...labels }, ...(percent !== undefined && { percent }) };
}

/** An entry in the history of a document. */
export interface PublishedVersion {
  /** The document's name. */
  readonly name: string;
  /** Its number, from 1 on. */
  readonly version: bigint;
  /** The media type that it was published with. */
  readonly contentType: string;
  /** Why it was published. */
  readonly comment: string;
  /** The credential that it was published with. */
  readonly author: string;
  /** When it was published. */
  readonly publishedAt: Date | undefined;
  /** The version that it repeats, if it comes of a rollback. */
  readonly rollbackTo: bigint | undefined;
  /** Its rollout was ended, or replaced by another version: most were never served it. */
  readonly aborted: boolean;
}

export function publishedVersion(document: ConfigDocument): PublishedVersion {
  const { name, version, contentType, comment, author, publishTime, rollbackTo, aborted } = document;
  const publishedAt = publishTime && timestampDate(publishTime);
  return { name, version, contentType, comment, author, publishedAt, rollbackTo: rollbackTo || undefined, aborted };
}

/** A version of a document. */
export class ConfigVersion implements PublishedVersion {
  /** The document's name. */
  readonly name: string;
  /** Its number, from 1 on. */
  readonly version: bigint;
  /** The document as it was published. */
  readonly body: Uint8Array;
  /** The media type that it was published with. */
  readonly contentType: string;
  /** Why it was published. */
  readonly comment: string;
  /** The credential that it was published with. */
  readonly author: string;
  /** When it was published. */
  readonly publishedAt: Date | undefined;
  /** The version that it repeats, if it comes of a rollback. */
  readonly rollbackTo: bigint | undefined;
  /** Its rollout was ended, or replaced by another version: most were never served it. */
  readonly aborted: boolean;
  /** @internal differs from that of every other version in the namespace. */
  readonly serial: bigint;
  readonly #json: Uint8Array;

  /** @internal */
  constructor(document: ConfigDocument) {
    const { name, version, contentType, comment, author, publishedAt, rollbackTo, aborted } = publishedVersion(document);
    this.name = name;
    this.version = version;
    this.body = document.body;
    this.contentType = contentType;
    this.comment = comment;
    this.author = author;
    this.publishedAt = publishedAt;
    this.rollbackTo = rollbackTo;
    this.aborted = aborted;
    this.serial = document.serial;
    this.#json = document.json;
  }

  /** The document as text. */
  text(): string {
    return decode(this.body);
  }

  /** What a document in JSON, YAML or TOML means. */
  json(): unknown {
    return parse(this.#json.length > 0 ? this.#json : this.body);
  }

  /** What the document means if it is JSON, YAML or TOML; else its text. */
  value(): unknown {
    return this.#json.length > 0 || /^[^;]*[/+]json\s*(;|$)/.test(this.contentType) ? this.json() : this.text();
  }
}

/** A document, and what is served of it. */
export interface ConfigInfo {
  /** The document's name. */
  readonly name: string;
  /** The newest version. */
  readonly newest: bigint;
  /** The version that is served where no rollout reaches; 0 if there is none yet. */
  readonly current: bigint;
  /** The rollout that is under way, if there is one. */
  readonly rollout: RolloutInfo | undefined;
}

/** All that holds for a document. */
export interface ConfigDetails extends ConfigInfo {
  /** The version that was served before the current one; 0 if there was none, or it is not kept. */
  readonly former: bigint;
  /** The oldest version that is kept. */
  readonly oldest: bigint;
  /** The JSON Schema that new versions must satisfy. */
  readonly schema: string | undefined;
}

export function rolloutInfo(rollout: RolloutMessage | undefined): RolloutInfo | undefined {
  return (
    rollout && { version: rollout.version, labels: rollout.labels, ...(rollout.percent !== undefined && { percent: rollout.percent }) }
  );
}

export function configDetails(name: string, found: GetConfigResponse): ConfigDetails {
  const { newestVersion, currentVersion, formerVersion, oldestVersion, rollout, schema } = found;
  return {
    ...{ name, newest: newestVersion, current: currentVersion, rollout: rolloutInfo(rollout) },
    ...{ former: formerVersion, oldest: oldestVersion, schema: schema || undefined },
  };
}
