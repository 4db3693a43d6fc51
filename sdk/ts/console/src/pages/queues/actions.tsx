import { useSignal } from "@preact/signals";
import { encode } from "#sdk/bytes.js";
import { fromMessage } from "#sdk/errors.js";
import { type Queue, QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { may } from "../../access.js";
import { counted } from "../../format.js";
import { href } from "../../route.js";
import { api } from "../../session.js";
import { ActDialog, ask, openDialog, type Scope } from "../../ui/act.js";
import { changeCommand, commandWithValue } from "../../ui/command.js";
import { Fields, SelectField, TextField } from "../../ui/form.js";
import { Name } from "../../ui/values.js";
import { mayManage, togglePause } from "./pause.js";

export function QueueActions({ queue }: { queue: Queue }) {
  if (!may("queue-send", queue.name)) {
    return null;
  }
  return (
    <>
      {mayManage(queue.name) && (
        <>
          <button type="button" class="destructive" onClick={() => purge(queue, false)}>
            Purge…
          </button>
          <button type="button" class="destructive" onClick={() => purge(queue, true)}>
            Delete…
          </button>
          <button type="button" onClick={() => togglePause({ queue: queue.name }, queue.pause)}>
            {queue.pause ? "Unpause queue…" : "Pause queue…"}
          </button>
        </>
      )}
      <SendButton to={queue} />
    </>
  );
}

/** Without `to`, the form asks for the queue's name. */
export function SendButton({ to }: { to?: Queue }) {
  return (
    <button type="button" class="primary" onClick={() => openDialog(<SendForm to={to} />)}>
      Send message
    </button>
  );
}

function SendForm({ to }: { to: Queue | undefined }) {
  const [name, text, group, delay, priority] = [useSignal(""), useSignal(""), useSignal(""), useSignal(""), useSignal("0")];
  const [queue, body, seconds] = [to?.name ?? name.value.trim(), encode(text.value), delay.value.trim()];
  const send = async (scope: Scope) => {
    const message = { body, group: group.value, priority: Number(priority.value), ...(seconds && { delay: { seconds: BigInt(seconds) } }) };
    const request = { ...scope, queue, messages: [message] };
    const [result] = (await api.unary(QueueService.method.sendMessages, request)).results;
    if (result?.error) {
      throw fromMessage(result.error);
    }
    return `Message ${result?.id} was sent.`;
  };
  return (
    <ActDialog
      title={to ? ["Send a message to ", <Name key="name" of={queue} />] : "Send a message"}
      verb="Send"
      body={
        <>
          {!to && <TextField label="Queue" value={name} required hint="A queue is created with its first message." />}
          <TextField label="Body" value={text} rows={6} />
          <Fields>
            <TextField label="Group" value={group} placeholder="None" hint="Groups are served round-robin." />
            {!to?.settings?.fifo && (
              <>
                <TextField label="Delay in seconds" value={delay} placeholder="Queue default" />
                <SelectField label="Priority" value={priority} of={[..."0123456789"]} hint="9 is delivered first." />
              </>
            )}
          </Fields>
        </>
      }
      problem={/^\d{0,8}$/.test(seconds) ? undefined : "The delay must be a whole number of seconds, up to 365 days."}
      command={commandWithValue("queue send", queue, body, {
        group: group.value || undefined,
        delay: seconds !== "" && `${seconds}s`,
        priority: priority.value !== "0" && priority.value,
      })}
      run={send}
    />
  );
}

function purge({ name, ready, inFlight, delayed, dead }: Queue, remove: boolean): void {
  const held = ready + inFlight + delayed;
  ask({
    title: [remove ? "Delete " : "Purge ", <Name key="name" of={name} />, "?"],
    verb: remove ? "Delete queue" : "Purge queue",
    confirm: name,
    body: (
      <p>
        This deletes everything in the queue, currently <strong>{counted(held, "message")}</strong>, including delayed and in-flight
        messages. Its settings and any push target are {remove ? "deleted too" : "kept"}. {dead > 0n && "Its dead letters are kept. "}This
        cannot be undone.
      </p>
    ),
    command: changeCommand(remove ? "queue delete" : "queue purge", [name]),
    next: remove ? href("queues") : undefined,
    run: async (scope) => {
      // A backlog changes all the time, but a queue that was shown as empty must not lose messages.
      const { messages } = await api.unary(QueueService.method.purgeQueue, { ...scope, queue: name, remove, ifEmpty: held === 0n });
      return remove ? [<Name key="name" of={name} />, " was deleted."] : `${counted(messages, "message was", "messages were")} deleted.`;
    },
  });
}
