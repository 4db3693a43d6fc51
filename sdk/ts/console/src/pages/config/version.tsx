import { type ConfigDocument, ConfigService, type GetConfigResponse } from "#sdk/gen/flotilla/v1/config_pb.js";
import { may } from "../../access.js";
import { moment, msOf } from "../../format.js";
import { never, usePoll } from "../../poll.js";
import { go, here, param } from "../../route.js";
import { api } from "../../session.js";
import { textOf } from "../../text.js";
import { Author, type Authors } from "../../ui/author.js";
import { Command, changeCommand, command } from "../../ui/command.js";
import { Diff } from "../../ui/diff.js";
import { Card, Empty, Facts, Loaded, Notice } from "../../ui/page.js";
import { Value } from "../../ui/value.js";
import { Name } from "../../ui/values.js";
import { beginDraft } from "./editor.js";
import { readVersion, review } from "./read.js";

/** versionIn parses a version number from a URL parameter. */
export function versionIn(name: string): bigint | undefined {
  return /^[1-9]\d{0,17}$/.test(param(name)) ? BigInt(param(name)) : undefined;
}

interface VersionProps {
  readonly name: string;
  readonly number: bigint;
  readonly state: GetConfigResponse;
  /** The versions available for comparison. */
  readonly others: readonly ConfigDocument[];
  readonly authors: Authors;
}

/** Version shows one version of a document: its diff against another version, and its full content. */
export function Version({ name, number, state, others, authors }: VersionProps) {
  // Version numbers jump after a restore or a rewind. The other versions are listed newest first.
  const from = versionIn("from") ?? others.find(({ version, aborted }) => version < number && !aborted)?.version ?? number - 1n;
  const polled = usePoll((signal) => Promise.all([number, from].map((version) => readVersion(name, version, signal))), [number, from], {
    everyMs: never,
    keep: true,
  });
  return (
    <div class="page">
      <Loaded of={polled}>
        {([shown, earlier]) => {
          if (shown === undefined) {
            return (
              <Card>
                <Empty>This version is no longer available.</Empty>
              </Card>
            );
          }
          const acts = may("config-publish", name) && (
            <>
              {shown.version !== state.currentVersion && shown.version !== state.rollout?.version && (
                <button type="button" onClick={() => rollBack(shown, state)}>
                  Roll back to this
                </button>
              )}
              {textOf(shown.body) !== undefined && (
                <button type="button" class="primary" onClick={() => beginDraft(name, shown, state)}>
                  Edit
                </button>
              )}
            </>
          );
          const comparable = [...new Set([earlier?.version ?? [], others.map(({ version }) => version)].flat())]
            .filter((version) => version !== shown.version)
            .sort((a, b) => Number(b - a));
          const choice = (
            <label class="row small">
              Compared with
              <select
                value={String(earlier?.version ?? "")}
                onChange={(event) => go(here({ version: String(number), from: event.currentTarget.value }))}
              >
                {comparable.map((version) => (
                  <option key={version} value={String(version)}>
                    version {String(version)}
                  </option>
                ))}
              </select>
            </label>
          );
          return (
            <>
              <Card title={`Version ${shown.version}`} tools={acts}>
                <Facts
                  of={{
                    Published: shown.publishTime && moment(msOf(shown.publishTime)),
                    Author: <Author of={shown.author} authors={authors} />,
                    Type: <Name of={shown.contentType} />,
                    Comment: shown.comment && <Name of={shown.comment} max={1024} />,
                  }}
                />
                {earlier !== undefined && (
                  <>
                    {choice}
                    <Diff before={earlier.body} after={shown.body} />
                  </>
                )}
              </Card>
              <Card title="Full document">
                <Value of={shown.body} name={name} />
                <Command text={command("config get", [name], { version: String(shown.version) })} />
              </Card>
            </>
          );
        }}
      </Loaded>
    </div>
  );
}

function rollBack({ name, version, body }: ConfigDocument, { newestVersion, currentVersion, rollout }: GetConfigResponse): void {
  const promote = rollout !== undefined;
  const request = { name, version, expectedVersion: newestVersion, replacesRollout: rollout?.version ?? 0n, promote };
  review(name, currentVersion, body, {
    title: `Roll back to version ${version}?`,
    verb: "Roll back",
    body: (
      <>
        {rollout && <Notice tone="warn">This ends the rollout of version {String(rollout.version)}.</Notice>}
        <p>
          This publishes a new version of <Name of={name} /> to all clients immediately, with these changes:
        </p>
      </>
    ),
    command: changeCommand("config rollback", [name, String(version)], {
      expect: String(newestVersion),
      "replaces-rollout": rollout && String(rollout.version),
      promote,
    }),
    next: here({ version: undefined, from: undefined, before: undefined }),
    run: async (scope) => {
      const made = await api.unary(ConfigService.method.rollbackConfig, { ...scope, ...request });
      return `Version ${version} was republished as version ${made.version}.`;
    },
  });
}
