import type { GetQuotaUsageResponse } from "./gen/flotilla/v1/quota_pb.js";

/** A tenant's usage against its limits. */
export interface QuotaReport {
  /** An entry per limit. A limit per namespace or queue has an entry for the fullest, and for others with a warning, up to ten in total. */
  readonly quotas: readonly QuotaUsage[];
  /**
   * True if the credential may not see all namespaces and queues, a namespace did not respond, or there are more than
   * 1,000 namespaces or queues.
   */
  readonly incomplete: boolean;
}

/** The usage of one limit. */
export interface QuotaUsage {
  /** The limit's name, such as `keys_max`. */
  readonly limit: string;
  /**
   * The current usage. Limits per node are measured on the node that responds. Request and byte rates are averages
   * since the start of the hour.
   */
  readonly used: number;
  /** The limit's value, or 0 for unlimited. */
  readonly max: number;
  /** True if `used` is at least 80% of `max`. */
  readonly warning: boolean;
  /** The namespace, for a limit per namespace or queue. */
  readonly namespace?: string;
  /** The queue, for a limit per queue. */
  readonly queue?: string;
}

export function quotaReport({ quotas, incomplete }: GetQuotaUsageResponse): QuotaReport {
  return {
    quotas: quotas.map(({ limit, used, max, warning, namespace, queue }) => ({
      limit,
      used,
      max: Number(max),
      warning,
      ...(namespace && { namespace }),
      ...(queue && { queue }),
    })),
    incomplete,
  };
}
