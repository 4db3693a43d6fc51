import { useSignal } from "@preact/signals";
import { audience, identity, resuming, signIn, signOut } from "./session.js";
import { Dialog } from "./ui/dialog.js";
import { Notice, Waiting } from "./ui/page.js";

export function SignIn() {
  return (
    <main class="sign-in">
      <div class="card">
        <img src="icon.svg" alt="" width="44" height="44" />
        <h1>{audience === "tenants" ? "Sign in to Flotilla" : "Flotilla for operators"}</h1>
        {resuming.value === true ? <Waiting /> : <Form problem={resuming.value || undefined} />}
      </div>
      <a class="quiet small" href="licenses.txt">
        Licenses
      </a>
    </main>
  );
}

/** SignInAgain lies over the page, which keeps what was typed into it. */
export function SignInAgain() {
  return (
    <Dialog title="Sign in again">
      {/* It has the focus, so that somebody who goes on typing does not type into the field for the key. */}
      <p tabIndex={-1} autofocus>
        Your session as <strong>{identity.value?.name}</strong> has expired. This page and your unsaved changes have been kept.
      </p>
      <Form />
      <button type="button" onClick={signOut}>
        Sign out and discard drafts
      </button>
    </Dialog>
  );
}

function Form(props: { problem?: string | undefined }) {
  const problem = useSignal(props.problem);
  const busy = useSignal(false);
  const submit = async (event: SubmitEvent & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    if (busy.value) {
      return;
    }
    busy.value = true;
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
      <button type="submit" class="primary" aria-busy={busy.value}>
        Sign in
      </button>
      <p class="quiet small">
        Your credential is kept only in this tab's memory. <code>flotilla {audience === "operators" && "operator "}console</code> prints a
        sign-in link that is valid for 15 minutes.
      </p>
    </form>
  );
}

function focused(input: HTMLInputElement | null): void {
  input?.focus();
}
