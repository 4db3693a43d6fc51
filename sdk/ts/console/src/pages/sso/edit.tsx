import { create } from "@bufbuild/protobuf";
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { type SSOProvider, SSOProviderSchema, SSOService } from "#sdk/gen/flotilla/v1/sso_pb.js";
import { api, audience } from "../../session.js";
import type { Act, Effect } from "../../ui/act.js";
import { Conflict } from "../../ui/conflict.js";
import type { Bound } from "../../ui/form.js";

/** The CLI command group that manages these settings. */
export const noun = audience === "tenants" ? "sso" : "operator sso";

export const readProvider = () => api.unary(SSOService.method.getSSOProvider, {});

/** The settings as they were read from the server. */
interface Stored {
  readonly provider?: SSOProvider | undefined;
  readonly version: bigint;
}

/** A FieldMerge returns a function that applies a concurrent change to one field of the draft, or undefined if the changes overlap. */
type FieldMerge = (base: SSOProvider | undefined, theirs: SSOProvider) => (() => void) | undefined;

/** mergeField merges the input whose stored value `read` returns. */
export function mergeField<T>(input: Bound<T>, read: (provider: SSOProvider | undefined) => T): FieldMerge {
  const same = (a: T, b: T) => JSON.stringify(a) === JSON.stringify(b);
  return (base, theirs) => {
    const [before, after, mine] = [read(base), read(theirs), input.value];
    if (same(mine, before)) {
      return () => (input.value = after);
    }
    return same(after, before) || same(after, mine) ? () => {} : undefined;
  };
}

/**
 * useEdit saves one part of the provider, such as a role. `describe` returns that part as text, or undefined if it does not exist.
 * Concurrent changes to other parts are kept. A concurrent change to the same part is shown as a conflict, which can be merged
 * if the two edits changed different `fields`.
 */
export function useEdit(seen: Stored, describe: (provider: SSOProvider) => string | undefined, fields: readonly FieldMerge[]) {
  const base = useSignal(seen);
  const conflicting = useSignal<(Stored & { readonly overSecret: boolean }) | undefined>(undefined);
  const sentSecret = useRef("");
  const textOf = (provider: SSOProvider | undefined) => provider && describe(provider);
  const resolve = () => {
    base.value = conflicting.value ?? base.value;
    conflicting.value = undefined;
  };
  const theirs = conflicting.value?.provider;
  const steps = fields.map((field) => (theirs && textOf(theirs) !== undefined ? field(base.value.provider, theirs) : undefined));
  const merge = () => {
    for (const step of steps) {
      step?.();
    }
    resolve();
  };
  // The conflict appears below the form, where the dialog's footer would hide it.
  const shown = useRef<HTMLDivElement>(null);
  useEffect(() => {
    shown.current?.scrollIntoView();
  }, [conflicting.value]);
  return {
    /** The stored provider that the draft is based on. */
    base: base.value.provider,
    /** The flag that makes a copied command fail after a concurrent change. */
    ifVersion: { "if-version": String(base.value.version) },
    unresolved: conflicting.value && "Nothing was saved yet. Resolve the conflict, then save again.",
    conflict: conflicting.value && (
      <div class="stack" ref={shown}>
        <Conflict
          original={textOf(base.value.provider) ?? ""}
          theirs={textOf(theirs)}
          mine=""
          mergeable={false}
          onResolve={resolve}
          onMerge={steps.every(Boolean) ? merge : undefined}
        >
          Someone else {textOf(theirs) === undefined ? "deleted" : "changed"} this while you were editing.
          {conflicting.value.overSecret && " If they set a new client secret, saving replaces it with yours."}
        </Conflict>
      </div>
    ),
    /** Returns the dialog's action. A new client secret cannot be read back, so it cannot show that a lost request was applied. */
    saving(change: (provider: SSOProvider) => SSOProvider, said: string, clientSecret = ""): Pick<Act, "applied"> & Effect {
      const wanted = () => textOf(change(base.value.provider ?? create(SSOProviderSchema)));
      const run = async () => {
        const { provider, version } = await readProvider();
        // The server never returns the secret, so any concurrent change may have replaced it.
        const overSecret = clientSecret !== "" && provider !== undefined && version !== base.value.version;
        if (overSecret || textOf(provider) !== textOf(base.value.provider)) {
          conflicting.value = { provider, version, overSecret };
          throw new Error("Nothing was saved yet.");
        }
        const request = { provider: change(provider ?? create(SSOProviderSchema)), clientSecret, ifVersion: version };
        sentSecret.current = clientSecret;
        return api.unary(SSOService.method.setSSOProvider, request);
      };
      return {
        said,
        run,
        applied: async () =>
          clientSecret === sentSecret.current &&
          wanted() !== textOf(base.value.provider) &&
          wanted() === textOf((await readProvider()).provider),
      };
    },
  };
}
