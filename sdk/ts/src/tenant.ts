import { timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import {
  type AllowList,
  type AllowListOptions,
  type AuditEntry,
  type AuditOptions,
  precondition,
  type SetAllowListOptions,
  type SettingOptions,
} from "./account.js";
import { type ApiKeyInfo, type ApiKeyLimits, type ApiKeyOptions, apiKeyInfo, limitsMessage, type RotateOptions } from "./apikey.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { AuthService } from "./gen/flotilla/v1/auth_pb.js";
import { QuotaService } from "./gen/flotilla/v1/quota_pb.js";
import { SettingsService } from "./gen/flotilla/v1/settings_pb.js";
import { type Limits, TenantService, type Usage } from "./gen/flotilla/v1/tenant_pb.js";
import { type IssuerInfo, type IssuerOptions, issuerInfo, issuerMessage } from "./issuer.js";
import { type Permission, permissionMessage, permissionOf } from "./permission.js";
import { type QuotaReport, quotaReport } from "./quota.js";
import { durationOf } from "./time.js";

export interface TokenOptions extends CallOptions {
  /** The token's lifetime. The default and maximum is 15 minutes. */
  readonly ttlMs?: number;
  /** The token's permissions, which cannot exceed those of the client's credential. */
  readonly permissions?: readonly Permission[];
  /** Creates a token that is valid only as the `access_token` parameter of an `EventSource` URL. */
  readonly eventStream?: boolean;
}

/** A namespace of the tenant. */
export interface NamespaceInfo {
  /** The name of the namespace. */
  readonly name: string;
  /** The creation time. */
  readonly createdAt: Date | undefined;
  /** True if the namespace has deletion protection. */
  readonly deletionProtection?: boolean;
}

/** The usage in one hour. */
export interface UsageHour {
  /** The start of the hour. */
  readonly start: Date;
  /** The usage during the hour. */
  readonly usage: Usage;
}

/** Tenant administration. */
export class Tenant {
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection) {
    this.#connection = connection;
  }

  /** Creates up to 100 namespaces atomically. */
  async createNamespaces(names: readonly string[], options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.createNamespaces, { names: [...names] }, options);
  }

  /** Lists the names of the namespaces in sorted order. */
  async *namespaces(options: CallOptions = {}): AsyncGenerator<string, void, undefined> {
    for await (const { name } of this.namespaceInfos(options)) {
      yield name;
    }
  }

  /** Lists the namespaces with their details, sorted by name. */
  async *namespaceInfos(options: CallOptions = {}): AsyncGenerator<NamespaceInfo, void, undefined> {
    for (let pageToken = ""; ;) {
      const page = await this.#connection.unary(TenantService.method.listNamespaces, { pageToken }, options);
      for (const { name, createTime, deletionProtection } of page.namespaces) {
        yield { name, createdAt: createTime && timestampDate(createTime), ...(deletionProtection && { deletionProtection }) };
      }
      pageToken = page.nextPageToken;
      if (pageToken === "") {
        return;
      }
    }
  }

  /** Deletes namespaces and all their data atomically. */
  async deleteNamespaces(names: readonly string[], options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.deleteNamespaces, { names: [...names] }, options);
  }

  /** Creates an API key. Its secret cannot be retrieved later. */
  async createApiKey(options: ApiKeyOptions = {}): Promise<{
    /** The key's ID. */
    id: string;
    /** The secret to pass to `createClient` as `apiKey`. */
    secret: string;
  }> {
    const { description = "", expires, permissions = [], allowList = [], limits } = options;
    const request = {
      description,
      allowList: [...allowList],
      ...(limits && { limits: limitsMessage(limits) }),
      permissions: permissions.map(permissionMessage),
      ...(expires && { expireTime: timestampFromDate(expires) }),
    };
    const response = await this.#connection.unary(TenantService.method.createAPIKey, request, options);
    return { id: response.apiKey?.id ?? "", secret: response.secret };
  }

  /** Replaces all of an API key's limits. They take effect within two seconds, including on open streams. */
  async setApiKeyLimits(id: string, limits: ApiKeyLimits, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(SettingsService.method.updateAPIKey, { id, limits: limitsMessage(limits) }, options);
  }

  /** Lists the API keys, sorted by ID. */
  async apiKeys(options: CallOptions = {}): Promise<ApiKeyInfo[]> {
    return (await this.#connection.unary(TenantService.method.listAPIKeys, {}, options)).apiKeys.map(apiKeyInfo);
  }

  /**
   * Creates a replacement key with the same permissions. The old key expires after `overlapMs`. The new secret
   * cannot be retrieved later.
   */
  async rotateApiKey(
    id: string,
    options: RotateOptions = {},
  ): Promise<{
    /** The key's ID. */
    id: string;
    /** The secret to pass to `createClient` as `apiKey`. */
    secret: string;
    /** When the old key expires. */
    formerExpires: Date | undefined;
  }> {
    const { overlapMs, expires } = options;
    const request = {
      id,
      ...(overlapMs !== undefined && { overlap: durationOf(overlapMs) }),
      ...(expires && { expireTime: timestampFromDate(expires) }),
    };
    const { apiKey, secret, replaced } = await this.#connection.unary(TenantService.method.rotateAPIKey, request, options);
    return { id: apiKey?.id ?? "", secret, formerExpires: replaced?.expireTime && timestampDate(replaced.expireTime) };
  }

  /** Revokes an API key. This takes effect within two seconds, including on open streams. */
  async revokeApiKey(id: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.revokeAPIKey, { id }, options);
  }

  /** Creates a short-lived token with limited permissions, for example for a browser. */
  async token(options: TokenOptions = {}): Promise<{
    /** The value to pass to `createClient` as `token`. */
    token: string;
    /** When the token expires. */
    expires: Date | undefined;
  }> {
    const { ttlMs, permissions = [], eventStream = false } = options;
    const request = {
      eventStream,
      permissions: permissions.map(permissionMessage),
      ...(ttlMs !== undefined && { ttl: durationOf(ttlMs) }),
    };
    const response = await this.#connection.unary(AuthService.method.exchangeToken, request, options);
    return { token: response.token, expires: response.expireTime && timestampDate(response.expireTime) };
  }

  /** Returns the identity and permissions of the client's credential. It requires no permission. */
  async whoAmI(options: CallOptions = {}): Promise<{
    /** The tenant's name. */
    tenant: string;
    /** The actor's name in the audit log. */
    actor: string;
    /** The credential's permissions. The list is never empty. */
    permissions: Permission[];
    /** The expiration time, or `undefined` if there is none. */
    expires: Date | undefined;
  }> {
    const { tenant, actor, permissions, expireTime } = await this.#connection.unary(AuthService.method.whoAmI, {}, options);
    return { tenant, actor, permissions: permissions.map(permissionOf), expires: expireTime && timestampDate(expireTime) };
  }

  /** Adds or updates a trusted OpenID Connect issuer. */
  async setIssuer(name: string, issuer: IssuerOptions, options: SettingOptions = {}): Promise<void> {
    await this.#connection.unary(
      TenantService.method.setIssuer,
      { issuer: issuerMessage(name, issuer), ...precondition(options) },
      options,
    );
  }

  /** Lists the trusted issuers, sorted by name. */
  async issuers(options: CallOptions = {}): Promise<IssuerInfo[]> {
    const { issuers, unreachable } = await this.#connection.unary(TenantService.method.listIssuers, {}, options);
    return issuers.map((issuer) => issuerInfo(issuer, unreachable.includes(issuer.name)));
  }

  /** Returns an issuer's version for `ifVersion`, or `0n` if it does not exist. Call it before you read the issuer. */
  async issuerVersion(name: string, options: CallOptions = {}): Promise<bigint> {
    const { versions } = await this.#connection.unary(TenantService.method.listIssuers, {}, options);
    return new Map(Object.entries(versions)).get(name) ?? 0n;
  }

  /** Deletes an issuer. Its tokens stop working within two seconds. */
  async deleteIssuer(name: string, options: SettingOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.deleteIssuer, { name, ...precondition(options) }, options);
  }

  /** Returns the tenant's allowed CORS origins. */
  async origins(options: CallOptions = {}): Promise<string[]> {
    return (await this.#connection.unary(TenantService.method.listOrigins, {}, options)).origins;
  }

  /**
   * Replaces the CORS origins that can use the tenant's credentials. It applies only on nodes that let tenants
   * choose their origins.
   */
  async setOrigins(origins: readonly string[], options: SettingOptions = {}): Promise<string[]> {
    return (await this.#connection.unary(TenantService.method.setOrigins, { origins: [...origins], ...precondition(options) }, options))
      .origins;
  }

  /** Returns the version of the allowed origins for `ifVersion`. Call it before you read the origins. */
  async originsVersion(options: CallOptions = {}): Promise<bigint> {
    return (await this.#connection.unary(TenantService.method.listOrigins, {}, options)).version;
  }

  /** Returns the IP allow-list of the tenant or of one API key. */
  async allowList(options: AllowListOptions = {}): Promise<AllowList> {
    const { allowList } = await this.#connection.unary(SettingsService.method.getAllowList, { keyId: options.keyId ?? "" }, options);
    return { ranges: allowList?.ranges ?? [], version: allowList?.version ?? 0n };
  }

  /** Replaces an IP allow-list, and returns its new version. It takes effect within two seconds, including on open streams. */
  async setAllowList(ranges: readonly string[], options: SetAllowListOptions = {}): Promise<bigint> {
    const { keyId = "", force = false } = options;
    const { allowList } = await this.#connection.unary(
      SettingsService.method.setAllowList,
      { keyId, force, ranges: [...ranges], ...precondition(options) },
      options,
    );
    return allowList?.version ?? 0n;
  }

  /** Turns a namespace's deletion protection on or off. Deleting a protected namespace fails with `DELETION_PROTECTED`. */
  async setNamespaceProtection(name: string, on: boolean, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(SettingsService.method.updateNamespace, { name, deletionProtection: on }, options);
  }

  /** Turns the tenant's deletion protection on or off. */
  async setProtection(on: boolean, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(SettingsService.method.updateTenant, { deletionProtection: on }, options);
  }

  /** Returns whether the tenant has deletion protection. */
  async protection(options: CallOptions = {}): Promise<boolean> {
    return (await this.#connection.unary(SettingsService.method.getTenant, {}, options)).deletionProtection;
  }

  /** Lists the tenant's audit log, newest first. */
  async *auditLog(options: AuditOptions = {}): AsyncGenerator<AuditEntry, void, undefined> {
    const { since, until, actor = "", action = "", subject = "" } = options;
    const period = { ...(since && { startTime: timestampFromDate(since) }), ...(until && { endTime: timestampFromDate(until) }) };
    const filter = { ...period, actor, act: action, subject, pageSize: 1000 };
    let pageToken = "";
    do {
      const page = await this.#connection.unary(SettingsService.method.listAudit, { ...filter, pageToken }, options);
      for (const { id, time, actor, address, act, subject, detail, requestId } of page.entries) {
        yield { id, time: time && timestampDate(time), actor, address, action: act, subject, detail, requestId };
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
  }

  /** Returns the tenant's plan and limits. */
  async limits(options: CallOptions = {}): Promise<{
    /** The name of the plan. */
    plan: string;
    /** The effective limits, including the tenant's overrides. */
    limits: Limits | undefined;
  }> {
    const { plan, limits } = await this.#connection.unary(TenantService.method.getLimits, {}, options);
    return { plan, limits };
  }

  /** Reports how close the tenant is to its limits. It requires the `admin` permission. */
  async quotaUsage(options: CallOptions = {}): Promise<QuotaReport> {
    return quotaReport(await this.#connection.unary(QuotaService.method.getQuotaUsage, {}, options));
  }

  /** Returns the tenant's total usage over a period of up to 31 days. */
  async usage(start: Date, end: Date, options: CallOptions = {}): Promise<Usage | undefined> {
    const request = { startTime: timestampFromDate(start), endTime: timestampFromDate(end) };
    return (await this.#connection.unary(TenantService.method.getUsage, request, options)).total;
  }

  /** Like `usage`, but per hour. Hours without usage are omitted. */
  async usageByHour(start: Date, end: Date, options: CallOptions = {}): Promise<UsageHour[]> {
    const request = { startTime: timestampFromDate(start), endTime: timestampFromDate(end) };
    const { hours } = await this.#connection.unary(TenantService.method.getUsage, request, options);
    return hours.flatMap(({ startTime, usage }) => (startTime && usage ? [{ start: timestampDate(startTime), usage }] : []));
  }
}
