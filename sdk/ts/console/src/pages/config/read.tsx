import { type ConfigDocument, ConfigService } from "#sdk/gen/flotilla/v1/config_pb.js";
import { read } from "../../poll.js";
import { type Act, ActDialog, openLoaded } from "../../ui/act.js";
import { Diff } from "../../ui/diff.js";

/** readVersion returns a version with its body, or undefined if the version is 0 or no longer retained. */
export async function readVersion(name: string, version: bigint, signal: AbortSignal): Promise<ConfigDocument | undefined> {
  if (version === 0n) {
    return undefined; // the server treats 0 as the currently served version
  }
  return (await read(ConfigService.method.getConfig, { name, version }, signal)).document;
}

/**
 * review confirms an action under the changes that clients will see, from one version to another version or to a new body. The action
 * cannot be confirmed until the changes are shown.
 */
export function review(name: string, from: bigint, to: bigint | Uint8Array, act: Act): void {
  const bodyOf = async (version: typeof to, signal: AbortSignal) =>
    typeof version === "bigint" ? ((await readVersion(name, version, signal))?.body ?? new Uint8Array()) : version;
  openLoaded(
    act.title,
    (signal) => Promise.all([bodyOf(from, signal), bodyOf(to, signal)]),
    ([before, after]) => <ActDialog {...act} body={[act.body, <Diff key="diff" before={before} after={after} />]} />,
  );
}
