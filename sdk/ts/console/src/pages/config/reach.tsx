import type { Rollout } from "#sdk/gen/flotilla/v1/config_pb.js";
import { Name } from "../../ui/values.js";

/** Reach describes a rollout's audience, such as 10 % of the clients with region=eu. */
export function Reach({ of: { percent, labels } }: { of: Pick<Rollout, "percent" | "labels"> }) {
  const needed = Object.entries(labels).map(([name, value]) => `${name}=${value}`);
  return (
    <>
      {percent === undefined ? "all" : `${percent} % of`} {needed.length === 0 ? "clients" : "clients with "}
      {needed.length > 0 && <Name of={needed.join(", ")} />}
    </>
  );
}
