import type { Duration } from "@bufbuild/protobuf/wkt";
import type { Queue } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { count, msOf, span } from "../../format.js";
import { href } from "../../route.js";
import { Command, command } from "../../ui/command.js";
import { Card, Facts } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { lettersOf } from "./state.js";

/** time formats a duration, in milliseconds if it is under a second. */
export const time = (duration: Duration | undefined) =>
  duration && (msOf(duration) < 1000 ? `${Math.round(msOf(duration))} ms` : span(msOf(duration)));
const limit = (n: number | bigint | undefined) => (n ? count(n) : undefined);
export const pace = (perSecond: number | undefined) =>
  perSecond ? (perSecond >= 1 ? `${count(perSecond)} per second` : `one every ${span(1000 / perSecond)}`) : undefined;

/** Settings shows a queue's settings and its totals. Limits that are not set are left out. */
export function Settings({ queue }: { queue: Queue }) {
  const { settings, counts } = queue;
  return (
    <div class="columns">
      <Card title="Settings">
        <Facts
          of={{
            Order: settings?.fifo ? `FIFO${settings.stops ? "; a group stops at a failure" : ""}` : "by priority, fair across groups",
            "Visibility timeout": time(settings?.visibility) ?? "30 s",
            "Time limit per attempt": time(settings?.attemptTimeout),
            "Max deliveries": limit(settings?.deliveriesMax) ?? (queue.hasPushTarget ? "limited by the retry period" : "unlimited"),
            "Dead-letter queue": (
              <a href={href("queues", { name: lettersOf(queue) })}>
                <Name of={lettersOf(queue)} />
              </a>
            ),
            Retention: time(settings?.retention) ?? "forever",
            "Job retention": time(settings?.jobRetention),
            "Dedup window": time(settings?.dedupWindow) ?? "5 min",
            Delay: time(settings?.delay),
            "Max messages": limit(settings?.messagesMax),
            "Max in flight": limit(settings?.inFlightMax),
            "Delivery rate": pace(settings?.deliveriesPerSecond),
            "Max in flight per group": limit(settings?.groupInFlightMax),
            "Delivery rate per group": pace(settings?.groupDeliveriesPerSecond),
          }}
        />
      </Card>
      <Card title="Totals">
        <Facts
          of={{
            Sent: count(counts?.sent ?? 0),
            Delivered: count(counts?.delivered ?? 0),
            Acknowledged: count(counts?.acked ?? 0),
            Returned: count(counts?.returned ?? 0),
            "Dead-lettered": count(counts?.dead ?? 0),
            Expired: limit(counts?.expired),
            Canceled: limit(counts?.canceled),
          }}
        />
        <Command text={command("queue stats", [queue.name])} />
      </Card>
    </div>
  );
}
