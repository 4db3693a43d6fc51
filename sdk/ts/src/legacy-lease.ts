import { type Data, encode } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { FlotillaError } from "./errors.js";
import { LeaseService } from "./gen/flotilla/v1/lease_pb.js";
import { sha256 } from "./sha256.js";
import { durationOf, msOf } from "./time.js";

/**
 * Grants or renews the lease for a key with a TTL, on a cluster below feature level 11. The lease ID is derived from
 * the key and the TTL, as in the other SDKs and the HTTP API, so repeated writes share one lease. It avoids the
 * `Leases` class, which would add to the size of the keys-only bundle.
 */
export async function legacyLease(
  connection: Connection,
  namespace: string,
  key: Data,
  ttlMs: number,
  options: CallOptions,
): Promise<bigint> {
  const time = new DataView(new ArrayBuffer(8));
  time.setBigUint64(0, BigInt(ttlMs) * 1_000_000n);
  const name = new Uint8Array([...encode("ttl\0"), ...encode(key), ...new Uint8Array(time.buffer)]);
  const id = (sha256(name).getBigInt64(0) & 0x7fff_ffff_ffff_ffffn) | 1n;
  for (let attempts = 1; ; attempts++) {
    try {
      const grant = { namespace, requestId: connection.requestId(), id, ttl: durationOf(ttlMs) };
      return (await connection.unary(LeaseService.method.grantLease, grant, options)).id;
    } catch (error) {
      if (!(error instanceof FlotillaError && error.reason === "LEASE_EXISTS")) {
        throw error;
      }
    }
    const { leases } = await connection.unary(LeaseService.method.keepAlive, { namespace, ids: [id] }, options);
    if (msOf(leases[0]?.ttl) > 0 || attempts === 3) {
      return id; // if the lease has expired, the write reports it
    }
  }
}
