"""The commands of sdk/scenarios/jobs/control.txt that manage the queue."""

from dataclasses import replace
from datetime import timedelta
from typing import Any

from flotilla import GroupLimits, QueueGroup, QueuePause

from .tenant_scenario import done, listed


async def control(client: Any, sent: dict[str, Any], verb: str, name: str, value: str) -> object:
    """Return None for any other command."""
    queue, dead = client.queue("jobs"), client.queue("jobs/dead")
    match verb:
        case "group":
            sent[name] = await done(queue.send(name, group=value, attributes={"kind": "test"}))
            return "sent"
        case "try":
            return [message.text for message in await done(queue.receive())] or "nothing"
        case "pause":
            pause = await done(queue.pause(group=value or None, reason=name))
            return "already " * pause.already_paused + describe_pause(pause)
        case "unpause":
            return "was paused" if await done(queue.unpause(group=name or None)) else "was not paused"
        case "pauses":
            info = await done(queue.info())
            return f"{info.pause.reason if info.pause else 'none'}, {info.paused_groups} groups"
        case "groups":
            found = await done(queue.groups(int(name or 20)))
            return [*map(describe_group, found.groups), *["more"] * found.more]
        case "show":
            return describe_group(await done(queue.group(name)))
        case "overridden":
            return [describe_group(group) for group in await listed(queue.overridden_groups())]
        case "concurrency":
            return describe_limits(await done(queue.set_group_limits(name, in_flight_max=int(value))))
        case "rate":
            return describe_limits(await done(queue.set_group_limits(name, deliveries_per_second=float(value))))
        case "limit":
            if name:
                await done(queue.update(lambda settings: replace(settings, attempt_timeout=int(name))))
            return f"{((await done(queue.info())).settings.attempt_timeout or timedelta()).seconds} s"
        case "summary":
            summary = (await done(queue.job(sent[name].id))).summary
            return f"{summary.kind}, {summary.group}, {summary.arguments.decode()}, {summary.arguments_size} bytes"
        case "ends":
            error = (await done(queue.job(sent[name].id))).failures[0].error
            return f"{error[:7]}...{error[-6:]}"
        case "redrive":
            return f"{await done(dead.redrive(source=name))} moved"
    return None


def describe_group(group: QueueGroup) -> str:
    parts = [
        f"{group.name}: {group.ready} ready, {group.in_flight} in flight",
        "waiting" if group.oldest_at else "",
        describe_pause(group.pause) if group.pause else "",
        f"limited to {describe_limits(group.limits)}" if group.limits != GroupLimits() else "",
    ]
    return ", ".join(filter(None, parts))


def describe_pause(pause: QueuePause) -> str:
    return f"{'' if pause.id and pause.by and pause.at else 'incompletely '}paused: {pause.reason}"


def describe_limits(limits: GroupLimits) -> str:
    return f"{limits.in_flight_max} in flight, {limits.deliveries_per_second:g}/s"
