"""The Flotilla client for Python.

`Client` is blocking and thread-safe. `AsyncClient` has the same methods for asyncio.
"""

from . import txn
from ._account import (
    AllowList,
    ApiKeyInfo,
    ApiKeyLimits,
    AuditEntry,
    Identity,
    NamespaceInfo,
    NewApiKey,
    Permission,
    QuotaReport,
    QuotaUsage,
    Token,
)
from ._blocking import (
    Client,
    Configs,
    Consumer,
    Elections,
    Held,
    KV,
    Leadership,
    Lease,
    Leases,
    LiveConfig,
    LiveKeys,
    Lock,
    Locks,
    Message,
    Partition,
    PushTargets,
    Queue,
    RateLimiter,
    Registration,
    Registry,
    Running,
    Schedules,
    Stream,
    Tenant,
    Triggers,
    TypedKV,
    WorkGroups,
    Worker,
)
from ._calls import State
from ._client import AsyncClient
from ._config import AsyncConfigs, AsyncLiveConfig, ConfigInfo, Document, Rollout
from ._config_status import ConfigRejection, ConfigStatus
from ._consumer import AsyncConsumer
from ._delay import DeferAck, RetryAfter, Snooze
from ._entry import Entry, EntryWithTTL
from ._errors import (
    AccessError,
    ClosedError,
    CompactedError,
    ConflictError,
    FlotillaError,
    InvalidError,
    LockHeldError,
    LostError,
    NotFoundError,
    PermanentError,
    QuotaError,
    UnavailableError,
)
from ._handles import AsyncHeld, AsyncRunning, AsyncStream, Opening
from ._job_info import JobError, JobFailure, JobInfo, JobState, JobSummary
from ._jobs import Job, JobKind, JobKindWithResult, Jobs
from ._kv import AsyncKV, Snapshot, Sum
from ._lease import AsyncLease, AsyncLeases, LeaseInfo
from ._live import AsyncLiveKeys
from ._lock import AsyncElections, AsyncLeadership, AsyncLock, AsyncLocks, Holder, Leader, LockInfo, StopEvent
from ._message import AsyncMessage, MessageInfo, NewMessage, Sent
from ._push_handler import PushHandler, PushResponse
from ._push_targets import AsyncPushTargets, PushAttempt, PushTargetInfo
from ._push_verify import PushedMessage, PushVerifier
from ._queue import AsyncQueue, QueueInfo, QueueSettings
from ._queue_control import GroupLimits, GroupList, PauseResult, QueueGroup, QueuePause
from ._rate_limit import RateLimitResult
from ._rate_limiter import AsyncRateLimiter
from ._registry import AsyncRegistration, AsyncRegistry, Health, Instance, ServiceInfo
from ._schedule import AsyncSchedules, Run, ScheduleInfo
from ._tenant import AsyncTenant
from ._tracing import Tracing
from ._triggers import AsyncTriggers, KeyChange, TriggerInfo
from ._typed import AsyncTypedKV, TypedEntry, TypedEntryWithTTL
from ._watch import Change
from ._wire import Data, Duration, Fence
from ._workgroup import AsyncPartition, AsyncWorkGroups, AsyncWorker, WorkGroupInfo

__version__ = "0.6.0"

__all__ = [
    "AccessError",
    "AllowList",
    "ApiKeyInfo",
    "ApiKeyLimits",
    "AsyncClient",
    "AsyncConfigs",
    "AsyncConsumer",
    "AsyncElections",
    "AsyncHeld",
    "AsyncKV",
    "AsyncLeadership",
    "AsyncLease",
    "AsyncLeases",
    "AsyncLiveConfig",
    "AsyncLiveKeys",
    "AsyncLock",
    "AsyncLocks",
    "AsyncMessage",
    "AsyncPartition",
    "AsyncPushTargets",
    "AsyncQueue",
    "AsyncRateLimiter",
    "AsyncRegistration",
    "AsyncRegistry",
    "AsyncRunning",
    "AsyncSchedules",
    "AsyncStream",
    "AsyncTenant",
    "AsyncTriggers",
    "AsyncTypedKV",
    "AsyncWorkGroups",
    "AsyncWorker",
    "AuditEntry",
    "Change",
    "Client",
    "ClosedError",
    "CompactedError",
    "ConfigInfo",
    "ConfigRejection",
    "ConfigStatus",
    "Configs",
    "ConflictError",
    "Consumer",
    "Data",
    "DeferAck",
    "Document",
    "Duration",
    "Elections",
    "Entry",
    "EntryWithTTL",
    "Fence",
    "FlotillaError",
    "GroupLimits",
    "GroupList",
    "Health",
    "Held",
    "Holder",
    "Identity",
    "Instance",
    "InvalidError",
    "Job",
    "JobError",
    "JobFailure",
    "JobInfo",
    "JobKind",
    "JobKindWithResult",
    "JobState",
    "JobSummary",
    "Jobs",
    "KV",
    "KeyChange",
    "Leader",
    "Leadership",
    "Lease",
    "LeaseInfo",
    "Leases",
    "LiveConfig",
    "LiveKeys",
    "Lock",
    "LockHeldError",
    "LockInfo",
    "Locks",
    "LostError",
    "Message",
    "MessageInfo",
    "NamespaceInfo",
    "NewApiKey",
    "NewMessage",
    "NotFoundError",
    "Opening",
    "Partition",
    "PauseResult",
    "PermanentError",
    "Permission",
    "PushAttempt",
    "PushHandler",
    "PushResponse",
    "PushTargetInfo",
    "PushTargets",
    "PushVerifier",
    "PushedMessage",
    "Queue",
    "QueueGroup",
    "QueueInfo",
    "QueuePause",
    "QueueSettings",
    "QuotaError",
    "QuotaReport",
    "QuotaUsage",
    "RateLimitResult",
    "RateLimiter",
    "Registration",
    "Registry",
    "RetryAfter",
    "Rollout",
    "Run",
    "Running",
    "ScheduleInfo",
    "Schedules",
    "Sent",
    "ServiceInfo",
    "Snapshot",
    "Snooze",
    "State",
    "StopEvent",
    "Stream",
    "Sum",
    "Tenant",
    "Token",
    "Tracing",
    "TriggerInfo",
    "Triggers",
    "TypedEntry",
    "TypedEntryWithTTL",
    "TypedKV",
    "UnavailableError",
    "WorkGroupInfo",
    "WorkGroups",
    "Worker",
    "txn",
]
