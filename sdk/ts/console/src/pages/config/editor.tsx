import { useEffect, useMemo, useRef } from "preact/hooks";
import { encode } from "#sdk/bytes.js";
import { ConflictError } from "#sdk/errors.js";
import { type ConfigDocument, ConfigService, type GetConfigResponse } from "#sdk/gen/flotilla/v1/config_pb.js";
import { may } from "../../access.js";
import { clock, msOf } from "../../format.js";
import { never, usePoll } from "../../poll.js";
import { href } from "../../route.js";
import { api } from "../../session.js";
import { quoted, textOf } from "../../text.js";
import { Author, type Authors } from "../../ui/author.js";
import { changeCommand } from "../../ui/command.js";
import { Conflict } from "../../ui/conflict.js";
import { DraftButtons } from "../../ui/form.js";
import { Card, Loaded, Notice } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { type Draft, keeper } from "./drafts.js";
import { Reach } from "./reach.js";
import { readVersion, review } from "./read.js";

const contentTypes = ["application/json", "application/yaml", "application/toml", "text/plain"];

const endedNotice = "The rollout has ended since you started editing. Your draft keeps its percentage and labels.";

function editable(version: ConfigDocument | undefined): Pick<Draft, "original" | "crlf"> {
  const text = (version && textOf(version.body)) ?? "";
  return { original: text.replace(/\r\n?/g, "\n"), crlf: text.includes("\r\n") };
}

/** beginDraft opens the editor with a version, or empty. `state` is the state shown on the page. */
export function beginDraft(name: string, from: ConfigDocument | undefined, state?: GetConfigResponse): void {
  const { original, crlf } = editable(from);
  keeper(name)({
    text: original,
    original,
    crlf,
    contentType: from?.contentType ?? "application/json",
    comment: "",
    expected: state?.newestVersion ?? 0n,
    audience: state?.rollout,
  });
}

interface EditorProps {
  readonly name: string;
  readonly draft: Draft;
  readonly state: GetConfigResponse;
  readonly authors: Authors;
}

export function Editor(props: EditorProps) {
  const { name, draft, state } = props;
  const keep = keeper(name);
  const area = useRef<HTMLTextAreaElement>(null);
  useEffect(() => area.current?.focus(), []);
  const typed = (field: "text" | "contentType" | "comment" | "percent") => (event: { currentTarget: { value: string } }) => {
    keep({ ...draft, [field]: event.currentTarget.value });
  };
  const overtaken = state.newestVersion > draft.expected || (state.newestVersion === 0n && draft.expected > 0n);
  const percent = draft.percent ?? String(draft.audience?.percent ?? 100);
  const allowed = may("config-publish", name);
  const submit = (event: Event) => {
    event.preventDefault();
    publish(name, draft, state);
  };
  return (
    <div class={overtaken ? "columns" : undefined}>
      <Card title={draft.expected === 0n ? "First version" : `New version after ${draft.expected}`}>
        <form class="stack" onSubmit={submit}>
          <textarea
            ref={area}
            class="config-text"
            aria-label="Document content"
            value={draft.text}
            onInput={typed("text")}
            spellcheck={false}
            wrap="off"
          />
          <div class="row config-fields">
            <label class="field grow">
              Comment
              <input value={draft.comment} onInput={typed("comment")} maxLength={1024} dir="auto" />
            </label>
            <label class="field">
              Type
              <select value={draft.contentType} onChange={typed("contentType")}>
                {[...new Set([...contentTypes, draft.contentType])].map((type) => (
                  <option key={type}>{type}</option>
                ))}
              </select>
            </label>
            <label class="field">
              Rollout percentage
              <input type="number" required min={0} max={100} step="any" value={percent} onInput={typed("percent")} />
            </label>
          </div>
          {state.rollout && (
            <p class="quiet">
              It replaces version {String(state.rollout.version)}, which is served to <Reach of={state.rollout} />.
            </p>
          )}
          {draft.audience && !state.rollout && !overtaken && <Notice tone="warn">{endedNotice}</Notice>}
          {!allowed && <Notice tone="warn">You do not have permission to publish this document.</Notice>}
          <DraftButtons draft={draft} onDiscard={() => keep(undefined)} verb="Review and publish" disabled={overtaken || !allowed} />
        </form>
      </Card>
      {overtaken && <Overtaken {...props} />}
    </div>
  );
}

/** Overtaken shows a concurrent change and its author. The user must resolve the conflict before continuing. */
function Overtaken({ name, draft, state: { newestVersion, currentVersion, rollout }, authors }: EditorProps) {
  const load = (signal: AbortSignal) => Promise.all([newestVersion, currentVersion].map((version) => readVersion(name, version, signal)));
  const polled = usePoll(load, [newestVersion, rollout?.version], { everyMs: never });
  const [theirs, current] = polled.value ?? [];
  // The content of an aborted rollout must not be merged into the draft.
  const served = theirs?.aborted ? current : theirs;
  const after = useMemo(() => editable(served), [served]);
  const goOn = (text: string) => {
    keeper(name)({ ...draft, ...after, text, expected: newestVersion, audience: rollout ?? draft.audience });
    document.querySelector("textarea")?.focus();
  };
  return (
    <Card title="Edit conflict">
      <Loaded of={polled}>
        {() => (
          <Conflict original={draft.original} theirs={theirs && after.original} mine={draft.text} onResolve={goOn}>
            {theirs === undefined ? (
              "The document was deleted while you were editing."
            ) : (
              <>
                <strong>
                  <Author of={theirs.author} authors={authors} />
                </strong>{" "}
                published version {String(theirs.version)} at {theirs.publishTime && clock(msOf(theirs.publishTime))}
                {theirs.comment && [": ", <Name key="why" of={theirs.comment} max={200} />]}.{theirs.aborted && " Its rollout was aborted."}
              </>
            )}
          </Conflict>
        )}
      </Loaded>
    </Card>
  );
}

function publish(name: string, draft: Draft, { rollout, currentVersion }: GetConfigResponse): void {
  const { contentType, comment, expected, audience } = draft;
  const keep = keeper(name);
  const text = draft.crlf ? draft.text.replaceAll("\n", "\r\n") : draft.text;
  const labels = audience?.labels ?? {};
  const percent = Number(draft.percent ?? audience?.percent ?? 100);
  const toAll = percent === 100 && Object.keys(labels).length === 0;
  const request = {
    ...{ name, body: encode(text), contentType, comment, expectedVersion: expected },
    ...(toAll ? { promote: rollout !== undefined } : { rollout: { percent, labels } }),
    ...(rollout && { replacesRollout: rollout.version, ifRollout: rollout }),
  };
  const flags = {
    type: contentType,
    expect: String(expected),
    comment: comment || undefined,
    percent: !toAll && String(percent),
    label: labelFlags(labels),
    "replaces-rollout": rollout && String(rollout.version),
    promote: toAll && rollout !== undefined,
  };
  const notice = rollout ? `This replaces version ${rollout.version}, which is being rolled out.` : audience && endedNotice;
  review(name, currentVersion, request.body, {
    title: [
      "Publish ",
      <Name key="name" of={name} />,
      " to ",
      <Reach key="reach" of={{ labels, ...(percent < 100 && { percent }) }} />,
      "?",
    ],
    verb: "Publish",
    body: (
      <>
        {notice && <Notice tone="warn">{notice}</Notice>}
        {currentVersion > 0n && <p>Changes from version {String(currentVersion)}, which is served:</p>}
      </>
    ),
    command: `printf %s ${quoted(text)} | ${changeCommand("config publish", [name, "-"], flags)}`,
    next: href("config", { name }),
    run: async (scope) => {
      try {
        const { version, warnings } = await api.unary(ConfigService.method.publishConfig, { ...scope, ...request });
        keep(undefined);
        return [`Version ${version} is published.`, ...warnings.map((warning) => `Warning: ${warning}.`)].join(" ");
      } catch (error) {
        if (error instanceof ConflictError) {
          return undefined; // the editor shows the conflict
        }
        throw error;
      }
    },
  });
}

/** The CLI reads each `--label` as CSV if it has several equals signs. */
function labelFlags(labels: Readonly<Record<string, string>>): string[] {
  return Object.entries(labels).map(([name, value]) =>
    value.includes("=") ? `"${`${name}=${value}`.replaceAll('"', '""')}"` : `${name}=${value}`,
  );
}
