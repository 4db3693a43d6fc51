import { type Instance, RegistryService } from "#sdk/gen/flotilla/v1/registry_pb.js";
import { type Polled, read, usePoll } from "../../poll.js";
import { stateOf, states, type Tally } from "./health.js";

export interface Group {
  readonly name: string;
  readonly instances: number;
  readonly tally: Tally;
}

export interface Service {
  readonly version: bigint;
  /** Sorted by health, worst first, and then by ID. */
  readonly instances: readonly Instance[];
  readonly tally: Tally;
  readonly zones: readonly Group[];
  readonly versions: readonly Group[];
  /** When the instances were fetched. */
  readonly at: number;
}

/** Added to the poll interval per instance, because after a change the node sends all instances (up to about 15,000). */
const instanceMs = 1;

/** useService checks every second whether a service has changed. The cost of the check does not depend on the service's size. */
export function useService(service: string): Polled<Service> {
  return usePoll<Service>(
    async (signal, last) => {
      const request = { service, ...(last && { knownVersion: last.version }) };
      const { version, instances } = await read(RegistryService.method.resolveService, request, signal);
      if (version === last?.version) {
        return last;
      }
      return {
        version,
        instances: states.flatMap((state) => instances.filter((instance) => stateOf(instance) === state)),
        tally: groupsOf(instances, () => "")[0]?.tally ?? {},
        zones: groupsOf(instances, ({ zone }) => zone),
        versions: groupsOf(instances, (instance) => instance.version),
        at: Date.now(),
      };
    },
    [service],
    { everyMs: ({ instances, at }) => Math.max(1000, at + instances.length * instanceMs - Date.now()) },
  );
}

/** groupsOf counts instances by a name, the largest group first. */
function groupsOf(instances: readonly Instance[], nameOf: (instance: Instance) => string): Group[] {
  const groups = new Map<string, { name: string; instances: number; tally: Tally }>();
  for (const instance of instances) {
    const [name, state] = [nameOf(instance), stateOf(instance)];
    const group = groups.get(name) ?? { name, instances: 0, tally: {} };
    group.instances++;
    group.tally[state] = (group.tally[state] ?? 0) + 1;
    groups.set(name, group);
  }
  return [...groups.values()].sort((a, b) => b.instances - a.instances || (a.name < b.name ? -1 : 1));
}
