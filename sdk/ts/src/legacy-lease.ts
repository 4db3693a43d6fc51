import { type Data, encode } from "./bytes.js";
import type { CallOptions } from "./call.js";
import { FlotillaError } from "./errors.js";
import type { Leases } from "./lease.js";
import { sha256 } from "./sha256.js";

/**
 * Grants or renews the lease for a key with a TTL, on a cluster below feature level 11. The lease ID is derived from
 * the key and the TTL, as in the other SDKs and the HTTP API, so repeated writes share one lease.
 */
export async function legacyLease(leases: Leases, key: Data, ttlMs: number, options: CallOptions): Promise<bigint> {
  const time = new DataView(new ArrayBuffer(8));
  time.setBigUint64(0, BigInt(ttlMs) * 1_000_000n);
  const name = new Uint8Array([...encode("ttl\0"), ...encode(key), ...new Uint8Array(time.buffer)]);
  const id = (sha256(name).getBigInt64(0) & 0x7fff_ffff_ffff_ffffn) | 1n;
  for (let attempts = 1; ; attempts++) {
    try {
      return (await leases.grant(ttlMs, { ...options, id })).id;
    } catch (error) {
      if (!(error instanceof FlotillaError && error.reason === "LEASE_EXISTS")) {
        throw error;
      }
    }
    const [left] = await leases.keepAlive([id], options);
    if (left || attempts === 3) {
      return id; // if the lease has expired, the write reports it
    }
  }
}
