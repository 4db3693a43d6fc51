import { type PushAttempt, PushService, PushState, type PushTarget } from "#sdk/gen/flotilla/v1/push_pb.js";
import { may } from "../../access.js";
import { api } from "../../session.js";
import { type Act, ask } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { Name } from "../../ui/values.js";

/** Longer than the server's limit for a test request. */
const testTimeoutMs = 40_000;

interface Props {
  readonly of: PushTarget;
  readonly onTested: (attempt: PushAttempt | undefined) => void;
}

/** PushActions shows the buttons that test, pause and resume a target, if the credential allows that. */
export function PushActions({ of: { queue, state, settings, version }, onTested }: Props) {
  if (!may("queue-push", queue) || !may("queue-receive", queue)) {
    return null;
  }
  const named = { queue, ifVersion: version };
  const url = <Name of={settings?.url ?? ""} max={200} />;
  const test: Act = {
    title: "Send a test request?",
    verb: "Send test",
    body: <p>The cluster sends one signed request to {url}. The test changes neither the queue nor the target's health.</p>,
    command: changeCommand("push test", [queue]),
    run: async ({ namespace }) => {
      onTested(undefined);
      const { attempt } = await api.unary(PushService.method.testPushTarget, { namespace, ...named }, { timeoutMs: testTimeoutMs });
      onTested(attempt);
      return attempt?.error ? undefined : "The target accepted the test.";
    },
  };
  const pause: Act = {
    title: "Pause the push target?",
    verb: "Pause",
    body: <p>No new requests are sent to {url}. Running requests finish, and messages wait in the queue.</p>,
    command: changeCommand("push pause", [queue]),
    said: "The push target is paused.",
    run: (scope) => api.unary(PushService.method.pausePushTarget, { ...scope, ...named }),
  };
  const resume: Act = {
    title: "Resume the push target?",
    verb: "Resume",
    body: <p>Waiting messages are sent to {url} at full concurrency. If your API key is revoked or expires, the target is paused.</p>,
    command: changeCommand("push resume", [queue]),
    said: "The push target has resumed.",
    run: (scope) => api.unary(PushService.method.resumePushTarget, { ...scope, ...named }),
  };
  const button = (act: Act) => (
    <button type="button" onClick={() => ask(act)}>
      {act.verb}
    </button>
  );
  return (
    <>
      {button(test)}
      {button(state === PushState.PAUSED || state === PushState.DISABLED ? resume : pause)}
      {(state === PushState.SLOWED || state === PushState.DOWN) && button({ ...resume, verb: "Resume now" })}
    </>
  );
}
