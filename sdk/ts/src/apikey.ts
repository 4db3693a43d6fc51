import { timestampDate } from "@bufbuild/protobuf/wkt";
import type { CallOptions } from "./call.js";
import type { APIKey } from "./gen/flotilla/v1/tenant_pb.js";
import { type Permission, permissionOf } from "./permission.js";

export interface ApiKeyOptions extends CallOptions {
  /** A description of the key's purpose. */
  readonly description?: string;
  /** When the key expires. Default: never. */
  readonly expires?: Date;
  /** The key's permissions. Default: full access to the tenant. */
  readonly permissions?: readonly Permission[];
  /** Restricts the key to up to 100 IP addresses or CIDR ranges. Default: the allow-list of the client's key. */
  readonly allowList?: readonly string[];
  /** The key's own limits. Default: only the tenant's limits apply. */
  readonly limits?: ApiKeyLimits;
}

/**
 * An API key's own limits, which it shares with its tokens and replacements. They cannot be higher than the tenant's.
 * If a limit is 0 or absent, only the tenant's applies. A key with limits cannot create keys or change limits.
 */
export interface ApiKeyLimits {
  /** The request rate limit across all nodes. */
  readonly requestsPerSecond?: number;
  /** The bandwidth limit across all nodes. */
  readonly bytesPerSecond?: number;
  /** The maximum number of connections per node. */
  readonly connectionsMax?: number;
}

export interface RotateOptions extends CallOptions {
  /** How long the old key stays valid, up to 30 days. Default: 24 hours. */
  readonly overlapMs?: number;
  /** When the new key expires. Default: it gets the same lifetime as the old key, starting now. */
  readonly expires?: Date;
}

/** An API key, without its secret. */
export interface ApiKeyInfo {
  /** The key's ID, which is also the middle part of the secret. */
  readonly id: string;
  /** A description of the key's purpose. */
  readonly description: string;
  /** The creation time. */
  readonly createdAt: Date | undefined;
  /** The expiration time, or `undefined` if there is none. */
  readonly expires: Date | undefined;
  /** The key's permissions. An empty list means full access to the tenant. */
  readonly permissions: readonly Permission[];
  /** When the key was last used, to within ten minutes, or `undefined` if it was never used. */
  readonly lastUsedAt: Date | undefined;
  /** The ID of the key that replaced this key. */
  readonly replacedBy: string | undefined;
  /** If true, neither this key nor credentials created with it can delete namespaces, regardless of their permissions. */
  readonly keepsNamespaces: boolean;
  /** The addresses from which the key can be used. Absent if only the tenant's allow-list applies. */
  readonly allowList?: readonly string[];
  /** Who created the key, as named in the audit log. Absent if an older version created it. */
  readonly createdBy?: string;
  /** The signed-in person who created the key, directly or through other credentials. Absent if none is known. */
  readonly person?: string;
  /** The key's own limits. Absent if it has none. */
  readonly limits?: ApiKeyLimits;
}

export function apiKeyInfo(key: APIKey): ApiKeyInfo {
  const { id, description, createTime, expireTime, permissions, lastUseTime, replacedBy, keepsNamespaces } = key;
  return {
    id,
    description,
    createdAt: createTime && timestampDate(createTime),
    expires: expireTime && timestampDate(expireTime),
    permissions: permissions.map(permissionOf),
    lastUsedAt: lastUseTime && timestampDate(lastUseTime),
    replacedBy: replacedBy || undefined,
    keepsNamespaces,
    ...(key.allowList.length > 0 && { allowList: key.allowList }),
    ...(key.createdBy && { createdBy: key.createdBy }),
    ...(key.person && { person: key.person }),
    ...(key.limits && {
      limits: {
        requestsPerSecond: Number(key.limits.requestsPerSecond ?? 0),
        bytesPerSecond: Number(key.limits.bytesPerSecond ?? 0),
        connectionsMax: Number(key.limits.connectionsMax ?? 0),
      },
    }),
  };
}

export function limitsMessage(limits: ApiKeyLimits): Record<keyof ApiKeyLimits, bigint> {
  const { requestsPerSecond = 0, bytesPerSecond = 0, connectionsMax = 0 } = limits;
  return { requestsPerSecond: BigInt(requestsPerSecond), bytesPerSecond: BigInt(bytesPerSecond), connectionsMax: BigInt(connectionsMax) };
}
