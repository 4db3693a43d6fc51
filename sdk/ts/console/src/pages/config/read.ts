import { FlotillaError } from "#sdk/errors.js";
import { type ConfigDocument, ConfigService } from "#sdk/gen/flotilla/v1/config_pb.js";
import { namespace } from "../../access.js";
import { api } from "../../session.js";

/** readVersion is a version with its body; undefined for 0, and for one that is not kept. */
export async function readVersion(name: string, version: bigint, signal: AbortSignal): Promise<ConfigDocument | undefined> {
  if (version === 0n) {
    return undefined; // the server would take it for the one that is served
  }
  return (await api.unary(ConfigService.method.getConfig, { namespace: namespace.value, name, version }, { signal })).document;
}

/** inOwnWords is the refusal of a publication for a person: the server's words for a rollout that has changed are for programs. */
export function inOwnWords(error: unknown): unknown {
  const changed = error instanceof FlotillaError && error.reason === "ROLLOUT_DIFFERS";
  return changed ? new Error("The rollout has changed, so nothing was published. Close this dialog and review it.") : error;
}
