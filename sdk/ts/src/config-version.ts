import { timestampDate } from "@bufbuild/protobuf/wkt";
import { type Data, decode, encode, parse } from "./bytes.js";
import type { ConfigDocument, GetConfigResponse, Rollout as RolloutMessage } from "./gen/flotilla/v1/config_pb.js";

/** Identifies a client for rollouts. */
export interface Subject {
  /**
   * An identity, such as a user ID. The same subject always gets the same version. Without a subject, only 100%
   * rollouts apply.
   */
  readonly subject?: string;
  /** Labels to match against a rollout's labels. */
  readonly labels?: Readonly<Record<string, string>>;
}

/** Selects the clients that receive a version first. */
export interface Rollout {
  /** The percentage of subjects with matching labels that receive the version. Default: 100. */
  readonly percent?: number;
  /** The labels that a client must have. */
  readonly labels?: Readonly<Record<string, string>>;
}

/** A rollout in progress. */
export interface RolloutInfo extends Rollout {
  /** The version being rolled out. */
  readonly version: bigint;
}

/** Options for publishing a document. */
export interface DocumentOptions {
  /** The document's format: `json`, `yaml`, `toml` or a media type. Default: JSON. */
  readonly contentType?: string;
  /** A comment for the version history. */
  readonly comment?: string;
  /** Publishes only if this is the latest version. Use 0 to require that the document does not exist. */
  readonly ifVersion?: bigint;
  /** A JSON Schema for this and later versions. An empty string removes the schema. Default: the current schema. */
  readonly schema?: string;
  /** Serves the version to some clients first. Default: all clients, unless the version replaces a rollout. */
  readonly rollout?: Rollout;
  /**
   * The version being rolled out, which the new version replaces. Required during a rollout. The new version keeps
   * that rollout's audience, unless `rollout` or `promote` is set.
   */
  readonly replacesRollout?: bigint;
  /** Serves the version to all clients, and ends the rollout that it replaces. */
  readonly promote?: boolean;
}

/** Builds the request that publishes a document. */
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
  /** The version number, starting at 1. */
  readonly version: bigint;
  /** The media type that it was published with. */
  readonly contentType: string;
  /** The comment that it was published with. */
  readonly comment: string;
  /** The credential that it was published with. */
  readonly author: string;
  /** When it was published. */
  readonly publishedAt: Date | undefined;
  /** The version that it restores, if it was created by a rollback. */
  readonly rollbackTo: bigint | undefined;
  /** Whether its rollout was aborted or replaced, so that it was never served to all clients. */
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
  /** The version number, starting at 1. */
  readonly version: bigint;
  /** The document as it was published. */
  readonly body: Uint8Array;
  /** The media type that it was published with. */
  readonly contentType: string;
  /** The comment that it was published with. */
  readonly comment: string;
  /** The credential that it was published with. */
  readonly author: string;
  /** When it was published. */
  readonly publishedAt: Date | undefined;
  /** The version that it restores, if it was created by a rollback. */
  readonly rollbackTo: bigint | undefined;
  /** Whether its rollout was aborted or replaced, so that it was never served to all clients. */
  readonly aborted: boolean;
  /** @internal Unique among all versions in the namespace. */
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

  /** Parses a JSON, YAML or TOML document. */
  json(): unknown {
    return parse(this.#json.length > 0 ? this.#json : this.body);
  }

  /** Returns the parsed document if it is JSON, YAML or TOML, and its text otherwise. */
  value(): unknown {
    return this.#json.length > 0 || /^[^;]*[/+]json\s*(;|$)/.test(this.contentType) ? this.json() : this.text();
  }
}

/** A document and the versions being served. */
export interface ConfigInfo {
  /** The document's name. */
  readonly name: string;
  /** The newest version. */
  readonly newest: bigint;
  /** The version served to clients outside the rollout, or 0 if there is none yet. */
  readonly current: bigint;
  /** The rollout in progress, if any. */
  readonly rollout: RolloutInfo | undefined;
}

/** A document's versions, schema and rollout. */
export interface ConfigDetails extends ConfigInfo {
  /** The previously served version, or 0 if there was none or it is no longer retained. */
  readonly former: bigint;
  /** The oldest retained version. */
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
