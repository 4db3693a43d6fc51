import { type Signal, useSignal } from "@preact/signals";
import type { ApiKeyLimits } from "#sdk/apikey.js";
import type { APIKey, APIKeyLimits } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { permissionOf } from "#sdk/permission.js";
import { counted, size } from "../../format.js";
import { Fields, TextField } from "../../ui/form.js";
import { Permissions } from "../../ui/permissions.js";
import { Name } from "../../ui/values.js";

const fields = [
  { name: "requestsPerSecond", flag: "requests_per_second", label: "Requests per second" },
  { name: "bytesPerSecond", flag: "bytes_per_second", label: "Bytes per second" },
  { name: "connectionsMax", flag: "connections_max", label: "Connections per node" },
] as const;

export interface LimitsForm {
  readonly typed: Readonly<Record<keyof ApiKeyLimits, Signal<string>>>;
  /** Only the edited limits, so that saving does not undo someone else's change: as a request field, and as values of `--limit`. */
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

/** Access shows everything that restricts a key, to its tenant and to operators. */
export function Access({ of: { permissions, allowList, keepsNamespaces, limits } }: { of: APIKey }) {
  return (
    <>
      <Permissions of={permissions.map(permissionOf)} />
      {keepsNamespaces && <div class="quiet small">cannot delete namespaces</div>}
      {limits && <div class="quiet small">up to {describeLimits(limits)}</div>}
      {allowList.length > 0 && (
        <div class="quiet small">
          only from <Name of={allowList.join(", ")} />
        </div>
      )}
    </>
  );
}

function describeLimits({ requestsPerSecond, bytesPerSecond, connectionsMax }: APIKeyLimits): string {
  return [
    requestsPerSecond && `${counted(requestsPerSecond, "request")}/s`,
    bytesPerSecond && `${size(bytesPerSecond)}/s`,
    connectionsMax && counted(connectionsMax, "connection"),
  ]
    .filter(Boolean)
    .join(", ");
}
