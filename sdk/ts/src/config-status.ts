import { type RolloutInfo, rolloutInfo } from "./config-version.js";
import type { GetConfigStatusResponse } from "./gen/flotilla/v1/config_pb.js";

/** A summary of the reports of a document's watchers. A watcher is targeted if it is served `version`. */
export interface ConfigStatus {
  /** The version being rolled out, or else the current version. 0 if no version is served. */
  readonly version: bigint;
  /** The rollout in progress, if any. */
  readonly rollout: RolloutInfo | undefined;
  /** The targeted watchers that use the version. */
  readonly confirmed: number;
  /** The targeted watchers that rejected the version. */
  readonly rejected: number;
  /** The targeted watchers that have not reported on the version yet. */
  readonly pending: number;
  /** The targeted watchers that were sent a change and have been silent for 15 seconds since. */
  readonly lost: number;
  /** The watchers that send no reports, whether or not they are targeted. */
  readonly unknown: number;
  /** The number of connected watchers by the version that they use, newest first. */
  readonly versions: ReadonlyMap<bigint, number>;
  /** Up to 20 errors, those of the newest version first. */
  readonly rejections: readonly ConfigRejection[];
  /** The nodes whose watchers are missing from the counts, numbered from 1, each with a reason. */
  readonly missingNodes: Readonly<Record<string, string>>;
}

/** The watchers that rejected a version with the same error. */
export interface ConfigRejection {
  /** The rejected version. */
  readonly version: bigint;
  /** The error as the watchers reported it. */
  readonly error: string;
  /** The number of watchers. */
  readonly watchers: number;
  /** Up to five of their subjects. */
  readonly subjects: readonly string[];
}

export function configStatus(response: GetConfigStatusResponse): ConfigStatus {
  const { version, confirmed, rejected, pending, lost, unknown, missingNodes } = response;
  return {
    version,
    rollout: rolloutInfo(response.rollout),
    confirmed,
    rejected,
    pending,
    lost,
    unknown,
    versions: new Map(response.versions.map((use) => [use.version, use.watchers])),
    rejections: response.rejections.map(({ version, error, watchers, subjects }) => ({ version, error, watchers, subjects })),
    missingNodes,
  };
}
