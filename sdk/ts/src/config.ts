import type { Duration } from "@bufbuild/protobuf/wkt";
import type { Data } from "./bytes.js";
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
} from "./config-version.js";
import { type WatchConfigOptions, WatchedConfig } from "./config-watch.js";
import type { CallOptions, Connection } from "./connection.js";
import { FlotillaError } from "./errors.js";
import { follow } from "./follow.js";
import { type ConfigDocument, ConfigService, type GetConfigResponse } from "./gen/flotilla/v1/config_pb.js";
import type { Fence } from "./kv-options.js";
import type { Schema } from "./schema.js";

/** To whom a version is served while it is rolled out. */
export interface Subject {
  /** Who asks, such as a user: the same one is always served the same. Default: nobody, whom only complete rollouts reach. */
  readonly subject?: string;
  /** What rollouts by labels go by. */
  readonly labels?: Readonly<Record<string, string>>;
}

/** What every change of a document takes. */
export interface ConfigChangeOptions extends CallOptions {
  /** Refuses the change unless this lock is still held. */
  readonly fence?: Fence;
  /** Names the change, so that a retry of the program's own takes effect once. */
  readonly requestId?: string;
}

export interface PublishOptions extends ConfigChangeOptions, DocumentOptions {
  /** Is called with each of the server's warnings about the document, such as a number that YAML 1.1 and 1.2 read differently. */
  readonly onWarning?: (warning: string) => void;
}

export interface RollbackOptions
  extends ConfigChangeOptions,
    Pick<DocumentOptions, "comment" | "ifVersion" | "replacesRollout" | "promote"> {
  /** The version to go back to. Default: the one that was served before. */
  readonly version?: bigint;
}

export interface RolloutOptions extends ConfigChangeOptions {
  /** The version that is being rolled out: it is refused if that is another one. Default: whichever is. */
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

  /** Publishes a document, and tells its version. */
  async publish(name: string, body: Data, options: PublishOptions = {}): Promise<bigint> {
    const request = { ...documentRequest(name, body, options), ...this.#change(options) };
    const { version, warnings } = await this.#connection.unary(ConfigService.method.publishConfig, request, options);
    for (const warning of warnings) {
      options.onWarning?.(warning);
    }
    return version;
  }

  /**
   * Reads the version that is served to a subject, or the one that is named; `undefined` if there is no such document,
   * or version.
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
    const [found] = await this.#fetch([name], options, undefined, options);
    return found?.version ? new ConfigVersion(found) : undefined;
  }

  /** Tells what holds for a document: its versions, its schema and its rollout; `undefined` if there is none. */
  async info(name: string, options: CallOptions = {}): Promise<ConfigDetails | undefined> {
    const found = await this.#get(name, { withoutBody: true }, options);
    return found.newestVersion === 0n ? undefined : configDetails(name, found);
  }

  /** Lists the documents, in the order of their names. */
  async *list(
    options: CallOptions & {
      /** What their names begin with. Default: all. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<ConfigInfo, void, undefined> {
    for (let after = ""; ; ) {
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

  /** Shows the versions of a document without their bodies, the newest first. */
  async *history(name: string, options: CallOptions = {}): AsyncGenerator<PublishedVersion, void, undefined> {
    for (let before = 0n; ; ) {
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

  /** Tells the changes from one version to another, as a unified diff. Default: from the one before the newest to that. */
  async diff(
    name: string,
    options: CallOptions & {
      /** The version from which the changes are told. */
      readonly from?: bigint;
      /** The version up to which they are told. */
      readonly to?: bigint;
    } = {},
  ): Promise<string> {
    const request = { namespace: this.#namespace, name, from: options.from ?? 0n, to: options.to ?? 0n };
    return (await this.#connection.unary(ConfigService.method.diffConfig, request, options)).diff;
  }

  /** Publishes what was served before again, as a new version, or another one. */
  async rollback(name: string, options: RollbackOptions = {}): Promise<bigint> {
    const { comment = "", ifVersion, replacesRollout = 0n, promote = false } = options;
    const version = options.version ?? (await this.#get(name, { withoutBody: true }, options)).formerVersion;
    const expected = ifVersion === undefined ? {} : { expectedVersion: ifVersion };
    const request = { ...this.#change(options), name, version, comment, replacesRollout, promote, ...expected };
    return (await this.#connection.unary(ConfigService.method.rollbackConfig, request, options)).version;
  }

  /** Changes who is served the version that is being rolled out. To raise the percentage only adds to those who are. */
  async setRollout(name: string, rollout: Rollout, options: RolloutOptions = {}): Promise<void> {
    const version = options.version ?? (await this.#rolledOut(name, options));
    const request = { ...this.#change(options), name, rollout: { ...rolloutMessage(rollout), version } };
    await this.#connection.unary(ConfigService.method.setRollout, request, options);
  }

  /** Serves the version that is rolled out to all, or to none. */
  async endRollout(name: string, how: "promote" | "abort", options: RolloutOptions = {}): Promise<void> {
    const version = options.version ?? (await this.#rolledOut(name, options));
    const request = { ...this.#change(options), name, promote: how === "promote", version };
    await this.#connection.unary(ConfigService.method.endRollout, request, options);
  }

  /** rolledOut is the version that is being rolled out. */
  async #rolledOut(name: string, options: CallOptions): Promise<bigint> {
    const { rollout } = await this.#get(name, { withoutBody: true }, options);
    if (rollout === undefined) {
      throw FlotillaError.of(`no version of ${JSON.stringify(name)} is being rolled out`, { reason: "ROLLOUT_DIFFERS" });
    }
    return rollout.version;
  }

  /** Removes a document with all its versions, and tells whether there was one. */
  async delete(name: string, options: ConfigChangeOptions = {}): Promise<boolean> {
    return (await this.#connection.unary(ConfigService.method.deleteConfig, { ...this.#change(options), name }, options)).deleted;
  }

  /** Shows the version that is served, and each one after it, over any outage; `undefined` while there is none. */
  async *observe(
    name: string,
    options: Subject & {
      /** Ends it, without an error. */
      readonly signal?: AbortSignal;
    } = {},
  ): AsyncGenerator<ConfigVersion | undefined, void, undefined> {
    for await (const served of this.observeAll([name], options)) {
      yield served.get(name);
    }
  }

  /**
   * Shows several documents as they are served, by their names, and all of them again after each change, over any outage.
   * Those that were published in one transaction change together; one that does not exist is left out.
   */
  async *observeAll<const Name extends string>(
    names: readonly Name[],
    options: Subject & {
      /** Ends it, without an error. */
      readonly signal?: AbortSignal;
    } = {},
  ): AsyncGenerator<ReadonlyMap<Name, ConfigVersion>, void, undefined> {
    yield* this.observeFrom(names, options, false);
  }

  /** @internal `worked` says that it is a part of something that goes on already. */
  async *observeFrom<const Name extends string>(
    names: readonly Name[],
    options: Subject & { readonly signal?: AbortSignal },
    worked: boolean,
  ): AsyncGenerator<ReadonlyMap<Name, ConfigVersion>, void, undefined> {
    let served: ReadonlyMap<Name, ConfigVersion> | undefined;
    yield* follow(
      this.#connection,
      options.signal,
      async (call, wait) => {
        const known = served && names.map((name) => served?.get(name)?.serial ?? 0n);
        const documents = await this.#fetch(names, options, known && { known, wait }, call);
        if (served !== undefined && documents.length === 0) {
          return undefined;
        }
        const next = new Map(served); // the caller may keep the one from before
        for (const name of names) {
          const document = documents.find((one) => one.name === name);
          if (document?.version) {
            next.set(name, new ConfigVersion(document));
          } else if (document) {
            next.delete(name);
          }
        }
        served = next;
        return served;
      },
      this.#connection.lasting(worked),
    );
  }

  /**
   * Holds the newest good value of a document, typed and checked by a schema, until it is released. The value is that of the newest
   * version that the schema lets through, else the one that was saved, else the fallback: neither a bad version nor an outage keeps a
   * program from starting. A name that the server refuses as invalid fails the call, even with a fallback.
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

  async #fetch(
    names: readonly string[],
    subject: Subject,
    news: { readonly known: readonly bigint[]; readonly wait: Duration } | undefined,
    options: CallOptions,
  ): Promise<ConfigDocument[]> {
    const request = {
      namespace: this.#namespace,
      names: [...names],
      subject: subject.subject ?? "",
      labels: { ...subject.labels },
      ...(news !== undefined && { knownSerials: [...news.known], wait: news.wait }),
    };
    return (await this.#connection.unary(ConfigService.method.fetchConfigs, request, options)).documents;
  }

  #change({ fence, requestId }: ConfigChangeOptions) {
    return {
      namespace: this.#namespace,
      requestId: requestId ?? this.#connection.requestId(),
      ...(fence && { fence: { lock: fence.lock, token: fence.token } }),
    };
  }
}
