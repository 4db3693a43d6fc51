import { useSignal } from "@preact/signals";
import { href, pageName, param } from "./route.js";
import { audience, identity, lastTenant, resuming, sessionProblem, signIn, signOut } from "./session.js";
import { signedInElsewhere, startSSO } from "./sso.js";
import { Dialog } from "./ui/dialog.js";
import { TextField } from "./ui/form.js";
import { Notice, Waiting } from "./ui/page.js";

export function SignIn() {
  const device = pageName.value === "device";
  return (
    <main class="sign-in">
      <div class="card">
        <img src="icon.svg" alt="" width="44" height="44" />
        <h1>{device ? "Sign in a device" : audience === "tenants" ? "Sign in to Flotilla" : "Flotilla for operators"}</h1>
        {signedInElsewhere.value !== undefined ? <Notice tone="good">{signedInElsewhere.value}</Notice> : <Methods device={device} />}
      </div>
      {audience === "operators" && !device && <a href={href("status")}>View the cluster status</a>}
      <a class="quiet small" href="licenses.txt">
        Licenses
      </a>
    </main>
  );
}

/** SignInAgain overlays the page, so that unsaved input is kept. */
export function SignInAgain() {
  return (
    <Dialog title="Sign in again">
      {/* Focus this text, so that a user who is still typing does not type into the API key field. */}
      <p tabIndex={-1} autofocus>
        Your session as <strong>{identity.value?.session?.person ?? identity.value?.name}</strong> has ended. This page and your unsaved
        changes have been kept.
      </p>
      {sessionProblem.value !== undefined && <p class="quiet small">Reason: {sessionProblem.value}.</p>}
      <Methods device={false} />
      {audience === "operators" && <a href={href("status")}>View the cluster status, which needs no sign-in</a>}
      <button type="button" onClick={signOut}>
        Sign out and discard drafts
      </button>
    </Dialog>
  );
}

/** signInAgain starts single sign-on in a new tab, so that this one keeps its drafts. */
export function signInAgain(): void {
  startSSO(audience === "tenants" ? (identity.value?.name ?? "") : "", { userCode: undefined, newTab: true }).catch((error: Error) => {
    resuming.value = error.message;
  });
}

function Methods({ device }: { device: boolean }) {
  if (resuming.value === true) {
    return <Waiting />;
  }
  const offersSSO = device || identity.value === undefined || identity.value.session !== undefined;
  return (
    <>
      {resuming.value && <Notice tone="bad">{resuming.value}</Notice>}
      {offersSSO && <SSOForm key={device} device={device} />}
      {offersSSO && !device && <p class="or quiet small">or</p>}
      {!device && <KeyForm />}
    </>
  );
}

function SSOForm({ device }: { device: boolean }) {
  const again = device ? undefined : identity.value;
  const tenant = useSignal(again?.name ?? (param("tenant") || lastTenant()));
  const code = useSignal("");
  const submit = (event: Event) => {
    event.preventDefault();
    const name = audience === "tenants" ? tenant.value.trim().toLowerCase() : "";
    if (audience === "tenants" && !/^[a-z0-9]([a-z0-9-]*[a-z0-9])?$/.test(name)) {
      resuming.value = "Enter your tenant's name, such as acme. It has only letters, digits and hyphens.";
      return;
    }
    startSSO(name, { userCode: device ? code.value : undefined, newTab: again !== undefined }).catch((error: Error) => {
      resuming.value = error.message;
    });
  };
  return (
    <form class="stack" onSubmit={submit}>
      {device && (
        <Notice tone="warn">
          The device gets all of your access. Enter only a code from a <code>flotilla login</code> that you started yourself, never one that
          someone sent you.
        </Notice>
      )}
      {audience === "tenants" && again === undefined && (
        <TextField label="Tenant" value={tenant} required maxLength={63} placeholder="Your organization's account name" />
      )}
      {device && <TextField label="Code from the terminal" value={code} required maxLength={40} placeholder="XXXX-XXXX-XXXX-XXXX" />}
      <button type="submit" class="primary">
        Continue with single sign-on
      </button>
    </form>
  );
}

function KeyForm() {
  const problem = useSignal<string | undefined>(undefined);
  const busy = useSignal(false);
  const submit = async (event: SubmitEvent & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    if (busy.value) {
      return;
    }
    busy.value = true;
    resuming.value = false;
    try {
      await signIn(String(new FormData(event.currentTarget).get("credential")));
    } catch (error) {
      problem.value = error instanceof Error ? error.message : String(error);
    }
    busy.value = false;
  };
  return (
    <form class="stack" onSubmit={submit}>
      <label class="field">
        {audience === "tenants" ? "API key" : "Operator token"}
        <input
          name="credential"
          type="password"
          required
          autocomplete="off"
          placeholder={audience === "tenants" ? "flk_…" : "flo_…"}
          ref={identity.value === undefined ? focused : null}
        />
      </label>
      {problem.value !== undefined && <Notice tone="bad">{problem.value}</Notice>}
      <button type="submit" aria-busy={busy.value}>
        Sign in
      </button>
      <p class="quiet small">
        {audience === "tenants" ? "The key" : "The token"} is kept only in this tab's memory.{" "}
        <code>flotilla {audience === "operators" && "operator "}console</code> prints a sign-in link that is valid for 15 minutes.
      </p>
    </form>
  );
}

function focused(input: HTMLInputElement | null): void {
  input?.focus();
}
