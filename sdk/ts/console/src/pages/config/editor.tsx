import { useSignal } from "@preact/signals";
import { useEffect, useMemo, useRef } from "preact/hooks";
import { encode } from "#sdk/bytes.js";
import { ConflictError } from "#sdk/errors.js";
import { type ConfigDocument, ConfigService, type GetConfigResponse } from "#sdk/gen/flotilla/v1/config_pb.js";
import { may, namespace } from "../../access.js";
import { clock, msOf } from "../../format.js";
import { usePoll } from "../../poll.js";
import { go, href } from "../../route.js";
import { api } from "../../session.js";
import { quoted, textOf } from "../../text.js";
import { ask } from "../../ui/act.js";
import { Author, type Authors } from "../../ui/author.js";
import { changeCommand } from "../../ui/command.js";
import { Conflict } from "../../ui/conflict.js";
import { Diff } from "../../ui/diff.js";
import { Card, Loaded, Notice } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { type Draft, keeper } from "./drafts.js";
import { Reach } from "./reach.js";
import { inOwnWords, readVersion } from "./read.js";

const contentTypes = ["application/json", "application/yaml", "application/toml", "text/plain"];

function editable(version: ConfigDocument | undefined): Pick<Draft, "original" | "crlf"> {
  const text = (version && textOf(version.body)) ?? "";
  return { original: text.replace(/\r\n?/g, "\n"), crlf: text.includes("\r\n") };
}

/** beginDraft opens the editor with a version, or empty. `newest` is the newest version shown on the page. */
export function beginDraft(name: string, from: ConfigDocument | undefined, newest: bigint): void {
  const { original, crlf } = editable(from);
  keeper(name)({
    text: original,
    original,
    crlf,
    contentType: from?.contentType ?? "application/json",
    comment: "",
    expected: newest,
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
  const dropping = useSignal(false);
  useEffect(() => area.current?.focus(), []);
  const typed = (field: "text" | "contentType" | "comment" | "percent") => (event: { currentTarget: { value: string } }) => {
    dropping.value = false;
    keep({ ...draft, [field]: event.currentTarget.value });
  };
  const overtaken = state.newestVersion > draft.expected || (state.newestVersion === 0n && draft.expected > 0n);
  const percent = draft.percent ?? String(state.rollout?.percent ?? 100);
  const allowed = may("config-publish", name);
  const cancel = () => {
    if (dropping.value || draft.text === draft.original) {
      keep(undefined);
    }
    dropping.value = true;
  };
  const review = (event: Event) => {
    event.preventDefault();
    publish(name, draft, state);
  };
  return (
    <div class={overtaken ? "columns" : undefined}>
      <Card title={draft.expected === 0n ? "First version" : `New version after ${draft.expected}`}>
        <form class="stack" onSubmit={review}>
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
          {!allowed && <Notice tone="warn">You do not have permission to publish this document.</Notice>}
          <div class="row end">
            <button type="button" class={dropping.value ? "danger" : undefined} onClick={cancel}>
              {dropping.value ? "Yes, discard my changes" : "Cancel"}
            </button>
            <button type="submit" class="primary" disabled={overtaken || !allowed}>
              Review and publish
            </button>
          </div>
        </form>
      </Card>
      {overtaken && <Overtaken {...props} />}
    </div>
  );
}

/** Overtaken shows a concurrent change and its author. The user must resolve the conflict before continuing. */
function Overtaken({ name, draft, state: { newestVersion }, authors }: EditorProps) {
  const polled = usePoll(async (signal) => ({ theirs: await readVersion(name, newestVersion, signal) }), [newestVersion], {
    everyMs: Number.POSITIVE_INFINITY,
  });
  const theirs = polled.value?.theirs;
  const after = useMemo(() => editable(theirs), [theirs]);
  const goOn = (text: string) => {
    keeper(name)({ ...draft, ...after, text, expected: newestVersion });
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
                {theirs.comment && [": ", <Name key="why" of={theirs.comment} max={200} />]}.
              </>
            )}
          </Conflict>
        )}
      </Loaded>
    </Card>
  );
}

function publish(name: string, draft: Draft, { rollout }: GetConfigResponse): void {
  const { contentType, comment, expected } = draft;
  const [keep, address] = [keeper(name), href("config", { name })];
  const text = draft.crlf ? draft.text.replaceAll("\n", "\r\n") : draft.text;
  const labels = rollout?.labels ?? {};
  const percent = Number(draft.percent ?? rollout?.percent ?? 100);
  const changed = percent !== (rollout?.percent ?? 100);
  const promote = changed && percent === 100 && Object.keys(labels).length === 0;
  const request = {
    ...{ namespace: namespace.value, name, body: encode(text), contentType, comment, expectedVersion: expected, promote },
    // An unchanged audience is sent too, because a cluster that is being upgraded does not keep it.
    ...((changed || rollout) && !promote && { rollout: { percent, labels } }),
    replacesRollout: rollout?.version ?? 0n,
  };
  const flags = {
    type: contentType,
    expect: String(expected),
    comment: comment || undefined,
    percent: changed && !promote && String(percent),
    "replaces-rollout": rollout && String(rollout.version),
    promote,
  };
  ask({
    title: (
      <>
        Publish <Name of={name} /> to <Reach of={{ labels, ...(percent < 100 && { percent }) }} />?
      </>
    ),
    verb: "Publish",
    body: (
      <>
        <Diff before={encode(draft.original)} after={encode(draft.text)} />
        {rollout && <Notice tone="warn">This replaces version {String(rollout.version)}, which is being rolled out.</Notice>}
      </>
    ),
    command: `printf %s ${quoted(text)} | ${changeCommand("config publish", [name, "-"], flags)}`,
    run: async (requestId) => {
      try {
        const { version, warnings } = await api.unary(ConfigService.method.publishConfig, { ...request, requestId });
        keep(undefined);
        go(address);
        return [`Version ${version} is published.`, ...warnings.map((warning) => `Warning: ${warning}.`)].join(" ");
      } catch (error) {
        if (error instanceof ConflictError) {
          return undefined; // the editor shows the conflict
        }
        throw inOwnWords(error);
      }
    },
  });
}
