import { FlotillaError } from "#sdk/errors.js";
import { ConfigService, type Rollout } from "#sdk/gen/flotilla/v1/config_pb.js";
import { may, namespace } from "../../access.js";
import { usePoll } from "../../poll.js";
import { api } from "../../session.js";
import { ask } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { Diff } from "../../ui/diff.js";
import { Card, Loaded } from "../../ui/page.js";
import { Bar, Name } from "../../ui/values.js";
import { Reach } from "./reach.js";
import { readVersion } from "./read.js";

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

function endRollout({ name, rollout: { version }, current }: Props, promote: boolean): void {
  const named = { namespace: namespace.value, name };
  ask({
    title: [promote ? "Promote" : "Abort", ` version ${version} of `, <Name key="name" of={name} />, "?"],
    verb: promote ? "Promote to all clients" : "Abort rollout",
    ...(!promote && { confirm: name }),
    body: (
      <>
        <p>
          {promote
            ? `All clients get version ${version} immediately.`
            : `Its clients ${current === 0n ? "lose the document" : `return to version ${current}`}. Version ${version} stays in the history.`}
        </p>
        <Changes name={name} versions={promote ? [current, version] : [version, current]} />
      </>
    ),
    command: changeCommand("config rollout", [name], { promote, abort: !promote, "if-version": String(version) }),
    run: async (requestId) => {
      try {
        await api.unary(ConfigService.method.endRollout, { ...named, version, promote, requestId });
      } catch (error) {
        if (!(error instanceof FlotillaError && error.reason === "ROLLOUT_DIFFERS")) {
          throw error;
        }
        const now = await api.unary(ConfigService.method.getConfig, { ...named, withoutBody: true });
        const state = now.rollout
          ? `version ${now.rollout.version} is being rolled out`
          : `all clients get ${now.currentVersion === 0n ? "no document" : `version ${now.currentVersion}`}`;
        throw new Error(`Someone else has ended the rollout of version ${version}, and ${state}. Nothing was changed.`);
      }
      return `Version ${version} was ${promote ? "promoted" : "aborted"}.`;
    },
  });
}

function Changes({ name, versions }: { name: string; versions: readonly [bigint, bigint] }) {
  const polled = usePoll((signal) => Promise.all(versions.map((version) => readVersion(name, version, signal))), [], {
    everyMs: Number.POSITIVE_INFINITY,
  });
  const none = new Uint8Array();
  return <Loaded of={polled}>{([before, after]) => <Diff before={before?.body ?? none} after={after?.body ?? none} />}</Loaded>;
}
