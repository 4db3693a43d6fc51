import { RegistryService, type ServiceInfo } from "#sdk/gen/flotilla/v1/registry_pb.js";
import { namespace } from "../../access.js";
import { count } from "../../format.js";
import { here, param } from "../../route.js";
import { api } from "../../session.js";
import { command } from "../../ui/command.js";
import { type Column, Filter, Pager, shownPrefix, Table, useListing } from "../../ui/list.js";
import { Card, Empty, Loaded, Page, Stat, Stats } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { Dots, Overall } from "./health.js";

const actions = ["service-resolve"] as const;

export function ServiceList() {
  const listed = useListing(actions, (window, signal) =>
    api.unary(RegistryService.method.listServices, { namespace: namespace.value, ...window }, { signal }),
  );
  return (
    <Page
      title="Services"
      lead={`Services registered in namespace ${namespace.value}. Live instances count as healthy unless their status is critical.`}
      tools={<Filter label="Filter by name prefix" actions={actions} />}
    >
      <Loaded of={listed}>
        {({ services, more }) => (
          <>
            {services.length > 0 && <Totals services={services} partial={more || param("after") !== ""} />}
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
              <Pager next={more ? services.at(-1)?.name : undefined} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Totals({ services, partial }: { services: readonly ServiceInfo[]; partial: boolean }) {
  const sum = (of: "instances" | "healthy") => services.reduce((n, service) => n + service[of], 0);
  const down = services.filter(({ instances, healthy }) => instances > 0 && healthy === 0).length;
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
