import { count, counted } from "../../format.js";
import { here } from "../../route.js";
import { Command, command } from "../../ui/command.js";
import { Card, Empty, Loaded, Notice, Page, Stat, Stats } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { Dots, Overall } from "./health.js";
import { Instances } from "./instances.js";
import { type Group, type Service, useService } from "./use-service.js";

const groupsShown = 6;

export function ServiceDetails({ name }: { name: string }) {
  const service = useService(name);
  const { value } = service;
  return (
    <Page
      title={name}
      under={{ title: "Services", href: here({ name: undefined, from: undefined, find: undefined }) }}
      state={value && <Overall instances={value.instances.length} critical={value.tally.critical ?? 0} />}
    >
      <Loaded of={service}>
        {(found) =>
          found.instances.length === 0 ? (
            <Card>
              <Empty>No instance is registered under this name.</Empty>
            </Card>
          ) : (
            <>
              <Figures {...found} />
              <div class="columns">
                <Groups title="Zones" of={found.zones} unnamed="no zone" />
                <Groups title="Versions" of={found.versions} unnamed="no version" />
              </div>
              <Instances all={found.instances} />
              <Command text={command("service resolve", [name])} />
            </>
          )
        }
      </Loaded>
    </Page>
  );
}

function Figures({ instances, tally: { passing = 0, warning = 0, critical = 0, doubtful = 0 } }: Service) {
  return (
    <>
      {critical === instances.length && <Notice tone="bad">All instances are critical, so clients cannot use this service.</Notice>}
      {doubtful > 0 && (
        <Notice tone="warn">
          {counted(doubtful, "instance is", "instances are")} doubtful. Many leases expired together, which suggests a problem with the
          network. The service's settings keep these instances listed for now.
        </Notice>
      )}
      <Stats>
        <Stat label="Instances">{count(instances.length)}</Stat>
        <Stat label="Passing" tone={passing > 0 ? "good" : undefined}>
          {count(passing)}
        </Stat>
        <Stat label="Warning, still used" tone={warning > 0 ? "warn" : undefined}>
          {count(warning)}
        </Stat>
        <Stat label="Critical, excluded" tone={critical > 0 ? "bad" : undefined}>
          {count(critical)}
        </Stat>
      </Stats>
    </>
  );
}

/** Groups shows whether failures have a zone or a version in common. */
function Groups({ title, of, unnamed }: { title: string; of: readonly Group[]; unnamed: string }) {
  if (of.every(({ name }) => name === "")) {
    return null;
  }
  return (
    <Card title={title}>
      <ul class="service-groups" aria-label={title}>
        {of.slice(0, groupsShown).map(({ name, instances, tally }) => (
          <li key={name}>
            {name === "" ? <span class="quiet">{unnamed}</span> : <Name of={name} max={30} />} <Dots tally={tally} />{" "}
            <span class="number">
              {count(instances - (tally.critical ?? 0))} of {count(instances)} healthy
            </span>
          </li>
        ))}
      </ul>
      {of.length > groupsShown && <p class="quiet small">and {count(of.length - groupsShown)} more</p>}
    </Card>
  );
}
