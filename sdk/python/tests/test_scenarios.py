"""Runs the scenario files that all SDKs share, with the blocking client and with the asyncio client."""

import asyncio
import json
import unittest
from datetime import timedelta

import flotilla
from flotilla import QueueSettings, txn

from .expiry_scenario import ExpiryCommands
from .job_scenario import JobCommands
from .rig import NAMESPACE, PATIENCE, ROOT, node
from .tenant_scenario import TenantCommands, done, listed

OPTIONS = """
    if at start end limit from count ttl lease fence permits dedup unique until priority group delay every type expect
    version zone
""".split()


class Scenarios(unittest.TestCase):
    def test_the_blocking_client_passes_all_scenarios(self):
        self.follow_all(flotilla.Client)

    def test_asyncio(self):
        self.follow_all(flotilla.AsyncClient)

    def follow_all(self, kind):
        files = sorted((ROOT / "sdk" / "scenarios").rglob("*.txt"))
        self.assertTrue(files)
        for path in files:
            with self.subTest(path.name):
                client = kind(node().url, node().new_tenant(), namespace=NAMESPACE, timeout=PATIENCE)
                asyncio.run(asyncio.wait_for(self.follow(path, client), 2 * PATIENCE))

    async def follow(self, path, client):
        steps = []
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
            if line.startswith("="):
                steps[-1][2].append(line[1:].strip())
            elif line and not line.startswith("#"):
                steps.append((number, line, []))
        typist = Typist(client)
        try:
            for number, line, wanted in steps:
                self.assertEqual(await typist.type(line), wanted, f"{path.name}:{number}: {line}")
        finally:
            await done(client.close())


def describe(instances):
    return sorted(f"{instance.address}:{instance.port} {instance.health}" for instance in instances)


class Typist(ExpiryCommands, JobCommands, TenantCommands):
    """Runs scenario lines. The verb `put` calls `do_put`, and a return value of None means "done"."""

    def __init__(self, client):
        self.client = client
        self.kept = {}
        self.options = {}

    async def type(self, line):
        verb, *fields = line.split()
        words, self.options = [], {}
        if "as" in fields:
            *fields, _, self.options["as"] = fields
        for field in fields:
            name, equals, value = field.partition("=")
            if equals and name in OPTIONS:
                self.options[name] = value
            else:
                words.append(field)
        try:
            answer = await getattr(self, f"do_{verb}")(*words)
        except flotilla.FlotillaError as error:
            return [f"error {error.reason}"]
        return answer if isinstance(answer, list) else ["done" if answer is None else str(answer)]

    def number(self, name):
        value = self.options.get(name, "")
        return int(value) if value.isdigit() else None

    def named(self, option):
        return self.kept[self.options[option]] if option in self.options else None

    async def keep(self, call, answer=None):
        self.kept[self.options.get("as")] = await done(call)
        return answer

    # Keys

    async def do_put(self, key, value):
        condition, lock = self.options.get("if"), self.named("fence")
        put = self.client.kv.put(
            key,
            value,
            if_absent=condition == "absent",
            if_exists=condition == "exists",
            if_revision=self.number("if"),
            ttl=self.number("ttl"),
            lease=self.named("lease"),
            fence=lock and lock.fence,
        )
        return f"revision {await done(put)}"

    async def do_add(self, key, delta):
        total = await done(self.client.kv.add(key, int(delta), ttl=self.number("ttl"), if_exists="if" in self.options))
        return f"{total.value} at revision {total.revision}"

    async def do_get(self, key):
        entry = await done(self.client.kv.get(key, revision=self.number("at")))
        return f"{entry.text} at revision {entry.revision}, version {entry.version}" if entry else "nothing"

    async def do_ttl(self, key):
        lease = (await done(self.client.kv.get(key))).lease
        return (await done(self.client.leases.get(lease))).ttl.seconds if lease else "none"

    async def do_range(self, prefix=None, order=None):
        bounds = {name: self.options.get(name) for name in ("start", "end")}
        entries = self.client.kv.range(prefix, **bounds, limit=self.number("limit"), descending=order == "descending")
        return [f"{entry.key} {entry.text}" for entry in await listed(entries)]

    async def do_count(self, prefix):
        return await done(self.client.kv.count(prefix))

    async def do_swap(self, key, old, new):
        swapped = await done(self.client.transaction([txn.put(key, new)], when=[txn.Key(key).value == old]))
        return "done" if swapped else "not done"

    async def do_claim(self, key, value):
        put = txn.put(key, value, ttl=self.number("ttl"))
        claim = self.client.transaction([put], when=[txn.Key(key).absent], otherwise=[txn.get(key)])
        claimed = await done(claim)
        return "done" if claimed else claimed.results[0].text

    async def do_delete(self, key):
        return f"{await done(self.client.kv.delete(key, if_revision=self.number('if'))):d} removed"

    async def do_remove(self, prefix):
        return f"{await done(self.client.kv.delete_range(prefix))} removed"

    async def do_watch(self, prefix):
        stream = await done(self.client.kv.watch(prefix=prefix, from_revision=self.number("from")))
        changes = [await done(stream.poll(PATIENCE)) for _ in range(self.number("count"))]
        await done(stream.close())
        return [
            f"put {one.key} {one.entry.text}" if one.entry else f"{'expire' if one.expired else 'delete'} {one.key}"
            for one in changes
        ]

    async def do_compact(self, revision):
        await done(self.client.kv.compact(int(revision)))

    # Leases, locks and elections

    async def do_lease(self, seconds):
        await self.keep(self.client.leases.hold(timedelta(seconds=int(seconds))))

    async def do_release(self, name):
        await done(self.kept[name].release())

    async def do_keysof(self, name):
        return " ".join((await done(self.client.leases.get(self.kept[name].id))).keys)

    async def do_leases(self):
        return len(await listed(self.client.leases.ids()))

    async def do_loseleases(self):
        for lease in await listed(self.client.leases.ids()):
            await done(self.client.leases.revoke(lease))

    async def do_lock(self, name):
        return await self.keep(self.client.locks.acquire(name, lease=self.named("lease")), "held")

    async def do_trylock(self, name, how=None):
        lock = self.client.locks.acquire(name, wait=0, shared=how == "shared", permits=self.number("permits"))
        return await self.keep(lock, "held")

    async def do_line(self, name):
        acquire = self.client.locks.acquire
        waiting = asyncio.to_thread(acquire, name) if isinstance(self.client, flotilla.Client) else acquire(name)
        self.kept[self.options["as"]] = asyncio.create_task(waiting)
        while not (await done(self.client.locks.get(name))).waiter_count:
            await asyncio.sleep(0)
        return "waits"

    async def do_got(self, name):
        self.kept[name] = await self.kept[name]
        return "held"

    async def do_holders(self, name):
        lock = await done(self.client.locks.get(name))
        return f"{lock.holder_count} hold, {lock.waiter_count} wait" if lock else "0 hold, 0 wait"

    async def do_force(self, name):
        return f"{len(await done(self.client.locks.force_release(name)))} put out"

    async def do_lost(self, name):
        await done(self.kept[name].wait_lost(PATIENCE))
        return self.kept[name].lost.reason

    async def do_campaign(self, name, value):
        return await self.keep(self.client.elections.campaign(name, value), "leads")

    async def do_trycampaign(self, name, value):
        return await self.keep(self.client.elections.campaign(name, value, wait=0), "leads")

    async def do_proclaim(self, name, value):
        await done(self.kept[name].proclaim(value))

    async def do_leader(self, name):
        leader = await done(self.client.elections.leader(name))
        return leader.text if leader else "nobody"

    # Queues

    async def do_send(self, queue, body):
        send = self.client.queue(queue).send(
            body,
            delay=self.number("delay"),
            priority=self.number("priority"),
            group=self.options.get("group"),
            dedup_id=self.options.get("dedup"),
            unique_key=self.options.get("unique"),
            unique_until=self.options.get("until", "done"),
        )
        await self.keep(send)
        return "duplicate" if self.kept[self.options.get("as")].duplicate else "sent"

    async def do_sendall(self, queue, *bodies):
        return f"{sum(not sent.error for sent in await done(self.client.queue(queue).send_all(bodies)))} sent"

    async def do_receive(self, queue):
        for message in await done(self.client.queue(queue).receive(visibility=3600)):
            return await self.keep(message, f"{message.text}, delivery {message.deliveries}")
        return "nothing"

    async def do_ack(self, name):
        await done(self.kept[name].ack())

    async def do_nack(self, name):
        await done(self.kept[name].nack())

    async def do_bury(self, name, reason):
        await done(self.kept[name].nack(dead_letter=True, reason=reason))

    async def do_finish(self, name, target):
        message = self.kept[name]
        steps = [txn.ack(message), txn.put(target, message.body), txn.send(target, message.body)]
        await done(self.client.transaction(steps))

    async def do_peek(self, queue):
        return [message.text for message in await done(self.client.queue(queue).peek())]

    async def do_letters(self, queue):
        letters = await done(self.client.queue(queue).peek())
        return [f"{letter.text} from {letter.dead_from}, {letter.reason}" for letter in letters]

    async def do_queues(self, prefix):
        return [f"{queue.name} {queue.ready} ready" for queue in await listed(self.client.queues(prefix))]

    async def do_stats(self, queue):
        info = await done(self.client.queue(queue).info())
        return f"{info.ready} ready, {info.in_flight} in flight, {info.delayed} delayed"

    async def do_purge(self, queue):
        return f"{await done(self.client.queue(queue).purge())} removed"

    async def do_fifo(self, queue):
        await done(self.client.queue(queue).configure(QueueSettings(fifo=True)))

    async def do_deadafter(self, queue, deliveries, dead):
        settings = QueueSettings(deliveries_max=int(deliveries), dead_letter_queue=dead)
        await done(self.client.queue(queue).configure(settings))

    async def do_limit(self, queue, in_flight, rate):
        settings = QueueSettings(in_flight_max=int(in_flight), deliveries_per_second=float(rate))
        await done(self.client.queue(queue).configure(settings))

    async def do_redrive(self, queue):
        return f"{await done(self.client.queue(queue).redrive())} moved"

    async def do_revive(self, queue, name):
        await done(self.client.queue(queue).redrive_message(self.kept[name].id))

    async def do_look(self, queue, name):
        message = await done(self.client.queue(queue).message(self.kept[name].id))
        return f"{message.text}, {message.state}" if message else "nothing"

    async def do_postpone(self, queue, name):
        await done(self.client.queue(queue).reschedule(self.kept[name].id, delay=self.number("delay")))

    async def do_cancel(self, queue, name):
        await done(self.client.queue(queue).cancel(self.kept[name].id))

    # Schedules

    async def do_schedule(self, name, queue, body):
        every = timedelta(hours=int(self.options["every"].removesuffix("h")))
        await done(self.client.schedules.put(name, queue, body, every=every))

    async def do_run(self, name):
        await done(self.client.schedules.run(name))

    async def do_unschedule(self, name):
        await done(self.client.schedules.delete(name))

    async def do_pause(self, name):
        await done(self.client.schedules.pause(name))

    async def do_resume(self, name):
        await done(self.client.schedules.resume(name))

    async def do_schedules(self, prefix):
        schedules = await listed(self.client.schedules.scan(prefix))
        return [f"{schedule.name} to {schedule.queue}" + ", pauses" * schedule.paused for schedule in schedules]

    async def do_runs(self, name):
        return [
            ("sent" if run.message_id else "left out") + ", asked for" * run.manual + ", going on" * run.going
            for run in await done(self.client.schedules.runs(name))
        ]

    # Services

    async def do_register(self, service, address, port):
        await self.keep(self.client.registry.register(service, address, int(port), zone=self.options.get("zone", "")))

    async def do_health(self, name, health):
        await done(self.kept[name].set_health(health))

    async def do_resolve(self, service, which=None):
        resolve = self.client.registry.resolve(service, healthy=which == "healthy", zone=self.options.get("zone", ""))
        return describe(await done(resolve))

    async def do_found(self, service):
        stream = await done(self.client.registry.watch(service))
        while (instances := await done(stream.poll(PATIENCE))) == []:
            pass
        await done(stream.close())
        return describe(instances)

    async def do_services(self, prefix):
        services = await listed(self.client.registry.scan(prefix))
        return [f"{service.name} {service.instances} instance, {service.healthy} healthy" for service in services]

    # Configuration

    async def do_publish(self, name, body):
        how = {"content_type": self.options.get("type", "json"), "if_version": self.number("expect")}
        return f"version {await done(self.client.configs.publish(name, body, **how))}"

    async def do_rollback(self, name, version):
        return f"version {await done(self.client.configs.rollback(name, int(version)))}"

    async def do_config(self, name):
        if (document := await done(self.client.configs.get(name, version=self.number("version")))) is None:
            return "nothing"
        return f"{json.dumps(document.json(), separators=(',', ':'))} of version {document.version}"

    async def do_history(self, name):
        return [f"version {document.version}" for document in await listed(self.client.configs.history(name))]

    async def do_configs(self, prefix):
        return [f"{info.name} version {info.newest_version}" for info in await listed(self.client.configs.scan(prefix))]

    async def do_forget(self, name):
        return "done" if await done(self.client.configs.delete(name)) else "nothing"

    # Work groups

    async def do_work(self, group, partitions):
        numbers = []

        def work(partition):
            numbers.append(partition.number)
            return partition.wait_cancelled()

        worker = await done(self.client.work_groups.join(group, work, partitions=int(partitions)))
        while len(numbers) < int(partitions) and not await done(worker.wait(0.01)):
            await asyncio.sleep(0)
        await done(worker.close())
        return " ".join(map(str, sorted(numbers)))

    async def do_groups(self, prefix):
        groups = await listed(self.client.work_groups.scan(prefix))
        return [f"{group.name} {group.partitions} partitions, {group.workers} workers" for group in groups]

    async def do_dissolve(self, group):
        return "done" if await done(self.client.work_groups.delete(group)) else "nothing"
