import { type Instance, RegistryService } from "#sdk/gen/flotilla/v1/registry_pb.js";
import { namespace } from "../../access.js";
import { type Polled, usePoll } from "../../poll.js";
import { api } from "../../session.js";
import { stateOf, states, type Tally } from "./health.js";

export interface Group {
  readonly name: string;
  readonly instances: number;
  readonly tally: Tally;
}

export interface Service {
  readonly version: bigint;
  /** The worst first, and those of one state by their ids. */
  readonly instances: readonly Instance[];
  readonly tally: Tally;
  readonly zones: readonly Group[];
  readonly versions: readonly Group[];
  /** When the instances were fetched. */
  readonly at: number;
}

/** After a change a node reads and sends all instances, up to some 15,000. The next time is this much later for each of them. */
const instanceMs = 1;

/** useService asks each second whether a service has changed, which costs the same however large it is. */
export function useService(service: string): Polled<Service> {
  return usePoll<Service>(
    async (signal, last) => {
      const request = { namespace: namespace.value, service, ...(last && { knownVersion: last.version }) };
      const { version, instances } = await api.unary(RegistryService.method.resolveService, request, { signal });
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
