"""The commands of the scenarios in sdk/scenarios/jobs."""

from typing import Any

from flotilla import QueueSettings, txn

from .control_scenario import control
from .rig import PATIENCE
from .tenant_scenario import done, listed


class JobCommands:
    """A base class for the scenario runner, which provides `client`, and the dictionary `kept`."""

    async def do_job(self, verb: str, name: str = "", value: str = "") -> object:
        queue, sent = self.client.queue("jobs"), self.kept.setdefault("sent", {})
        match verb:
            case "track":
                return await done(queue.configure(QueueSettings(job_retention=3600)))
            case "send":
                sent[name] = await done(queue.send(name, dedup_id=value or name))
                return "duplicate" if sent[name].duplicate else "sent"
            case "debounce":
                send = queue.send(name, unique_key="k", replace=True, delay=3600, max_wait=int(value) / 1000)
                sent[name] = await done(send)
                return "sent"
            case "get":
                if (job := await done(queue.job(sent[name].id))) is None:
                    return "nothing"
                parts = [job.state, f"{job.attempts} attempts", job.progress.decode(), *(f.error for f in job.failures)]
                return ", ".join(filter(None, parts))
            case "wait":
                return (await done(queue.wait_job(sent[name]))).result.decode()
            case "timeout":
                return await done(queue.wait_job(sent[name], timeout=0.05))
            case "list":
                names = {one.id: body for body, one in sent.items()}
                return [names[job.id] for job in await listed(queue.jobs(name))]
            case "retry":
                return await done(queue.retry_job(sent[name]))
            case "cancel":
                return await done(queue.cancel_job(sent[name]))
            case "start":
                [message] = await done(queue.receive(wait=PATIENCE, visibility=3600))
                self.kept[message.text] = message
                return f"{message.text}, {'tracked' if message.tracked else 'untracked'}"
            case "allowed":
                return f"{self.kept[name].attempt_timeout.total_seconds() / 3600:.0f} h"
        result = await control(self.client, sent, verb, name, value)
        return result or await self.work_on_job(verb, self.kept[name], value)

    async def work_on_job(self, verb: str, message: Any, value: str) -> None:
        match verb:
            case "progress":
                await done(message.report_progress(value))
            case "oversize":
                message.set_result(bytes((16 << 10) + 1))
            case "result":
                message.set_result(value)
            case "bury":
                await done(message.nack(dead_letter=True, reason=value))
            case "overflow":
                await done(message.nack(dead_letter=True, reason=f"first {'é' * 2000} last"))
            case "snooze":
                await done(message.snooze(int(value)))
            case "ack":
                message.set_result(value)
                await done(message.ack())
            case "commit":
                message.set_result(value)
                await done(self.client.transaction([txn.ack(message)]))
            case _:
                raise AssertionError(f"unknown command {verb}")
