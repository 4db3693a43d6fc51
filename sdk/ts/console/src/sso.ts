// The console's side of single sign-on: an OAuth authorization code flow with PKCE against the node. The verifier stays in the tab
// that started the sign-in, so a response that someone else obtained is useless here.
import { signal } from "@preact/signals";
import { go } from "./route.js";
import { resuming, setLastTenant, signIn, ssoUrl } from "./session.js";
import { announceStart } from "./tabs.js";

interface Pending {
  readonly tenant: string;
  readonly state: string;
  readonly verifier: string;
  /** The page to return to. */
  readonly hash: string;
}

/** Replaces the sign-in form when this tab has signed in a device or another tab. */
export const signedInElsewhere = signal<string | undefined>(undefined);

const pendingAs = "flotilla.sso";
const redirectUri = location.origin + location.pathname;

/** Carries a response to the tab that has stayed open to keep its drafts. */
const tabs = new BroadcastChannel(pendingAs);
let forwarded: string | null = null;
tabs.onmessage = ({ data }: MessageEvent<{ response?: string; accepted?: string }>) => {
  const response = new URLSearchParams(data.response);
  const pending = takePending(response);
  if (pending !== undefined) {
    tabs.postMessage({ accepted: pending.state });
    void finish(pending, response);
  } else if (data.accepted === forwarded) {
    signedInElsewhere.value = "You can close this tab, and continue in the previous one.";
    close();
  }
};

/** startSSO redirects to the provider. With `userCode`, it signs in the device that shows the code. */
export async function startSSO(tenant: string, { userCode, newTab }: { userCode: string | undefined; newTab: boolean }): Promise<void> {
  if (!isSecureContext) {
    throw new Error("Single sign-on requires HTTPS.");
  }
  const random = () => base64Url(crypto.getRandomValues(new Uint8Array(32)));
  const pending: Pending = { tenant, state: random(), verifier: random(), hash: location.hash };
  const query = new URLSearchParams({
    response_type: "code",
    redirect_uri: redirectUri,
    state: pending.state,
    code_challenge_method: "S256",
    code_challenge: base64Url(new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(pending.verifier)))),
    ...(userCode !== undefined && { user_code: userCode }),
  });
  sessionStorage.setItem(pendingAs, JSON.stringify(pending));
  setLastTenant(tenant);
  const url = `${ssoUrl(tenant, "authorize")}?${query}`;
  if (newTab) {
    open(url, "_blank", "noopener");
  } else {
    location.assign(url);
  }
}

/** resumeSSO handles the node's response in the URL, and reports whether there was one. */
export function resumeSSO(): boolean {
  if (!/^#(code|error)=/.test(location.hash)) {
    return false;
  }
  const response = new URLSearchParams(location.hash.slice(1));
  const pending = takePending(response);
  go(pending?.hash || "#/", true);
  if (pending === undefined) {
    forwarded = response.get("state");
    resuming.value = "This sign-in was not started in this tab. Start again.";
    tabs.postMessage({ response: response.toString() });
  } else {
    void finish(pending, response);
  }
  return true;
}

function takePending(response: URLSearchParams): Pending | undefined {
  const pending: Pending | null = JSON.parse(sessionStorage.getItem(pendingAs) ?? "null");
  if (pending === null || pending.state !== response.get("state")) {
    return undefined;
  }
  sessionStorage.removeItem(pendingAs);
  return pending;
}

async function finish({ tenant, verifier }: Pending, response: URLSearchParams): Promise<void> {
  resuming.value = true;
  try {
    const code = response.get("code");
    if (code === null) {
      throw new Error(response.get("error_description") ?? "");
    }
    const body = new URLSearchParams({ grant_type: "authorization_code", code, code_verifier: verifier, redirect_uri: redirectUri });
    const result = await fetch(ssoUrl(tenant, "token"), { method: "POST", body, signal: AbortSignal.timeout(40_000) })
      .then((exchanged) => exchanged.json())
      .catch(() => ({ error_description: "the cluster is not responding" }));
    if (result.person === undefined) {
      throw new Error(result.error_description);
    }
    if (result.access_token === undefined) {
      signedInElsewhere.value = `The device is signed in as ${result.person}. You can close this tab and return to the terminal.`;
    } else {
      await signIn(result.access_token);
      announceStart();
    }
    resuming.value = false;
  } catch (error) {
    resuming.value = `Sign-in failed: ${(error instanceof Error ? error.message : String(error)).replace(/\.$/, "")}.`;
  }
}

function base64Url(bytes: Uint8Array): string {
  return btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
}
