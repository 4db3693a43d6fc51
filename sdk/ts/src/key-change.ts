import { base64Decode } from "@bufbuild/protobuf/wire";
import { type Data, encode, parse } from "./bytes.js";
import { invalid } from "./errors.js";

/** A message from a trigger. Keys and values are strings, unless they are not valid UTF-8. */
export interface KeyChange {
  /** The name of the trigger. */
  readonly trigger: string;
  /** A gap means that changes were compacted before they were sent. Read the prefix again to catch up. */
  readonly kind: "put" | "delete" | "expire" | "gap";
  /** The key that changed. For a gap, the trigger's prefix. */
  readonly key: Data;
  /** The revision of the change, or the first revision of a gap. */
  readonly revision: bigint;
  /** The last revision of a gap. */
  readonly lastRevision: bigint | undefined;
  /** The new value, or the last value of a deleted or expired key, if the message includes it. */
  readonly value: Data | undefined;
  /** True if the trigger includes values, but this value was too large or already compacted. */
  readonly valueOmitted: boolean;
}

type TextField = "trigger" | "key" | "key_base64" | "revision" | "last_revision" | "value" | "value_base64";
type Body = Partial<Record<TextField, string> & { kind: KeyChange["kind"]; value_omitted: boolean }>;

/** Decodes the body of a message from a trigger. Fails with `INVALID_FIELD` for any other message. */
export function parseKeyChange(body: Data): KeyChange {
  let cause: unknown;
  try {
    const { trigger, kind, revision, ...rest } = parse(encode(body)) as Body;
    if (trigger && kind && revision) {
      return {
        trigger,
        kind,
        key: rest.key ?? base64Decode(rest.key_base64 ?? ""),
        revision: BigInt(revision),
        lastRevision: rest.last_revision === undefined ? undefined : BigInt(rest.last_revision),
        value: rest.value_base64 === undefined ? rest.value : base64Decode(rest.value_base64),
        valueOmitted: rest.value_omitted ?? false,
      };
    }
  } catch (error) {
    cause = error;
  }
  throw invalid("the message is not from a trigger", "body", cause);
}
