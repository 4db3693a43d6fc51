"""The client."""

from __future__ import annotations

import copy
import os
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from types import TracebackType
from typing import TypeVar
from urllib.parse import urlsplit

from ._calls import Caller, Shared, State
from ._config import AsyncConfigs
from ._direct import any_thread
from ._errors import invalid
from ._http import Settings, checked_credential
from ._kv import AsyncKV
from ._lease import AsyncLeases
from ._lock import AsyncElections, AsyncLocks
from ._push_targets import AsyncPushTargets
from ._queue import AsyncQueue, QueueInfo, queue_info
from ._rate_limit import Limit
from ._rate_limiter import AsyncRateLimiter
from ._registry import AsyncRegistry
from ._schedule import AsyncSchedules
from ._tenant import AsyncTenant
from ._tracing import Tracing, checked_tracing
from ._transaction import transact
from ._triggers import AsyncTriggers
from ._txn_types import Condition, Operation, Result
from ._typed import AsyncTypedKV
from ._wire import Duration, Fence, to_seconds
from ._workgroup import AsyncWorkGroups

T = TypeVar("T")

_TIMEOUT_SECONDS_MIN = 0.001


class AsyncClient:
    """A client for one namespace. Create one client, share it, and close it at shutdown."""

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        api_key: str | Callable[[], str] | None = None,
        *,
        namespace: str = "default",
        timeout: Duration = 10,
        tls: ssl.SSLContext | None = None,
        watches_max: int = 10_000,
        serverless: bool = False,
        keep_url_order: bool = False,
        hide_process: bool = False,
        tracing: Tracing | None = None,
    ) -> None:
        """Create a client. It connects on the first call.

        :param url: the API address, or several node addresses as a list or comma-separated string. Defaults to
            $FLOTILLA_API_URL, or http://127.0.0.1:7700 if that is not set. The client starts at the first address.
            After a second, it moves to a random node in the same region. It uses other regions only for failover.
        :param api_key: an API key, a token, or a non-blocking function that returns the current credential. Several
            threads can call that function at once. Defaults to $FLOTILLA_API_KEY.
        :param timeout: the timeout of a call, including retries.
        :param tls: the SSL context for HTTPS. The default trusts the system's certificate authorities.
        :param watches_max: the maximum number of open key watches.
        :param serverless: for processes that are frozen between invocations. Calls then leave no timer or probe
            behind. Locks, leases, watches and consumers still run in the background until you end them.
        :param keep_url_order: stay at the first address until it fails, and then use the others in order. `serverless`
            implies it.
        :param hide_process: do not send the host name, process ID and script name with locks and campaigns.
        :param tracing: propagates trace context in calls and queue messages.
        """
        urls = _urls(os.environ.get("FLOTILLA_API_URL") or "http://127.0.0.1:7700" if url is None else url)
        if tls is None:
            secure = any(address.lower().startswith("https:") for address in urls)
            tls = ssl.create_default_context() if secure else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        elif not hasattr(tls, "wrap_bio"):  # gevent replaces the class, so isinstance can fail
            raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}")
        tracing = checked_tracing(tracing)
        credential = _credential(api_key)
        shared = Shared(Settings(urls, credential, tls, watches_max, serverless, hide_process, tracing, keep_url_order))
        self._caller = Caller(shared, _namespace(namespace), to_seconds(timeout, "timeout", _TIMEOUT_SECONDS_MIN))

    @property
    def kv(self) -> AsyncKV:
        return AsyncKV(self._caller)

    @property
    def leases(self) -> AsyncLeases:
        return AsyncLeases(self._caller)

    @property
    def locks(self) -> AsyncLocks:
        return AsyncLocks(self._caller)

    @property
    def elections(self) -> AsyncElections:
        return AsyncElections(self._caller)

    @property
    def configs(self) -> AsyncConfigs:
        return AsyncConfigs(self._caller)

    @property
    def registry(self) -> AsyncRegistry:
        return AsyncRegistry(self._caller)

    @property
    def schedules(self) -> AsyncSchedules:
        return AsyncSchedules(self._caller)

    @property
    def work_groups(self) -> AsyncWorkGroups:
        return AsyncWorkGroups(self._caller)

    @property
    def push_targets(self) -> AsyncPushTargets:
        return AsyncPushTargets(self._caller)

    @property
    def triggers(self) -> AsyncTriggers:
        return AsyncTriggers(self._caller)

    @property
    def tenant(self) -> AsyncTenant:
        return AsyncTenant(self._caller)

    def typed_kv(self, kind: type[T]) -> AsyncTypedKV[T]:
        """Return a view of the keys that stores a dataclass or a Pydantic model as JSON."""
        return AsyncTypedKV(self._caller, kind)

    def rate_limiter(
        self, rate: int, period: Duration = 1, *, burst: int | None = None, fail_open: bool = False
    ) -> AsyncRateLimiter:
        """Return a rate limiter. There is nothing to create on the server.

        :param rate: the number of tokens that a bucket gains per period, at an even pace.
        :param period: from 1 millisecond to 366 days.
        :param burst: the number of tokens in a full bucket. Defaults to `rate`.
        :param fail_open: make `check` allow a request if the cluster is unavailable, unless the client knows that the
            bucket is empty. If the API key or the tenant is throttled, it denies the request. The check waits for at
            most a second. Other errors are still raised. See `RateLimitResult.failed_open` and `throttled`.
        """
        return AsyncRateLimiter(self._caller, Limit.of(rate, period, burst), fail_open)

    def queue(self, name: str) -> AsyncQueue:
        return AsyncQueue(self._caller, name)

    async def queues(self, prefix: str = "") -> AsyncIterator[QueueInfo]:
        """Iterate over the queues, sorted by name."""
        async for queue in self._caller.pages("QueueService/ListQueues", "queues", prefix):
            yield queue_info(queue)

    @any_thread
    async def transaction(
        self,
        then: Iterable[Operation] = (),
        *,
        when: Iterable[Condition] = (),
        otherwise: Iterable[Operation] = (),
        fence: Fence | None = None,
        request_id: str | None = None,
    ) -> Result:
        """Atomically run `then` if all conditions in `when` are true, or `otherwise` if not. See `flotilla.txn`."""
        return await transact(self._caller, when, then, otherwise, fence, request_id)

    def namespace(self, name: str) -> AsyncClient:
        """Return a view of this client for another namespace. Views share connections, and close together."""
        return self._view(Caller(self._caller.shared, _namespace(name), self._caller.timeout))

    def with_timeout(self, timeout: Duration) -> AsyncClient:
        """Return a view of this client with a different call timeout."""
        return self._view(self._caller.within(to_seconds(timeout, "timeout", _TIMEOUT_SECONDS_MIN)))

    async def create_namespace(self, name: str) -> None:
        """Create a namespace. Raise ConflictError if it already exists."""
        await self._caller.call("TenantService/CreateNamespaces", {"names": [name]}, changes=True)

    @property
    def state(self) -> State:
        """Whether the client is connected and, if not, since when and why."""
        return self._caller.shared.state

    async def close(self) -> None:
        """Cancel all calls and background tasks. Held resources are marked as lost, and expire after their TTL.

        Calls that wait for a lock or a leadership first leave their wait queues, for up to two seconds.
        """
        await self._caller.shared.close()

    async def __aenter__(self: T) -> T:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<Client of {self._caller.namespace!r} at {','.join(self._caller.shared.settings.urls)}>"

    def _view(self, caller: Caller) -> AsyncClient:
        view = copy.copy(self)
        view._caller = caller
        return view


def _urls(given: str | Sequence[str]) -> list[str]:
    urls = [url.strip().rstrip("/") for url in (given.split(",") if isinstance(given, str) else given)]
    for url in urls or [""]:
        try:
            parts = urlsplit(url)
            good = parts.scheme in ("http", "https") and parts.hostname and parts.port != 0
        except ValueError:
            good = False
        # The message omits the URL, which may contain a password.
        if not good or not url.isprintable() or any(character in url for character in " @?#"):
            raise invalid("url", "must be a URL such as http://127.0.0.1:7700, without a user, query or fragment")
    return urls


def _credential(api_key: str | Callable[[], str] | None) -> Callable[[], str]:
    if callable(api_key):
        return api_key
    if api_key is not None and not isinstance(api_key, str):
        raise TypeError(f"api_key must be a str or a function, not {type(api_key).__name__}")
    key = checked_credential(os.environ.get("FLOTILLA_API_KEY", "") if api_key is None else api_key)
    return lambda: key


def _namespace(name: str) -> str:
    if not isinstance(name, str):
        raise TypeError(f"namespace must be a str, not {type(name).__name__}")
    return name or "default"
