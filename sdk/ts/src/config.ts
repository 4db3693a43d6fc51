import type { Duration } from "@bufbuild/protobuf/wkt";
import type { Data } from "./bytes.js";
import type { CallOptions } from "./call.js";
import { decompressed, supportedCompression } from "./compression.js";
import { ConfigCopy } from "./config-copy.js";
import { type ConfigStatus, configStatus } from "./config-status.js";
import {
  type ConfigDetails,
  type ConfigInfo,
  ConfigVersion,
  configDetails,
  type DocumentOptions,
  documentRequest,
  type PublishedVersion,
  publishedVersion,
  type Rollout,
  rolloutInfo,
  rolloutMessage,
  type Subject,
} from "./config-version.js";
import { type Report, type WatchConfigOptions, WatchedConfig } from "./config-watch.js";
import type { Connection } from "./connection.js";
import { FlotillaError } from "./errors.js";
import { follow } from "./follow.js";
import { ConfigForm, ConfigService, type GetConfigResponse } from "./gen/flotilla/v1/config_pb.js";
import type { Fence } from "./kv-options.js";
import { randomHex } from "./random.js";
import type { Schema } from "./schema.js";
import { waitFor } from "./wait-for.js";

/** How long a watch that has stopped tries to report that. */
const stopReportMs = 1000;

/** Options for all changes to a document. */
export interface ConfigChangeOptions extends CallOptions {
  /** Rejects the request unless this lock is still held. */
  readonly fence?: Fence;
  /** An idempotency key. If your application retries with the same ID, the request is applied only once. */
  readonly requestId?: string;
}

export interface PublishOptions extends ConfigChangeOptions, DocumentOptions {
  /** Called with each server warning about the document, such as a number that YAML 1.1 and 1.2 parse differently. */
  readonly onWarning?: (warning: string) => void;
}

export interface RollbackOptions
  extends ConfigChangeOptions,
    Pick<DocumentOptions, "comment" | "ifVersion" | "replacesRollout" | "promote"> {
  /** The version to restore. Default: the previously served version. */
  readonly version?: bigint;
}

export interface RolloutOptions extends ConfigChangeOptions {
  /** Rejects the call unless this is the version being rolled out. Default: any version. */
  readonly version?: bigint;
}

/** The configuration documents of a namespace, with versions, schemas and rollouts. */
export class Configs {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /** Publishes a document and returns its new version. */
  async publish(name: string, body: Data, options: PublishOptions = {}): Promise<bigint> {
    const request = { ...documentRequest(name, body, options), ...this.#change(options) };
    const { version, warnings } = await this.#connection.unary(ConfigService.method.publishConfig, request, options);
    for (const warning of warnings) {
      options.onWarning?.(warning);
    }
    return version;
  }

  /**
   * Reads a specific version, or the version served to a subject. Returns `undefined` if the document or version
   * does not exist.
   */
  async get(
    name: string,
    options: CallOptions &
      (
        | (Subject & { readonly version?: never })
        | {
            /** The version to read. */
            readonly version: bigint;
            readonly subject?: never;
            readonly labels?: never;
          }
      ) = {},
  ): Promise<ConfigVersion | undefined> {
    if (options.version !== undefined) {
      const { document } = await this.#get(name, { version: options.version }, options);
      return document && new ConfigVersion(document);
    }
    const { documents } = await waitFor(this.#connection, ConfigService.method.fetchConfigs, this.#query([name], options), options);
    const [found] = documents;
    return found?.version ? new ConfigVersion(found) : undefined;
  }

  /** Returns a document's versions, schema and rollout, or `undefined` if it does not exist. */
  async info(name: string, options: CallOptions = {}): Promise<ConfigDetails | undefined> {
    const found = await this.#get(name, { withoutBody: true }, options);
    return found.newestVersion === 0n ? undefined : configDetails(name, found);
  }

  /** Lists the documents, sorted by name. */
  async *list(
    options: CallOptions & {
      /** Lists only names with this prefix. Default: all names. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<ConfigInfo, void, undefined> {
    for (let after = ""; ;) {
      const request = { namespace: this.#namespace, prefix: options.prefix ?? "", after };
      const page = await this.#connection.unary(ConfigService.method.listConfigs, request, options);
      for (const { name, newestVersion, currentVersion, rollout } of page.configs) {
        yield { name, newest: newestVersion, current: currentVersion, rollout: rolloutInfo(rollout) };
        after = name;
      }
      if (!page.more) {
        return;
      }
    }
  }

  /** Lists a document's versions without their bodies, newest first. */
  async *history(name: string, options: CallOptions = {}): AsyncGenerator<PublishedVersion, void, undefined> {
    for (let before = 0n; ;) {
      const request = { namespace: this.#namespace, name, before };
      const page = await this.#connection.unary(ConfigService.method.listConfigVersions, request, options);
      for (const document of page.versions) {
        yield publishedVersion(document);
        before = document.version;
      }
      if (!page.more) {
        return;
      }
    }
  }

  /** Returns which versions of a document its watchers use, and their errors. It requires server version 0.6.0. */
  async status(name: string, options: CallOptions = {}): Promise<ConfigStatus> {
    return configStatus(await this.#connection.unary(ConfigService.method.getConfigStatus, { namespace: this.#namespace, name }, options));
  }

  /** Returns a unified diff between two versions. By default, it compares the two latest versions. */
  async diff(
    name: string,
    options: CallOptions & {
      /** The old version. */
      readonly from?: bigint;
      /** The new version. */
      readonly to?: bigint;
    } = {},
  ): Promise<string> {
    const request = { namespace: this.#namespace, name, from: options.from ?? 0n, to: options.to ?? 0n };
    return (await this.#connection.unary(ConfigService.method.diffConfig, request, options)).diff;
  }

  /** Republishes an earlier version as a new version, and returns the new version number. */
  async rollback(name: string, options: RollbackOptions = {}): Promise<bigint> {
    const { comment = "", ifVersion, replacesRollout = 0n, promote = false } = options;
    const version = options.version ?? (await this.#get(name, { withoutBody: true }, options)).formerVersion;
    const expected = ifVersion === undefined ? {} : { expectedVersion: ifVersion };
    const request = { ...this.#change(options), name, version, comment, replacesRollout, promote, ...expected };
    return (await this.#connection.unary(ConfigService.method.rollbackConfig, request, options)).version;
  }

  /** Changes the audience of a rollout. When the percentage increases, subjects that already have the version keep it. */
  async setRollout(name: string, rollout: Rollout, options: RolloutOptions = {}): Promise<void> {
    const version = options.version ?? (await this.#rolledOut(name, options));
    const request = { ...this.#change(options), name, rollout: { ...rolloutMessage(rollout), version } };
    await this.#connection.unary(ConfigService.method.setRollout, request, options);
  }

  /** Ends a rollout. `promote` serves its version to all clients, and `abort` stops serving it. */
  async endRollout(name: string, how: "promote" | "abort", options: RolloutOptions = {}): Promise<void> {
    const version = options.version ?? (await this.#rolledOut(name, options));
    const request = { ...this.#change(options), name, promote: how === "promote", version };
    await this.#connection.unary(ConfigService.method.endRollout, request, options);
  }

  /** Returns the version being rolled out. */
  async #rolledOut(name: string, options: CallOptions): Promise<bigint> {
    const { rollout } = await this.#get(name, { withoutBody: true }, options);
    if (rollout === undefined) {
      throw FlotillaError.of(`no version of ${JSON.stringify(name)} is being rolled out`, { reason: "ROLLOUT_DIFFERS" });
    }
    return rollout.version;
  }

  /** Deletes a document and all its versions. Returns whether it existed. */
  async delete(name: string, options: ConfigChangeOptions = {}): Promise<boolean> {
    return (await this.#connection.unary(ConfigService.method.deleteConfig, { ...this.#change(options), name }, options)).deleted;
  }

  /** Yields the served version and each later version, or `undefined` while there is none. Resumes after outages. */
  async *observe(
    name: string,
    options: Subject & {
      /** Ends the iteration without an error. */
      readonly signal?: AbortSignal;
    } = {},
  ): AsyncGenerator<ConfigVersion | undefined, void, undefined> {
    for await (const served of this.observeAll([name], options)) {
      yield served.get(name);
    }
  }

  /**
   * Yields the served versions of several documents by name, initially and after each change. Documents published
   * in one transaction change together, and missing documents are omitted. Resumes after outages.
   */
  async *observeAll<const Name extends string>(
    names: readonly Name[],
    options: Subject & {
      /** Ends the iteration without an error. */
      readonly signal?: AbortSignal;
    } = {},
  ): AsyncGenerator<ReadonlyMap<Name, ConfigVersion>, void, undefined> {
    yield* this.observeFrom(names, options, false);
  }

  /**
   * @internal `worked` is true if this continues an operation that has already succeeded. A typed watch passes `report`,
   * which is called before each request. It needs only the parsed form of a document.
   */
  async *observeFrom<const Name extends string>(
    names: readonly Name[],
    options: Subject & { readonly signal?: AbortSignal },
    worked: boolean,
    report?: (stopped: boolean) => Report,
  ): AsyncGenerator<ReadonlyMap<Name, ConfigVersion>, void, undefined> {
    const method = ConfigService.method.fetchConfigs;
    const query = {
      ...this.#query(names, options),
      acceptChanges: true,
      compression: supportedCompression(),
      form: report ? ConfigForm.JSON : ConfigForm.UNSPECIFIED,
      watcherId: randomHex(16),
    };
    const copy = new ConfigCopy(names);
    const poll = async (call: CallOptions, wait: Duration) => {
      const knownSerials = copy.serials;
      const request = { ...query, reports: report ? [report(false)] : [], ...(knownSerials && { knownSerials, wait }) };
      const response = await waitFor(this.#connection, method, request, call);
      return copy.apply((await decompressed(method.output, response)).documents);
    };
    try {
      yield* follow(this.#connection, options.signal, poll, this.#connection.retryLoop(worked));
    } finally {
      const knownSerials = copy.serials;
      if (report && knownSerials && this.#connection.health.state.connected) {
        // Otherwise, a watcher that stops right after a change would look as if it had crashed.
        const request = { ...query, knownSerials, reports: [report(true)], stopped: true };
        this.#connection.unary(method, request, { timeoutMs: stopReportMs, afterClose: true }).catch(() => {});
      }
    }
  }

  /**
   * Keeps a typed, validated copy of a document up to date until it is released. The value is the latest version
   * that satisfies the schema. If there is none, it is the saved version, and then the fallback, so an application
   * can start despite an invalid version or an outage. An invalid document name fails the call even with a
   * fallback. The watch reports the version that it uses, or why it rejected a version, for `flotilla config status`.
   *
   * ```ts
   * await using limits = await client.configs.watch("limits", z.object({ ordersMax: z.number() }));
   * if (orders > limits.value.ordersMax) { ... }
   * ```
   */
  watch<T>(name: string, schema: Schema<T>, options: WatchConfigOptions<T> = {}): Promise<WatchedConfig<T>> {
    return WatchedConfig.begin(this, name, schema, options);
  }

  #get(
    name: string,
    what: {
      /** The version to read. */
      readonly version?: bigint;
      readonly withoutBody?: boolean;
    },
    options: CallOptions,
  ): Promise<GetConfigResponse> {
    return this.#connection.unary(ConfigService.method.getConfig, { namespace: this.#namespace, name, ...what }, options);
  }

  #query(names: readonly string[], { subject = "", labels }: Subject) {
    return { namespace: this.#namespace, names: [...names], subject, labels: { ...labels } };
  }

  #change({ fence, requestId }: ConfigChangeOptions) {
    return {
      namespace: this.#namespace,
      requestId: requestId ?? this.#connection.requestId(),
      ...(fence && { fence: { lock: fence.lock, token: fence.token } }),
    };
  }
}
