import { type Signal, useSignal } from "@preact/signals";
import type { ApiKeyLimits } from "#sdk/apikey.js";
import type { APIKeyLimits } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { counted, size } from "../../format.js";
import { Fields, TextField } from "../../ui/form.js";

const fields = [
  { name: "requestsPerSecond", flag: "requests_per_second", label: "Requests per second" },
  { name: "bytesPerSecond", flag: "bytes_per_second", label: "Bytes per second" },
  { name: "connectionsMax", flag: "connections_max", label: "Connections per node" },
] as const;

export interface LimitsForm {
  readonly typed: Readonly<Record<keyof ApiKeyLimits, Signal<string>>>;
  /** Only the edited limits, so that saving does not undo someone else's change. It is undefined if there are none. */
  readonly changed: ApiKeyLimits | undefined;
  /** The edited limits as a request field, and as values of `--limit`. */
  readonly request: { limits?: Partial<Record<keyof ApiKeyLimits, bigint>> };
  readonly flags: string[];
  readonly problem: string | undefined;
}

export function useLimits(stored?: APIKeyLimits): LimitsForm {
  const typed = {
    requestsPerSecond: useSignal(String(stored?.requestsPerSecond || "")),
    bytesPerSecond: useSignal(String(stored?.bytesPerSecond || "")),
    connectionsMax: useSignal(String(stored?.connectionsMax || "")),
  };
  const invalid = fields.find(({ name }) => !/^\d{0,18}$/.test(typed[name].value.trim()));
  const edits = (invalid ? [] : fields)
    .map((field) => ({ ...field, value: BigInt(typed[field.name].value) }))
    .filter(({ name, value }) => value !== (stored?.[name] ?? 0n));
  return {
    typed,
    changed: edits.length > 0 ? Object.fromEntries(edits.map(({ name, value }) => [name, Number(value)])) : undefined,
    request: edits.length > 0 ? { limits: Object.fromEntries(edits.map(({ name, value }) => [name, value])) } : {},
    flags: edits.map(({ flag, value }) => `${flag}=${value}`),
    problem: invalid && `${invalid.label} must be a whole number.`,
  };
}

export function LimitFields({ of: { typed } }: { of: LimitsForm }) {
  return (
    <Fields>
      {fields.map(({ name, label }) => (
        <TextField key={name} label={label} value={typed[name]} placeholder="The tenant's limit" />
      ))}
    </Fields>
  );
}

export function describeLimits({ requestsPerSecond, bytesPerSecond, connectionsMax }: APIKeyLimits): string {
  return [
    requestsPerSecond && `${counted(requestsPerSecond, "request")}/s`,
    bytesPerSecond && `${size(bytesPerSecond)}/s`,
    connectionsMax && counted(connectionsMax, "connection"),
  ]
    .filter(Boolean)
    .join(", ");
}
