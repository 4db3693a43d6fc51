// The sign-in state. An API key is kept only in memory. The tab's storage holds either a token valid for at most 15 minutes, or a single
// sign-on session, which open tabs share and signing out revokes.
import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { batch, signal } from "@preact/signals";
import { connect } from "#sdk/connect.js";
import { FlotillaError, UnavailableError } from "#sdk/errors.js";
import { AdminService } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import { ErrorInfoSchema } from "#sdk/gen/flotilla/v1/error_pb.js";
import { SSOService, type SSOSession } from "#sdk/gen/flotilla/v1/sso_pb.js";
import type { Permission } from "#sdk/permission.js";
import { Tenant } from "#sdk/tenant.js";
import { newTransport } from "#transport";
import { pageName, param } from "./route.js";
import { announceEnd, borrow, follow, share } from "./tabs.js";

/** Whether the page was loaded from the tenant port or the operator port. */
export const audience = document.documentElement.dataset["for"] === "operators" ? "operators" : "tenants";

export interface Identity {
  /** The tenant's name, or the operator's. */
  readonly name: string;
  /** The permissions of a tenant's credential. */
  readonly permissions: readonly Permission[];
  /** Set if a person has signed in with single sign-on. */
  readonly session?: SSOSession | undefined;
}

export const identity = signal<Identity | undefined>(undefined);
/** Whether the credential is no longer accepted. The page keeps its state and input until the user signs in again. */
export const ended = signal(false);
/** Why the server has ended a single sign-on session, or rejects it until its provider responds. Undefined while it works. */
export const sessionProblem = signal<string | undefined>(undefined);
/** True while a stored token or a link's token is being verified, or the error message if that failed. */
export const resuming = signal<boolean | string>(false);

const notRevoked = "#/?revoked=no";
const storedAs = "flotilla.token";
const tenantAs = "flotilla.tenant";
/** Marks the history entry created by signing out, so that its page does not borrow another tab's session. */
const signedOut = "signed out";
/** A stored token is replaced while it has ten of its fifteen minutes left. */
const renewMs = 5 * 60_000;
/** Long enough for a multi-megabyte value on a slow connection. Outages are reported much earlier: see poll.ts. */
const timeoutMs = 20_000;

const base = new URL("..", location.href).href.replace(/\/$/, "");
let credential = "";
let renewal: ReturnType<typeof setInterval> | undefined;

follow(
  ({ tenant, subject, credential: started }) => {
    // The person's other tabs switch too, because some providers end the previous session at a sign-in.
    const who = identity.value;
    const wanted =
      who === undefined
        ? resuming.value !== true && pageName.value !== "device" && [tenant, ""].includes(linkedTenant())
        : who.session?.subject === subject && (audience === "operators" || who.name === tenant);
    if (wanted) {
      signIn(started).catch(() => {}); // the tab stays as it is
    }
  },
  (over) => over === credential && end(),
);

const authorize: Interceptor = (next) => async (request) => {
  const used = credential;
  if (used === "") {
    // Resending an invalid credential would count as a brute-force attempt.
    throw FlotillaError.of("sign in again", { reason: "UNAUTHENTICATED", final: true });
  }
  request.header.set("Authorization", `Bearer ${used}`);
  try {
    const response = await next(request);
    if (used === credential) {
      sessionProblem.value = undefined;
    }
    return response;
  } catch (error) {
    if (error instanceof ConnectError && error.code === Code.Unauthenticated && used === credential) {
      // The rest of the message is advice for CLI users.
      sessionProblem.value = isSession(used)
        ? error.rawMessage.replace(/[:;] (sign in again with|wait until the provider) .*$/, "")
        : undefined;
      if (!isUnconfirmed(error)) {
        end();
      }
    }
    throw error;
  }
};

/** isUnconfirmed reports whether a session was rejected only because its provider is down. It works again afterwards. */
export function isUnconfirmed(error: ConnectError | FlotillaError): boolean {
  const info = error instanceof ConnectError ? error.findDetails(ErrorInfoSchema)[0] : error;
  return info?.metadata["session"] === "unconfirmed";
}

/** The client for all calls, which retries where that is safe: `api.unary(Service.method.name, request, { signal })`. */
export const api = connect({ transport: newTransport(base, [authorize]), timeoutMs });

/** signIn verifies a typed or pasted credential, and throws a descriptive error if that fails. */
export async function signIn(typed: string, linked = false): Promise<void> {
  const text = credentialIn(typed);
  const found = await identify(text);
  const before = identity.value;
  if (before !== undefined && audience === "tenants" && found.name !== before.name) {
    if (!linked) {
      throw new Error(`This key belongs to tenant ${found.name}, but the page shows ${before.name}. Sign out to change tenants.`);
    }
    // Drafts, open dialogs and histories belong to the previous tenant. Only a reload reliably clears them.
    store(text);
    return location.reload();
  }
  forget();
  credential = text;
  if (isToken(text) || isSession(text)) {
    store(text);
    share(found.session && { tenant: tenantOf(text), subject: found.session.subject, credential: text });
  } else {
    renewal = setInterval(renew, renewMs);
    void renew();
  }
  batch(() => {
    identity.value = found;
    ended.value = false;
    sessionProblem.value = undefined;
    resuming.value = false;
  });
}

/** resume signs in with a link's token, the tab's stored token, or another tab's session. */
export async function resume(linked: string | undefined): Promise<void> {
  let token = linked ?? stored();
  if (token === undefined && location.hash === notRevoked) {
    resuming.value = "This tab is signed out, but the cluster did not confirm it. The session stays valid until it expires or is revoked.";
    return;
  }
  resuming.value = true;
  try {
    token ??= await borrowed();
    if (token !== undefined) {
      await signIn(token, true);
    }
    resuming.value = false;
  } catch (error) {
    // A tab that the browser has restored can have an older session than the others.
    const newer = linked === undefined && isSession(token ?? "") ? await borrowed() : undefined;
    if (newer !== undefined && newer !== token && tenantOf(newer) === tenantOf(token ?? "")) {
      return resume(newer);
    }
    resuming.value = error instanceof Error ? error.message : String(error);
  }
}

async function borrowed(): Promise<string | undefined> {
  if (history.state === signedOut || pageName.value === "device") {
    return undefined;
  }
  const linked = linkedTenant();
  return borrow((tenants) => tenants.find((tenant) => tenant === (linked || lastTenant())) ?? (linked ? undefined : tenants[0]));
}

/** linkedTenant returns the sign-in tenant given in the URL. On operator pages, the parameter has a different meaning. */
function linkedTenant(): string {
  return audience === "tenants" ? param("tenant").trim().toLowerCase() : "";
}

/** lastTenant returns the tenant of this browser's previous sign-in. */
export function lastTenant(): string {
  try {
    return localStorage.getItem(tenantAs) ?? "";
  } catch {
    return ""; // browser storage is disabled
  }
}

export function setLastTenant(tenant: string): void {
  localStorage.setItem(tenantAs, tenant);
}

/** signOut reloads the page, so that no tenant data stays in memory. */
export async function signOut(): Promise<void> {
  const token = credential;
  forget();
  if (isSession(token)) {
    announceEnd(token);
  }
  const revoked = !isSession(token) || (await revoke(token));
  history.replaceState(signedOut, "", location.pathname + (revoked ? "" : notRevoked));
  location.reload();
}

/** ssoUrl returns the address of one of the node's OAuth endpoints. */
export function ssoUrl(tenant: string, endpoint: string): string {
  return `${base}/sso/${audience === "tenants" ? `tenants/${encodeURIComponent(tenant)}` : "operators"}/${endpoint}`;
}

function revoke(token: string): Promise<boolean> {
  const request = { method: "POST", body: new URLSearchParams({ token }), keepalive: true, signal: AbortSignal.timeout(5000) };
  return fetch(ssoUrl(tenantOf(token), "revoke"), request).then(
    ({ ok }) => ok,
    () => false,
  );
}

function forget(): void {
  credential = "";
  clearInterval(renewal);
  store(undefined);
  share(undefined);
}

function end(): void {
  forget();
  ended.value = true;
}

/** credentialIn extracts the credential from pasted text: a line of auth.header, an `export` command, or JSON. */
function credentialIn(typed: string): string {
  const [text] = typed.match(/\bfl[kos]_[\w-]+|\bey[\w-]+\.[\w-]+\.[\w-]+/) ?? [];
  if (text === undefined) {
    throw new Error(audience === "tenants" ? "An API key begins with flk_." : "An operator token begins with flo_.");
  }
  if (audience === "tenants" && text.startsWith("flo_")) {
    throw new Error("This is an operator token. The operator console is at /console on the ops port.");
  }
  if (audience === "operators" && text.startsWith("flk_")) {
    throw new Error("This is a tenant API key. The tenant console is at /console on the API port.");
  }
  return text;
}

function isToken(text: string): boolean {
  return text.startsWith("ey");
}

function isSession(text: string): boolean {
  return text.startsWith("fls_");
}

function tenantOf(session: string): string {
  return session.split("_")[1] ?? "";
}

async function identify(text: string): Promise<Identity> {
  const trial = connect({ url: base, apiKey: text, timeoutMs: 5000 });
  try {
    const { session } = isSession(text) ? await trial.unary(SSOService.method.getSSOSession, {}) : {};
    if (audience === "operators") {
      await trial.unary(AdminService.method.listTenants, { pageSize: 1 });
      return { name: session?.person ?? (isToken(text) ? claimsOf(text).sub : (text.split("_")[1] ?? "")), permissions: [], session };
    }
    const { tenant, permissions } = await new Tenant(trial).whoAmI();
    return { name: tenant, session, permissions };
  } catch (error) {
    if (error instanceof UnavailableError) {
      throw proxyError(error) ?? new Error("The cluster is not responding. Try again in a moment.");
    }
    if (error instanceof FlotillaError && error.reason === "UNAUTHENTICATED" && !isUnconfirmed(error)) {
      if (text === stored()) {
        store(undefined);
      }
      if (isSession(text)) {
        announceEnd(text);
        throw new Error("Your session has ended. Sign in again.");
      }
      throw new Error(
        isToken(text)
          ? "The token has expired or belongs to another cluster."
          : "This key was rejected: it is mistyped, has expired or was revoked.",
      );
    }
    throw error;
  } finally {
    trial.close();
  }
}

/** proxyError explains a failure that something other than the cluster has caused. It is undefined for an outage. */
export function proxyError({ final, cause }: UnavailableError): Error | undefined {
  if (!final) {
    return undefined;
  }
  const advice: Partial<Record<Code, string>> = {
    [Code.Unauthenticated]:
      "rejected the request (HTTP 401). The console sends its credential in the Authorization header, so it does not work behind basic " +
      "authentication. Turn that off for this address, or use a proxy that authenticates with a cookie.",
    [Code.PermissionDenied]: "rejected the request (HTTP 403). Check its access rules.",
  };
  return new Error(
    `A proxy in front of the cluster ${advice[ConnectError.from(cause).code] ?? "does not forward API requests. Check its routes."}`,
  );
}

async function renew(): Promise<void> {
  const used = credential;
  try {
    const { token } = await (audience === "operators" ? api.unary(AdminService.method.exchangeToken, {}) : new Tenant(api).token());
    if (used === credential) {
      store(token);
    }
  } catch {
    // The key in memory still works. The user has to enter it again only after a reload.
  }
}

function stored(): string | undefined {
  try {
    return sessionStorage.getItem(storedAs) ?? undefined;
  } catch {
    return undefined; // browser storage is disabled
  }
}

/** store saves a token for this tab. A token from the tenant's own issuer is not saved if it is valid for more than 15 minutes. */
function store(token: string | undefined): void {
  try {
    sessionStorage.removeItem(storedAs);
    if (token !== undefined && (isSession(token) || claimsOf(token).exp - claimsOf(token).iat <= 15 * 60)) {
      sessionStorage.setItem(storedAs, token);
    }
  } catch {
    // Browser storage is disabled.
  }
}

function claimsOf(token: string): { sub: string; iat: number; exp: number } {
  return JSON.parse(atob((token.split(".")[1] ?? "").replaceAll("-", "+").replaceAll("_", "/")));
}
