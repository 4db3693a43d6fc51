import { RegistryService, type ServiceInfo } from "#sdk/gen/flotilla/v1/registry_pb.js";
import { namespace } from "../../access.js";
import { count } from "../../format.js";
import { read } from "../../poll.js";
import { here, param } from "../../route.js";
import { command } from "../../ui/command.js";
import { type Column, Filter, Pager, pageSize, shownPrefix, Table, useListing } from "../../ui/list.js";
import { Card, Empty, Loaded, Page, Stat, Stats } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { Dots, Overall } from "./health.js";

const actions = ["service-resolve"] as const;

interface Listed {
  readonly services: readonly ServiceInfo[];
  readonly next: string | undefined;
}

export function ServiceList() {
  const listed = useListing<Listed>(actions, async (window, signal, last) => {
    const { services, more } = await read(RegistryService.method.listServices, window, signal);
    const next = more ? services.at(-1)?.name : undefined;
    // The server forgets a service with its last instance, unless it has settings. That is when it matters most.
    const vanished = (last?.services ?? [])
      .filter(({ name }) => (next === undefined || name < next) && !services.some((listed) => listed.name === name))
      .map((service) => ({ ...service, instances: 0, healthy: 0 }));
    return { services: [...services, ...vanished.slice(0, pageSize)].sort((a, b) => (a.name < b.name ? -1 : 1)), next };
  });
  return (
    <Page
      title="Services"
      lead={`Services registered in namespace ${namespace.value}. Live instances count as healthy unless their status is critical. A service without instances is listed only if it has settings, or if it had instances while this page was open.`}
      tools={<Filter label="Filter by name prefix" actions={actions} />}
    >
      <Loaded of={listed}>
        {({ services, next }) => (
          <>
            {services.length > 0 && <Totals services={services} partial={next !== undefined || param("after") !== ""} />}
            <Card flush>
              {services.length > 0 ? (
                <Table label="Services" rows={services} keyOf={({ name }) => name} columns={columns} />
              ) : shownPrefix(actions) === "" && param("after") === "" ? (
                <Empty command={`${command("service register", ["orders"], { port: "8080" })} -- sleep 60`}>
                  No service is registered.
                </Empty>
              ) : (
                <Empty>No service matches.</Empty>
              )}
              <Pager next={next} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Totals({ services, partial }: { services: readonly ServiceInfo[]; partial: boolean }) {
  const sum = (of: "instances" | "healthy") => services.reduce((n, service) => n + service[of], 0);
  const down = services.filter(({ healthy }) => healthy === 0).length;
  const failing = sum("instances") - sum("healthy");
  const note = partial && "on this page";
  return (
    <Stats>
      <Stat label="Services" note={note}>
        {count(services.length)}
      </Stat>
      <Stat label="Services down" tone={down > 0 ? "bad" : undefined} note={note}>
        {count(down)}
      </Stat>
      <Stat label="Healthy instances" note={note}>
        {count(sum("healthy"))}
      </Stat>
      <Stat label="Failing instances" tone={failing > 0 ? "warn" : undefined} note={note}>
        {count(failing)}
      </Stat>
    </Stats>
  );
}

const columns: readonly Column<ServiceInfo>[] = [
  {
    title: "Service",
    cell: ({ name }) => (
      <a href={here({ name })}>
        <Name of={name} max={48} />
      </a>
    ),
  },
  { title: "State", cell: ({ instances, healthy }) => <Overall instances={instances} critical={instances - healthy} /> },
  {
    title: "Instances",
    minor: true,
    cell: ({ instances, healthy }) => <Dots tally={{ passing: healthy, critical: instances - healthy }} />,
  },
  { title: "Healthy", number: true, cell: ({ instances, healthy }) => `${count(healthy)} of ${count(instances)}` },
];
