import { useSignal } from "@preact/signals";
import type { QueueGroup } from "#sdk/gen/flotilla/v1/queue_control_pb.js";
import { type Queue, QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { api } from "../../session.js";
import { ActDialog } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { Fields, TextField } from "../../ui/form.js";
import { nameOf } from "./pause.js";

/** GroupLimitsForm replaces the overrides that the user saw. */
export function GroupLimitsForm({ queue: { name: queue, settings }, of: { name: group, limits } }: { queue: Queue; of: QueueGroup }) {
  const [concurrency, rate] = [useSignal(String(limits?.inFlightMax || "")), useSignal(String(limits?.deliveriesPerSecond || ""))];
  const [inFlightMax, deliveriesPerSecond] = [Number(concurrency.value), Number(rate.value)];
  const problem = !/^\d{0,7}$/.test(concurrency.value.trim())
    ? "The concurrency limit must be a whole number, up to 1,000,000."
    : /^(\d{0,6}|\d{0,6}\.\d+)$/.test(rate.value.trim())
      ? undefined
      : "The rate must be a number, such as 0.5 or 20, up to 100,000.";
  const request = { queue, group, inFlightMax, deliveriesPerSecond, ifLimits: limits ?? {} };
  const inherited = (limit: number | undefined) => (limit ? `The queue's: ${limit}` : "No limit");
  return (
    <ActDialog
      title={["Limits of ", nameOf({ queue, group })]}
      verb="Save limits"
      problem={problem}
      body={
        <>
          <p>These override the queue's limits per group. Clear a field to remove its override.</p>
          <Fields>
            {!settings?.fifo && <TextField label="Max in flight" value={concurrency} placeholder={inherited(settings?.groupInFlightMax)} />}
            <TextField label="Deliveries per second" value={rate} placeholder={inherited(settings?.groupDeliveriesPerSecond)} />
          </Fields>
        </>
      }
      command={changeCommand("queue set-limits", [queue, group], {
        "in-flight-max": String(inFlightMax),
        "deliveries-per-second": String(deliveriesPerSecond),
      })}
      said="The limits were saved."
      run={(scope) => api.unary(QueueService.method.setGroupLimits, { ...scope, ...request })}
    />
  );
}
