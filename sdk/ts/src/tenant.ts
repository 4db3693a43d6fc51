import { timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { type ApiKeyInfo, type ApiKeyOptions, apiKeyInfo, type RotateOptions } from "./apikey.js";
import type { CallOptions, Connection } from "./connection.js";
import { AuthService } from "./gen/flotilla/v1/auth_pb.js";
import { type Limits, TenantService, type Usage } from "./gen/flotilla/v1/tenant_pb.js";
import { type IssuerInfo, type IssuerOptions, issuerInfo, issuerMessage } from "./issuer.js";
import { type Permission, permissionMessage, permissionOf } from "./permission.js";
import { durationOf } from "./time.js";

export interface TokenOptions extends CallOptions {
  /** How long it lasts, up to 15 minutes, which is the default. */
  readonly ttlMs?: number;
  /** What it allows, at most what the client's own credential does. */
  readonly permissions?: readonly Permission[];
  /** It is for the URL of an `EventSource`, as `access_token`, and for nothing else. */
  readonly eventStream?: boolean;
}

/** A namespace of the tenant. */
export interface NamespaceInfo {
  /** Its name. */
  readonly name: string;
  /** When it was made. */
  readonly createdAt: Date | undefined;
}

/** What was used in one hour. */
export interface UsageHour {
  /** Its beginning. */
  readonly start: Date;
  /** What was used. */
  readonly usage: Usage;
}

/** What an administrator of the tenant does. */
export class Tenant {
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection) {
    this.#connection = connection;
  }

  /** Creates up to 100 namespaces, all or none. */
  async createNamespaces(names: readonly string[], options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.createNamespaces, { names: [...names] }, options);
  }

  /** Lists the names of the namespaces, in their order. */
  async *namespaces(options: CallOptions = {}): AsyncGenerator<string, void, undefined> {
    for await (const { name } of this.namespaceInfos(options)) {
      yield name;
    }
  }

  /** Lists the namespaces with what is known of them, in the order of their names. */
  async *namespaceInfos(options: CallOptions = {}): AsyncGenerator<NamespaceInfo, void, undefined> {
    for (let pageToken = ""; ; ) {
      const page = await this.#connection.unary(TenantService.method.listNamespaces, { pageToken }, options);
      for (const { name, createTime } of page.namespaces) {
        yield { name, createdAt: createTime && timestampDate(createTime) };
      }
      pageToken = page.nextPageToken;
      if (pageToken === "") {
        return;
      }
    }
  }

  /** Deletes namespaces with all that they hold, all or none. */
  async deleteNamespaces(names: readonly string[], options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.deleteNamespaces, { names: [...names] }, options);
  }

  /** Makes an API key. Its secret is told only here. */
  async createApiKey(options: ApiKeyOptions = {}): Promise<{
    /** Names the key. */
    id: string;
    /** What `createClient` takes as `apiKey`. */
    secret: string;
  }> {
    const { description = "", expires, permissions = [] } = options;
    const request = {
      description,
      permissions: permissions.map(permissionMessage),
      ...(expires && { expireTime: timestampFromDate(expires) }),
    };
    const answer = await this.#connection.unary(TenantService.method.createAPIKey, request, options);
    return { id: answer.apiKey?.id ?? "", secret: answer.secret };
  }

  /** Lists the API keys, by id. */
  async apiKeys(options: CallOptions = {}): Promise<ApiKeyInfo[]> {
    return (await this.#connection.unary(TenantService.method.listAPIKeys, {}, options)).apiKeys.map(apiKeyInfo);
  }

  /** Makes a key that allows the same as another, which ends after a while. Its secret is told only here. */
  async rotateApiKey(
    id: string,
    options: RotateOptions = {},
  ): Promise<{
    /** Names the key. */
    id: string;
    /** What `createClient` takes as `apiKey`. */
    secret: string;
    /** When the former key ends. */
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

  /** Ends an API key within two seconds, for open streams too. */
  async revokeApiKey(id: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.revokeAPIKey, { id }, options);
  }

  /** Makes a token that ends soon and allows little, for a page in a browser, say. */
  async token(options: TokenOptions = {}): Promise<{
    /** What `createClient` takes as `token`. */
    token: string;
    /** When it ends. */
    expires: Date | undefined;
  }> {
    const { ttlMs, permissions = [], eventStream = false } = options;
    const request = {
      eventStream,
      permissions: permissions.map(permissionMessage),
      ...(ttlMs !== undefined && { ttl: durationOf(ttlMs) }),
    };
    const answer = await this.#connection.unary(AuthService.method.exchangeToken, request, options);
    return { token: answer.token, expires: answer.expireTime && timestampDate(answer.expireTime) };
  }

  /** Tells whose credential the client has, and what it allows. Every credential may ask. */
  async whoAmI(options: CallOptions = {}): Promise<{
    /** The tenant's name. */
    tenant: string;
    /** Who acts, as the audit log names it. */
    actor: string;
    /** What the credential allows; never none. */
    permissions: Permission[];
    /** When it ends, if it does. */
    expires: Date | undefined;
  }> {
    const { tenant, actor, permissions, expireTime } = await this.#connection.unary(AuthService.method.whoAmI, {}, options);
    return { tenant, actor, permissions: permissions.map(permissionOf), expires: expireTime && timestampDate(expireTime) };
  }

  /** Has tokens of an OpenID Connect issuer let in, or changes what they allow. */
  async setIssuer(name: string, issuer: IssuerOptions, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.setIssuer, { issuer: issuerMessage(name, issuer) }, options);
  }

  /** Lists the issuers whose tokens are let in, by name. */
  async issuers(options: CallOptions = {}): Promise<IssuerInfo[]> {
    const { issuers, unreachable } = await this.#connection.unary(TenantService.method.listIssuers, {}, options);
    return issuers.map((issuer) => issuerInfo(issuer, unreachable.includes(issuer.name)));
  }

  /** Ends an issuer's tokens within two seconds. */
  async deleteIssuer(name: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TenantService.method.deleteIssuer, { name }, options);
  }

  /** Tells the sites that the tenant has named. */
  async origins(options: CallOptions = {}): Promise<string[]> {
    return (await this.#connection.unary(TenantService.method.listOrigins, {}, options)).origins;
  }

  /** Names all sites whose pages may call with the tenant's credentials, where nodes leave that to tenants. */
  async setOrigins(origins: readonly string[], options: CallOptions = {}): Promise<string[]> {
    return (await this.#connection.unary(TenantService.method.setOrigins, { origins: [...origins] }, options)).origins;
  }

  /** Tells the limits that hold for the tenant, and the plan that they come from. */
  async limits(options: CallOptions = {}): Promise<{
    /** The name of the plan. */
    plan: string;
    /** What holds, with the tenant's own limits. */
    limits: Limits | undefined;
  }> {
    const { plan, limits } = await this.#connection.unary(TenantService.method.getLimits, {}, options);
    return { plan, limits };
  }

  /** Tells what the tenant has used in a time of up to 31 days. */
  async usage(start: Date, end: Date, options: CallOptions = {}): Promise<Usage | undefined> {
    const request = { startTime: timestampFromDate(start), endTime: timestampFromDate(end) };
    return (await this.#connection.unary(TenantService.method.getUsage, request, options)).total;
  }

  /** Tells the same hour by hour, without those in which nothing was used. */
  async usageByHour(start: Date, end: Date, options: CallOptions = {}): Promise<UsageHour[]> {
    const request = { startTime: timestampFromDate(start), endTime: timestampFromDate(end) };
    const { hours } = await this.#connection.unary(TenantService.method.getUsage, request, options);
    return hours.flatMap(({ startTime, usage }) => (startTime && usage ? [{ start: timestampDate(startTime), usage }] : []));
  }
}
