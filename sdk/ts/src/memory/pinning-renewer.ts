import type { Caller } from "../call.js";
import { fromCall } from "../errors.js";
import { LeaseRenewer, lostLease, type RenewableLease } from "../lease-renewer.js";
import type { Leases } from "./leases.js";

/**
 * Keeps leases alive by pinning them in the in-memory server instead of renewing them. A lease survives however far
 * a test advances the clock, and its loss is reported immediately.
 */
export class PinningRenewer extends LeaseRenewer {
  readonly #leasesOf: (namespace: string) => Leases;
  /** The held leases, each with the lease table of its namespace. */
  readonly #held = new Map<RenewableLease, Leases>();

  constructor(connection: Caller, leasesOf: (namespace: string) => Leases) {
    super(connection);
    this.#leasesOf = leasesOf;
    connection.closed.addEventListener("abort", () => {
      for (const lease of [...this.#held.keys()]) {
        this.drop(lease);
        lease.end(fromCall(connection.closed.reason));
      }
    });
  }

  override add(lease: RenewableLease): void {
    const leases = this.#leasesOf(lease.namespace);
    this.#held.set(lease, leases);
    leases.hold(lease.id, () => {
      this.#held.delete(lease);
      lease.end(lostLease(`the lease ${lease.id} does not exist or has expired`));
    });
  }

  override hold(lease: RenewableLease): boolean {
    return lease.lost === undefined;
  }

  override drop(lease: RenewableLease): void {
    this.#held.get(lease)?.leave(lease.id);
    this.#held.delete(lease);
  }

  override async renew(): Promise<void> {}
}
