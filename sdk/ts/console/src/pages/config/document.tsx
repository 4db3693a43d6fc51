import { type ConfigDocument, ConfigService, type GetConfigResponse } from "#sdk/gen/flotilla/v1/config_pb.js";
import { may, namespace } from "../../access.js";
import { usePoll } from "../../poll.js";
import { here, href, param } from "../../route.js";
import { api } from "../../session.js";
import { Author, type Authors, useAuthors } from "../../ui/author.js";
import { Pager } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Badge, Name, When } from "../../ui/values.js";
import { Clients } from "./clients.js";
import { draftOf } from "./drafts.js";
import { beginDraft, Editor } from "./editor.js";
import { RolloutCard } from "./rollout.js";
import { Version, versionIn } from "./version.js";

const versionsShown = 15;

export function Document({ name }: { name: string }) {
  const authors = useAuthors();
  const before = versionIn("before") ?? 0n;
  const polled = usePoll(
    async (signal) => {
      const named = { namespace: namespace.value, name };
      const [state, history] = await Promise.all([
        api.call(ConfigService.method.getConfig, { ...named, withoutBody: true }, { signal }),
        api.call(ConfigService.method.listConfigVersions, { ...named, before, limit: versionsShown }, { signal }),
      ]);
      return { state, history };
    },
    [before],
    { keep: true },
  );
  const draft = draftOf(name);
  const current = polled.value?.state.currentVersion;
  return (
    <Page
      title={name}
      under={{ title: "Configuration", href: href("config") }}
      state={current ? <Badge tone="good">version {String(current)} is served</Badge> : undefined}
    >
      <Loaded of={polled}>
        {({ state, history: { versions, more } }) => {
          const shown = versionIn("version") ?? state.rollout?.version ?? (state.currentVersion || state.newestVersion);
          if (draft !== undefined) {
            return <Editor name={name} draft={draft} state={state} authors={authors} />;
          }
          if (state.newestVersion === 0n) {
            return <Absent name={name} />;
          }
          return (
            <>
              {state.rollout && <RolloutCard name={name} rollout={state.rollout} current={state.currentVersion} />}
              <Clients name={name} />
              <div class="config-document">
                <Card flush title="Versions">
                  <ol class="config-versions">
                    {versions.map((version) => (
                      <Entry key={version.serial} version={version} state={state} shown={version.version === shown} authors={authors} />
                    ))}
                  </ol>
                  <Pager name="before" next={more ? String(versions.at(-1)?.version) : undefined} />
                </Card>
                <Version name={name} number={shown} state={state} others={versions} authors={authors} />
              </div>
            </>
          );
        }}
      </Loaded>
    </Page>
  );
}

function Entry(props: { version: ConfigDocument; state: GetConfigResponse; shown: boolean; authors: Authors }) {
  const { version, rollbackTo, aborted, comment, author, publishTime } = props.version;
  return (
    <li>
      <a href={here({ version: String(version), from: undefined, before: param("before") })} aria-current={props.shown || undefined}>
        <span class="row">
          <strong>Version {String(version)}</strong>
          {version === props.state.currentVersion && <Badge tone="good">served</Badge>}
          {version === props.state.rollout?.version && <Badge tone="busy">rolling out</Badge>}
          {aborted && <Badge tone="warn">aborted</Badge>}
          {rollbackTo > 0n && <Badge>rollback to {String(rollbackTo)}</Badge>}
        </span>
        {comment && <Name of={comment} max={120} />}
        <span class="quiet small">
          <When at={publishTime} /> by <Author of={author} authors={props.authors} />
        </span>
      </a>
    </li>
  );
}

function Absent({ name }: { name: string }) {
  return (
    <Card>
      <Empty>There is no such document.</Empty>
      {may("config-publish", name) && (
        <p class="config-centre">
          <button type="button" class="primary" onClick={() => beginDraft(name, undefined)}>
            Create it
          </button>
        </p>
      )}
    </Card>
  );
}
