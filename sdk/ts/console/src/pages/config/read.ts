import { FlotillaError } from "#sdk/errors.js";
import { type ConfigDocument, ConfigService } from "#sdk/gen/flotilla/v1/config_pb.js";
import { namespace } from "../../access.js";
import { api } from "../../session.js";

/** readVersion returns a version with its body, or undefined if the version is 0 or no longer retained. */
export async function readVersion(name: string, version: bigint, signal: AbortSignal): Promise<ConfigDocument | undefined> {
  if (version === 0n) {
    return undefined; // the server treats 0 as the currently served version
  }
  return (await api.unary(ConfigService.method.getConfig, { namespace: namespace.value, name, version }, { signal })).document;
}

/** inOwnWords rewords a publish error for the user, because the server's message about a changed rollout is aimed at API clients. */
export function inOwnWords(error: unknown): unknown {
  const changed = error instanceof FlotillaError && error.reason === "ROLLOUT_DIFFERS";
  return changed ? new Error("The rollout has changed, so nothing was published. Close this dialog and review it.") : error;
}
