import { useSignal } from "@preact/signals";
import { ConfigService, type Rollout } from "#sdk/gen/flotilla/v1/config_pb.js";
import { may } from "../../access.js";
import { api } from "../../session.js";
import { ActDialog, openDialog } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { TextField } from "../../ui/form.js";
import { Card, Notice } from "../../ui/page.js";
import { Bar, Name } from "../../ui/values.js";
import { Reach } from "./reach.js";
import { review } from "./read.js";

interface Props {
  readonly name: string;
  readonly rollout: Rollout;
  /** The version that clients outside the rollout get. */
  readonly current: bigint;
}

export function RolloutCard(props: Props) {
  const { name, rollout, current } = props;
  const tools = may("config-publish", name) && (
    <>
      <button type="button" class="destructive" onClick={() => endRollout(props, false)}>
        Abort…
      </button>
      <button type="button" onClick={() => openDialog(<Widen {...props} />)}>
        Widen…
      </button>
      <button type="button" class="primary" onClick={() => endRollout(props, true)}>
        Promote…
      </button>
    </>
  );
  return (
    <Card title="Rollout" tools={tools}>
      <p>
        <strong>Version {String(rollout.version)}</strong> is served to <Reach of={rollout} />. Other clients get{" "}
        {current === 0n ? "no document yet" : `version ${current}`}.
      </p>
      <Bar share={(rollout.percent ?? 100) / 100} />
    </Card>
  );
}

function Widen({ name, rollout }: Props) {
  const typed = useSignal(String(rollout.percent ?? 100));
  const percent = /^\d+(\.\d+)?$/.test(typed.value.trim()) ? Number(typed.value) : Number.NaN;
  const { version, labels } = rollout;
  return (
    <ActDialog
      title={[`Widen the rollout of version ${version} of `, <Name key="name" of={name} />]}
      verb="Set percentage"
      problem={percent <= 100 ? undefined : "The percentage must be a number from 0 to 100."}
      body={
        <>
          <TextField label="Rollout percentage" value={typed} hint={["It is now served to ", <Reach key="reach" of={rollout} />, "."]} />
          {percent < (rollout.percent ?? 100) && <Notice tone="warn">This narrows the rollout, so some clients lose this version.</Notice>}
        </>
      }
      command={changeCommand("config rollout", [name], { percent: String(percent), "if-version": String(version) })}
      said={`The rollout is now at ${percent} %.`}
      run={(scope) =>
        api.unary(ConfigService.method.setRollout, { ...scope, name, rollout: { version, percent, labels }, ifRollout: rollout })
      }
    />
  );
}

function endRollout({ name, rollout: { version }, current }: Props, promote: boolean): void {
  review(name, promote ? current : version, promote ? version : current, {
    title: [promote ? "Promote" : "Abort", ` version ${version} of `, <Name key="name" of={name} />, "?"],
    verb: promote ? "Promote to all clients" : "Abort rollout",
    ...(!promote && { confirm: name }),
    body: (
      <p>
        {promote
          ? `All clients get version ${version} immediately.`
          : `Its clients ${current === 0n ? "lose the document" : `return to version ${current}`}. Version ${version} stays in the history.`}
      </p>
    ),
    command: changeCommand("config rollout", [name], { promote, abort: !promote, "if-version": String(version) }),
    said: `Version ${version} was ${promote ? "promoted" : "aborted"}.`,
    run: (scope) => api.unary(ConfigService.method.endRollout, { ...scope, name, version, promote }),
  });
}
