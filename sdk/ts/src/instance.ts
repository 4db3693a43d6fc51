import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import { Health, type Instance as InstanceMessage, type InstanceSchema } from "./gen/flotilla/v1/registry_pb.js";

/** The health that an instance reports. Clients skip critical instances. */
export type HealthState = "passing" | "warning" | "critical";

/** Describes an instance of a service. */
export interface InstanceOptions {
  /** The name of the service. */
  readonly service: string;
  /** The IP address or host name. */
  readonly address: string;
  /** The port. Default: 0, which means none. */
  readonly port?: number;
  /** An ID that is unique within the service. Default: a random ID. */
  readonly id?: string;
  /** The zone that the instance runs in. Clients prefer instances in their own zone. */
  readonly zone?: string;
  /** The instance's share of requests, relative to other instances. Default: 100. */
  readonly weight?: number;
  /** The version of the application. */
  readonly version?: string;
  /** Key-value pairs that clients can filter by. */
  readonly metadata?: Readonly<Record<string, string>>;
  /** The instance's health. Default: `passing`. */
  readonly health?: HealthState;
  /** A human-readable explanation of the health. */
  readonly healthNote?: string;
}

/** A registered instance. */
export interface Instance extends Required<InstanceOptions> {
  /** When it was registered. */
  readonly since: Date | undefined;
  /** The ID of the instance's lease. */
  readonly lease: bigint;
  /**
   * Whether the instance is still listed after its lease expired, because too many leases expired at once. See
   * `ServiceSettings`.
   */
  readonly doubtful: boolean;
}

export const healths = { passing: Health.PASSING, warning: Health.WARNING, critical: Health.CRITICAL } as const;

/** Converts an instance to its protobuf form. */
export function instanceMessage(instance: InstanceOptions): MessageInitShape<typeof InstanceSchema> {
  const { health, metadata, ...rest } = instance;
  return { ...rest, metadata: { ...metadata }, ...(health && { health: healths[health] }) };
}

export function instanceOf(found: InstanceMessage): Instance {
  const { service, id, address, port, zone, weight, version, metadata, healthNote, lease, doubtful, since } = found;
  const health = found.health === Health.CRITICAL ? "critical" : found.health === Health.WARNING ? "warning" : "passing";
  const details = { service, id, address, port, zone, weight, version, metadata, health, healthNote } as const;
  return { ...details, since: since && timestampDate(since), lease, doubtful };
}
