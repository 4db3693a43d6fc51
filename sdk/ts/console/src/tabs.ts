// Open tabs share a single sign-on session by messages, so that nothing is left once the last tab closes. A tab with a session also holds
// a Web Lock. From the locks, a new tab knows at once whether a response is worth waiting for. API keys and tokens are never shared.

export interface SharedSession {
  /** Empty for an operator. */
  readonly tenant: string;
  readonly subject: string;
  readonly credential: string;
}

type Message =
  | { readonly kind: "request"; readonly tenant: string }
  | { readonly kind: "response" | "started"; readonly session: SharedSession }
  | { readonly kind: "ended"; readonly credential: string };

/** A proxy can serve several clusters under one origin, and each must get only its own sessions. */
const scope = `flotilla.session ${location.pathname} `;
/** How long a busy or suspended tab can delay the sign-in form. */
const responseMs = 5000;

const channel = new BroadcastChannel(scope);
const post = (message: Message) => channel.postMessage(message);
const listen = (hear: (message: Message) => void, options?: AddEventListenerOptions) =>
  channel.addEventListener("message", ({ data }) => hear(data), options);

let own: SharedSession | undefined;
let release = () => {};

listen((message) => {
  if (message.kind === "request" && own?.tenant === message.tenant) {
    post({ kind: "response", session: own });
  }
});

/** share offers a session to tabs that open later. Without one, it withdraws the offer. */
export function share(session: SharedSession | undefined): void {
  release();
  own = session;
  if (session !== undefined) {
    const released = new Promise<void>((resolve) => (release = resolve));
    // Disabling browser storage also disables Web Locks. Each tab then signs in separately.
    navigator.locks?.request(scope + session.tenant, { mode: "shared" }, () => released).catch(() => {});
  }
}

/** borrow returns the credential of another tab. `choose` selects among the tenants that have one. */
export async function borrow(choose: (tenants: readonly string[]) => string | undefined): Promise<string | undefined> {
  const { held = [] } = (await navigator.locks?.query().catch(() => undefined)) ?? {};
  const tenant = choose(held.flatMap(({ name }) => (name?.startsWith(scope) ? name.slice(scope.length) : [])));
  if (tenant === undefined) {
    return undefined;
  }
  return new Promise((resolve) => {
    const signal = AbortSignal.timeout(responseMs);
    signal.addEventListener("abort", () => resolve(undefined));
    listen((message) => message.kind === "response" && message.session.tenant === tenant && resolve(message.session.credential), {
      signal,
    });
    post({ kind: "request", tenant });
  });
}

/** announceStart tells the open tabs that a person has just signed in here. */
export function announceStart(): void {
  if (own !== undefined) {
    post({ kind: "started", session: own });
  }
}

/** announceEnd tells the open tabs to drop a session. A hidden tab makes no calls, so it would not find out by itself. */
export function announceEnd(credential: string): void {
  post({ kind: "ended", credential });
}

/** follow reports the announcements of other tabs. */
export function follow(started: (session: SharedSession) => void, ended: (credential: string) => void): void {
  listen((message) => {
    if (message.kind === "started") {
      started(message.session);
    } else if (message.kind === "ended") {
      ended(message.credential);
    }
  });
}
