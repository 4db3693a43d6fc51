import type { GetQuotaUsageResponse } from "./gen/flotilla/v1/quota_pb.js";

/** A tenant's usage against its limits. */
export interface QuotaReport {
  /** An entry per limit. A limit per namespace or queue has an entry for the fullest, and for others with a warning, up to ten in total. */
  readonly quotas: readonly QuotaUsage[];
  /**
   * True if the credential may not see all namespaces and queues, a namespace or node did not respond, or there are more than
   * 1,000 namespaces or queues.
   */
  readonly incomplete: boolean;
  /** The share of the last minute's requests that a limit rejected, up to 1. Absent if there were none. */
  readonly rejectedShare?: number;
}

/** The usage of one limit. */
export interface QuotaUsage {
  /** The limit's name, such as `keys_max`. */
  readonly limit: string;
  /**
   * The current usage. Limits per node are measured on the node that responds. Request and byte rates are averages
   * over the last minute.
   */
  readonly used: number;
  /** The limit's value, or 0 for unlimited. */
  readonly max: number;
  /** True if `used` is at least 80% of `max`, or if the limit has rejected requests. */
  readonly warning: boolean;
  /** The namespace, for a limit per namespace or queue. */
  readonly namespace?: string;
  /** The queue, for a limit per queue. */
  readonly queue?: string;
  /**
   * The requests that the limit rejected in the last minute, across all nodes. Absent if there were none. For limits
   * that are not the tenant's, such as `api_key_requests_per_second`, `used` and `max` are 0.
   */
  readonly rejected?: number;
}

export function quotaReport({ quotas, incomplete, rejectedShare }: GetQuotaUsageResponse): QuotaReport {
  return {
    quotas: quotas.map(({ limit, used, max, warning, namespace, queue, rejected }) => ({
      limit,
      used,
      max: Number(max),
      warning,
      ...(namespace && { namespace }),
      ...(queue && { queue }),
      ...(rejected > 0n && { rejected: Number(rejected) }),
    })),
    incomplete,
    ...(rejectedShare > 0 && { rejectedShare }),
  };
}
