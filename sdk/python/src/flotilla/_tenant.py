"""Tenant administration: namespaces, credentials, deletion protection, allow-lists, the audit log and quota usage."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from datetime import datetime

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
    Token,
    api_key_info,
    audit_entry,
    identity,
    namespace_info,
    quota_report,
    to_key_limits,
    to_permission,
    to_strings,
)
from ._calls import Caller
from ._wire import Duration, Json, datetime_of, int_of, to_duration, to_timestamp

_PAGE_SIZE = 1000


class AsyncTenant:
    """Tenant administration. All calls except `token` and `who_am_i` require the admin permission.

    Changes have no request ID, so they are not retried once their outcome is unknown. After an error with
    `outcome_unknown`, read the current state.
    """

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    async def namespaces(self) -> AsyncIterator[NamespaceInfo]:
        """Iterate over the namespaces, sorted by name. To add one, call the client's `create_namespace`."""
        async for namespace in self._pages("TenantService/ListNamespaces", "namespaces", {}):
            yield namespace_info(namespace)

    async def delete_namespace(self, name: str) -> None:
        """Delete a namespace and all its data. If it is protected, this fails with the reason DELETION_PROTECTED."""
        await self._change("TenantService/DeleteNamespaces", {"names": [name]})

    async def set_namespace_protection(self, name: str, on: bool) -> None:
        """Turn a namespace's deletion protection on or off."""
        await self._change("SettingsService/UpdateNamespace", {"name": name, "deletionProtection": on})

    async def protection(self) -> bool:
        """Return whether the tenant has deletion protection."""
        return "deletionProtection" in await self._read("SettingsService/GetTenant", {})

    async def set_protection(self, on: bool) -> None:
        """Turn the tenant's deletion protection on or off. It does not protect the tenant's namespaces."""
        await self._change("SettingsService/UpdateTenant", {"deletionProtection": on})

    async def create_api_key(
        self,
        description: str = "",
        *,
        permissions: Iterable[Permission] = (),
        expires_at: datetime | None = None,
        allow_list: Iterable[str] = (),
        limits: ApiKeyLimits | None = None,
    ) -> NewApiKey:
        """Create an API key. Its secret cannot be retrieved later.

        :param permissions: up to 64 permissions. By default, the key has full access to the tenant.
        :param expires_at: by default, the key never expires.
        :param allow_list: up to 100 IP addresses or CIDR ranges. Defaults to the allow-list of the client's key.
        :param limits: the key's own limits. By default, only the tenant's limits apply.
        """
        ranges = to_strings(allow_list, "allow_list")
        request = {
            "description": description,
            "permissions": [to_permission(permission) for permission in permissions],
            "expireTime": to_timestamp(expires_at, "expires_at"),
            "allowList": ranges or None,
            "limits": None if limits is None else to_key_limits(limits),
        }
        response = await self._change("TenantService/CreateAPIKey", request)
        return NewApiKey(response["apiKey"]["id"], response["secret"])

    async def set_api_key_limits(self, key_id: str, limits: ApiKeyLimits) -> None:
        """Replace all of an API key's limits. They take effect within two seconds, including on open streams."""
        await self._change("SettingsService/UpdateAPIKey", {"id": key_id, "limits": to_key_limits(limits)})

    async def api_keys(self) -> list[ApiKeyInfo]:
        """Return the API keys, sorted by ID."""
        return [api_key_info(key) for key in (await self._read("TenantService/ListAPIKeys", {})).get("apiKeys", ())]

    async def rotate_api_key(
        self, key_id: str, *, overlap: Duration | None = None, expires_at: datetime | None = None
    ) -> NewApiKey:
        """Create a replacement for an API key, with the same permissions. Its secret cannot be retrieved later.

        :param overlap: how long the old key stays valid. Defaults to 24 hours, up to 30 days.
        :param expires_at: by default, the new key has the same lifetime as the old key, starting now.
        """
        request = {
            "id": key_id,
            "overlap": to_duration(overlap, "overlap"),
            "expireTime": to_timestamp(expires_at, "expires_at"),
        }
        response = await self._change("TenantService/RotateAPIKey", request)
        return NewApiKey(response["apiKey"]["id"], response["secret"])

    async def revoke_api_key(self, key_id: str) -> None:
        """Revoke an API key. This takes effect within two seconds, including on open streams."""
        await self._change("TenantService/RevokeAPIKey", {"id": key_id})

    async def token(
        self, *, ttl: Duration | None = None, permissions: Iterable[Permission] = (), event_stream: bool = False
    ) -> Token:
        """Exchange the client's API key for a short-lived token, to give to code that should not have the key.

        :param ttl: the token's lifetime. The default and maximum is 15 minutes.
        :param permissions: a subset of the key's permissions. By default, the token has all of them.
        :param event_stream: make the token valid only as the `access_token` parameter in the URL of a server-sent
            event stream, because EventSource cannot send headers.
        """
        request = {
            "ttl": to_duration(ttl, "ttl"),
            "permissions": [to_permission(permission) for permission in permissions],
            "eventStream": event_stream or None,
        }
        response = await self._read("AuthService/ExchangeToken", request)
        return Token(response["token"], datetime_of(response["expireTime"]))

    async def who_am_i(self) -> Identity:
        """Return the identity and permissions of the client's credential."""
        return identity(await self._read("AuthService/WhoAmI", {}))

    async def allow_list(self, *, key_id: str = "") -> AllowList:
        """Return the IP allow-list of the tenant, or of the API key `key_id`."""
        found = (await self._read("SettingsService/GetAllowList", {"keyId": key_id}))["allowList"]
        return AllowList(found.get("ranges", []), int_of(found, "version"))

    async def set_allow_list(
        self, ranges: Iterable[str], *, key_id: str = "", if_version: int | None = None, force: bool = False
    ) -> int:
        """Replace the IP allow-list of the tenant, or of the API key `key_id`, and return its new version.

        The list takes effect within two seconds, including on open streams.

        :param ranges: up to 100 IP addresses or CIDR ranges. An empty list allows every address.
        :param if_version: raise ConflictError unless the list has this version.
        :param force: set the list even if it locks out this client. Otherwise that fails with the reason LOCKOUT.
        """
        request = {"keyId": key_id, "ranges": to_strings(ranges, "ranges"), "ifVersion": if_version, "force": force}
        return int_of((await self._change("SettingsService/SetAllowList", request))["allowList"], "version")

    async def audit_log(
        self,
        *,
        since: datetime | None = None,
        until: datetime | None = None,
        actor: str = "",
        action: str = "",
        subject: str = "",
    ) -> AsyncIterator[AuditEntry]:
        """Iterate over the audit log entries that match all filters, newest first.

        `since` is inclusive, and `until` is exclusive. `actor` and `subject` must match exactly. `action` selects the
        actions that contain this text, ignoring case.
        """
        request = {
            "startTime": to_timestamp(since, "since"),
            "endTime": to_timestamp(until, "until"),
            "actor": actor,
            "act": action,
            "subject": subject,
        }
        async for entry in self._pages("SettingsService/ListAudit", "entries", request):
            yield audit_entry(entry)

    async def quota_usage(self) -> QuotaReport:
        """Report how close the tenant is to its limits."""
        return quota_report(await self._read("QuotaService/GetQuotaUsage", {}))

    async def _read(self, rpc: str, request: Json) -> Json:
        return await self._caller.call(rpc, request, changes=False)

    async def _change(self, rpc: str, request: Json) -> Json:
        return await self._caller.call(rpc, request, changes=True)

    async def _pages(self, rpc: str, field: str, request: Json) -> AsyncIterator[Json]:
        """Yield the items of all pages. A filtered page can be empty and still have a next page."""
        token = None
        while True:
            page = await self._read(rpc, {**request, "pageSize": _PAGE_SIZE, "pageToken": token})
            for item in page.get(field, ()):
                yield item
            if not (token := page.get("nextPageToken")):
                return
