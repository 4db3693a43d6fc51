import type { Issuer as IssuerMessage } from "./gen/flotilla/v1/tenant_pb.js";
import { type Permission, permissionMessage, permissionOf } from "./permission.js";

/** Maps token claims to permissions. */
export interface IssuerRule {
  /**
   * The required claims, such as `sub` or `groups`. A value that ends in `*` matches by prefix. If a claim is a
   * list, one of its elements must match.
   */
  readonly claims: Readonly<Record<string, string>>;
  /** The permissions granted to matching tokens. */
  readonly permissions: readonly Permission[];
}

/** An OpenID Connect issuer that the tenant trusts. */
export interface IssuerOptions {
  /** The issuer's URL, as in the `iss` claim. */
  readonly issuer: string;
  /** The required `aud` claim. Default: `flotilla:` followed by the tenant. */
  readonly audience?: string;
  /** The issuer's public keys as a JSON Web Key Set. Default: the keys are fetched through OIDC discovery. */
  readonly jwks?: string;
  /** A token gets the permissions of all rules that it matches. */
  readonly rules: readonly IssuerRule[];
}

export interface IssuerInfo extends IssuerOptions {
  /** The issuer's name within the tenant. */
  readonly name: string;
  /** Whether the last attempt to fetch the issuer's keys failed. Its tokens are rejected while no keys are available. */
  readonly unreachable: boolean;
}

/** Converts an issuer to its protobuf form. */
export function issuerMessage(name: string, { issuer, audience = "", jwks = "", rules }: IssuerOptions) {
  const all = rules.map(({ claims, permissions }) => ({ claims: { ...claims }, permissions: permissions.map(permissionMessage) }));
  return { name, issuer, audience, jwks, rules: all };
}

export function issuerInfo({ name, issuer, audience, jwks, rules }: IssuerMessage, unreachable: boolean): IssuerInfo {
  const all = rules.map(({ claims, permissions }) => ({ claims, permissions: permissions.map(permissionOf) }));
  return { name, issuer, audience, ...(jwks && { jwks }), rules: all, unreachable };
}
