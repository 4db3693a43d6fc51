"""Service registration and discovery."""

from __future__ import annotations

import asyncio
import bisect
import contextlib
import dataclasses
import secrets
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias

from ._calls import Caller, RetryLoop
from ._compression import COMPRESSION
from ._errors import FlotillaError, LostError, NotFoundError
from ._handles import AsyncHeld, AsyncStream, Feed, open_stream, opens
from ._lease import AsyncLease, hold
from ._streams import Followed
from ._tasks import Interrupted, backoff, until
from ._tracing import leave_trace
from ._wire import Duration, Json, int_of, to_enum

Health: TypeAlias = Literal["passing", "warning", "critical"]


@dataclass(frozen=True, slots=True)
class Instance:
    """A registered instance of a service."""

    service: str
    id: str
    address: str
    port: int
    zone: str
    weight: int
    version: str
    metadata: Mapping[str, str]
    health: Health
    health_note: str
    doubtful: bool = False
    """Whether the instance is still listed after its lease expired, because too many leases expired at once."""


@dataclass(frozen=True, slots=True)
class ServiceInfo:
    """A service and its instance counts."""

    name: str
    instances: int
    healthy: int


class AsyncRegistration(AsyncHeld):
    """An instance that this process has registered.

    If its lease expires, it registers again automatically. The registration is lost if another client deregisters the
    instance or takes its ID.
    """

    instance: Instance

    def __init__(self, caller: Caller, instance: Instance, ttl: Duration, lease: AsyncLease) -> None:
        super().__init__(caller)
        self.instance = instance
        self._ttl = ttl
        self._lease = lease
        self._token = 0
        self._token_lease = lease  # differs from the newest lease until the instance has registered again
        self._mutex = asyncio.Lock()  # serializes requests, so that the last update wins

    async def set_health(self, health: Health, note: str = "") -> None:
        """Set the instance's health. The value is kept if the instance has to register again."""
        request = {**self._name, "health": _health(health), "note": note}
        async with self._mutex:
            self.check()
            before, self.instance = self.instance, dataclasses.replace(self.instance, health=health, health_note=note)
            try:
                await self._caller.write("RegistryService/SetHealth", {**request, "token": self._token})
            except FlotillaError as error:
                if isinstance(error, NotFoundError) and not await self._token_lease._is_alive():
                    return
                if not error.outcome_unknown:
                    self.instance = before
                raise

    def __repr__(self) -> str:
        return f"<Registration {self.instance.id!r} of {self.instance.service!r}>"

    @property
    def _name(self) -> Json:
        return {"service": self.instance.service, "id": self.instance.id}

    async def _register(self, details: Instance, request_id: str) -> None:
        rpc, lease = "RegistryService/RegisterInstance", self._lease.id
        async with self._mutex:
            request = {"instance": to_instance(details), "lease": lease, "formerToken": self._token}
            token = int_of(await self._caller.write(rpc, request, request_id), "token")
            if self.instance is not details:
                update = {"instance": to_instance(self.instance), "lease": lease, "token": token}
                await self._caller.write(rpc, update)
            self._token, self._token_lease = token, self._lease

    async def _keep(self) -> None:
        leave_trace()
        try:
            await until(self._stay_registered(), self._ended)
        except Interrupted:
            return
        except Exception as error:
            self._end(error if isinstance(error, FlotillaError) else FlotillaError(repr(error)))
            await self._lease._drop()

    async def _stay_registered(self) -> None:
        retries = RetryLoop(self._link, worked=True)
        while True:
            await self._wait_for_lease_end(retries)
            failures = 0
            while not await self._register_again(retries):
                failures += 1
                await self._tasks.sleep(backoff(failures))

    async def _wait_for_lease_end(self, retries: RetryLoop) -> None:
        """Return when the lease has ended. Raise if the registration ends before it."""
        lease = self._lease
        query = {**self._name, "token": self._token}
        ending = self._caller.wait_for(
            "RegistryService/AwaitInstance", query, lambda response: response.get("ended"), retries, idle=lease._ttl / 3
        )
        try:
            response = await until(ending, lease._ended)
        except Interrupted:
            return
        if await retries.retry(lease._is_alive):
            if response.get("replaced"):
                raise LostError("another process has registered with the same instance ID", "NAME_TAKEN")
            raise LostError("the instance was deregistered", "INSTANCE_NOT_FOUND")

    async def _register_again(self, retries: RetryLoop) -> bool:
        try:
            self._lease = await retries.retry(lambda: hold(self._caller, self._ttl, waiting=True))
            # All attempts share a request ID. Otherwise, a retry after a lost response looks like another process.
            details, request_id = self.instance, self._link.request_id()
            await retries.retry(lambda: self._register(details, request_id))
        except FlotillaError as error:
            if error.reason not in ("LEASE_NOT_FOUND", "INSTANCE_NOT_FOUND"):
                raise
            await self._lease._drop()
            return False
        return True

    async def _release(self, held: bool) -> None:
        try:
            if held:
                async with self._mutex:
                    await self._caller.write("RegistryService/DeregisterInstance", {**self._name, "token": self._token})
        except FlotillaError:
            self._tasks.spawn(self._lease._drop())
            raise
        await self._lease._drop()


class AsyncRegistry:
    """The services of a namespace."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @opens
    async def register(
        self,
        service: str,
        address: str,
        port: int = 0,
        *,
        id: str | None = None,
        zone: str = "",
        weight: int = 100,
        version: str = "",
        metadata: Mapping[str, str] | None = None,
        health: Health = "passing",
        ttl: Duration = 15,
    ) -> AsyncRegistration:
        """Register an instance until it is released. The default ID is random.

        If the process exits, the instance is removed after `ttl`.
        """
        _health(health)
        name = secrets.token_hex(8) if id is None else id
        instance = Instance(service, name, address, port, zone, weight, version, dict(metadata or {}), health, "")
        # A registration is not exclusive, so its lease needs no local deadline.
        lease = await hold(self._caller, ttl, waiting=True)
        tasks = lease._tasks
        try:
            registration = AsyncRegistration(self._caller, instance, ttl, lease)
            await registration._register(instance, self._caller.link.request_id())
        except BaseException:
            tasks.spawn(lease._drop())
            raise
        tasks.spawn(registration._keep())
        return registration

    async def resolve(
        self, service: str, *, healthy: bool = False, zone: str = "", metadata: Mapping[str, str] | None = None
    ) -> list[Instance]:
        """Return the instances of a service. With `healthy`, critical instances are omitted."""
        request = {"service": service, "healthy": healthy, "zone": zone, "metadata": metadata}
        return _instances(await self._caller.read("RegistryService/ResolveService", request))

    @opens
    async def watch(
        self, service: str, *, healthy: bool = False, zone: str = "", metadata: Mapping[str, str] | None = None
    ) -> AsyncStream[list[Instance]]:
        """Iterate over a service's instances, sorted by ID, initially and after each change.

        A slow reader gets the latest list. A changed health note may arrive only with the next other change.
        """
        # Differences apply only to a list that was read with the same filters, so the metadata is copied.
        request = {"service": service, "healthy": healthy, "zone": zone, "metadata": dict(metadata or {})}
        return await open_stream(self._caller, lambda feed: _follow(self._caller, request, feed))

    async def scan(self, prefix: str = "") -> AsyncIterator[ServiceInfo]:
        """Iterate over the services, sorted by name."""
        async for info in self._caller.pages("RegistryService/ListServices", "services", prefix):
            yield ServiceInfo(info["name"], int_of(info, "instances"), int_of(info, "healthy"))


class _Copy:
    """A watcher's copy of a service, to which it applies the server's differences."""

    def __init__(self) -> None:
        self.version: int | None = None  # None if the whole list must be read
        self.instances: list[Instance] = []  # Python sorts strings by code point, which is the server's byte order

    def is_behind(self, response: Json) -> bool:
        return "baseVersion" in response or int_of(response, "version") != self.version

    def apply(self, response: Json) -> bool:
        """Apply a whole list or a difference, and report whether the instances have changed."""
        changed = False
        if "baseVersion" not in response:
            self.instances, changed = _instances(response), True
        elif int_of(response, "baseVersion") == self.version:
            for removed in response.get("removedIds", ()):
                changed |= self._replace(removed, [])
            for instance in _instances(response):
                changed |= self._replace(instance.id, [instance])
        else:
            self.version = None
            return False
        self.version = int_of(response, "version")
        return changed

    def _replace(self, id: str, replacement: list[Instance]) -> bool:
        at = bisect.bisect_left(self.instances, id, key=lambda instance: instance.id)
        found = at < len(self.instances) and self.instances[at].id == id
        self.instances[at:at + found] = replacement
        return found or bool(replacement)


async def _follow(caller: Caller, request: Json, feed: Feed[list[Instance]]) -> None:
    """Apply each response as it arrives, so that a slow reader causes no backlog."""
    rpc, optional = "RegistryService/ResolveService", {"acceptChanges": True, "compression": COMPRESSION}
    copy = _Copy()
    response = await caller.read(rpc, request, optional)
    retries = RetryLoop(caller.link, worked=True)
    with contextlib.closing(Followed()) as followed:
        while True:
            if copy.apply(response):
                feed.replace(copy.instances.copy())
            if copy.version is None:
                followed.close()
                response = await retries.retry(lambda: caller.read(rpc, request, optional))
            else:
                query = {**request, "knownVersion": copy.version}
                response = await caller.wait_for(
                    rpc, query, copy.is_behind, retries, optional=optional, followed=followed
                )


def _health(health: Health) -> str | None:
    return to_enum(health, "health", "HEALTH_", "passing", "warning", "critical")


def to_instance(instance: Instance) -> Json:
    same = ("service", "id", "address", "port", "zone", "weight", "version", "metadata")
    fields = {name: getattr(instance, name) for name in same}
    return {**fields, "health": _health(instance.health), "healthNote": instance.health_note}


def _instances(response: Json) -> list[Instance]:
    return [
        Instance(
            service=instance.get("service", ""),
            id=instance["id"],
            address=instance.get("address", ""),
            port=int_of(instance, "port"),
            zone=instance.get("zone", ""),
            weight=int_of(instance, "weight") or 100,
            version=instance.get("version", ""),
            metadata=instance.get("metadata", {}),
            health=instance.get("health", "passing").removeprefix("HEALTH_").lower(),
            health_note=instance.get("healthNote", ""),
            doubtful="doubtful" in instance,
        )
        for instance in response.get("instances", ())
    ]
