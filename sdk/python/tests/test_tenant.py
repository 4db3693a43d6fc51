"""Tenant administration: the audit log, allow-lists, deletion protection, API keys and quota usage."""

import asyncio
import re
from datetime import datetime, timedelta, timezone
from unittest import mock

import flotilla
from flotilla import _tenant

from .rig import PATIENCE, ROOT, Case, Node, eventually

HERE = "127.0.0.1"
ELSEWHERE = "203.0.113.0/24"


class AuditLog(Case):
    def test_all_audit_log_pages_are_read_newest_first(self):
        names = [f"n{number}" for number in range(5)]
        for name in names:
            self.client.create_namespace(name)
        relay = self.relay()
        tenant = self.connect(relay.url).tenant
        with mock.patch.object(_tenant, "_PAGE_SIZE", 2):
            entries = list(tenant.audit_log(action="createnamespaces"))
            self.assertGreaterEqual(relay.requests, 3)
            self.assertEqual([namespace.name for namespace in tenant.namespaces()], ["default", *names, "test"])
        self.assertEqual([entry.subject for entry in entries], [*reversed(names), "test"])

    def test_audit_entries_can_be_filtered(self):
        tenant = self.client.tenant
        key = tenant.create_api_key("deploy")
        self.connect(api_key=key.secret).create_namespace("staging")
        [entry] = tenant.audit_log(subject="staging")
        self.assertEqual(entry.action, "TenantService.CreateNamespaces")
        self.assertIn(HERE, entry.address)
        self.assertTrue(entry.actor.endswith(f"/{key.id}") and entry.id and entry.detail and entry.request_id, entry)
        self.assertEqual(list(tenant.audit_log(actor=entry.actor)), [entry])
        self.assertEqual(list(tenant.audit_log(subject="staging", since=entry.time)), [entry])
        self.assertEqual(list(tenant.audit_log(subject="staging", until=entry.time)), [])
        self.assertEqual(list(tenant.audit_log(since=entry.time + timedelta(hours=1))), [])
        with self.refused(flotilla.InvalidError, "INVALID_FIELD"):
            list(tenant.audit_log(since=datetime(2030, 1, 1)))


class AllowLists(Case):
    def test_an_allow_list_update_with_a_stale_version_changes_nothing(self):
        tenant = self.client.tenant
        empty = tenant.allow_list()
        self.assertEqual(empty.ranges, [])
        version = tenant.set_allow_list([HERE, ELSEWHERE], if_version=empty.version)
        with self.refused(flotilla.ConflictError, "VERSION_MISMATCH"):
            tenant.set_allow_list([HERE], if_version=empty.version)
        self.assertEqual(tenant.allow_list(), flotilla.AllowList([HERE, ELSEWHERE], version))
        tenant.set_allow_list([], if_version=version)
        self.assertEqual(tenant.allow_list().ranges, [])

    def test_an_allow_list_that_excludes_the_caller_requires_the_force_option(self):
        tenant = self.client.tenant
        with self.refused(flotilla.FlotillaError, "LOCKOUT"):
            tenant.set_allow_list([ELSEWHERE])
        self.assertEqual(tenant.allow_list().ranges, [])
        tenant.set_allow_list([ELSEWHERE], force=True)
        self.assertEqual(eventually(lambda: rejection(self.client)), "ADDRESS_NOT_ALLOWED")

    def test_an_api_key_has_its_own_allow_list(self):
        tenant = self.client.tenant
        key = tenant.create_api_key(allow_list=[ELSEWHERE])
        other = self.connect(api_key=key.secret)
        self.assertEqual(rejection(other), "ADDRESS_NOT_ALLOWED")
        self.assertEqual(tenant.allow_list(key_id=key.id).ranges, [ELSEWHERE])
        tenant.set_allow_list([HERE], key_id=key.id)
        eventually(lambda: rejection(other) is None)
        self.assertEqual(tenant.allow_list().ranges, [])

    def test_a_string_is_rejected_as_an_allow_list(self):
        with self.assertRaises(TypeError):
            self.client.tenant.set_allow_list("")
        with self.assertRaises(TypeError):
            self.client.tenant.create_api_key(allow_list="")

    def test_an_allow_list_change_is_not_retried_if_its_response_is_lost(self):
        relay = self.relay()
        tenant = self.connect(relay.url).tenant
        version = tenant.allow_list().version
        relay.lose_answer_to = b"/SetAllowList"
        with self.assertRaises(flotilla.UnavailableError) as caught:
            tenant.set_allow_list([HERE], if_version=version)
        self.assertTrue(caught.exception.outcome_unknown)


class DeletionProtection(Case):
    def test_a_protected_namespace_cannot_be_deleted(self):
        # This test uses its own node. On the shared node, deleting a namespace would raise the initial revision of the
        # namespaces that later tests create.
        server = Node()
        self.addCleanup(server.kill)
        self.use(server)
        tenant = self.client.tenant
        tenant.set_namespace_protection("test", True)
        protected = {namespace.name: namespace.deletion_protection for namespace in tenant.namespaces()}
        self.assertEqual(protected, {"default": False, "test": True})
        with self.refused(flotilla.FlotillaError, "DELETION_PROTECTED"):
            tenant.delete_namespace("test")
        tenant.set_namespace_protection("test", False)
        tenant.delete_namespace("test")
        self.assertEqual([namespace.name for namespace in tenant.namespaces()], ["default"])
        with self.refused(flotilla.NotFoundError, "NAMESPACE_NOT_FOUND"):
            tenant.set_namespace_protection("test", True)

    def test_the_asyncio_client_turns_tenant_deletion_protection_on_and_off(self):
        async def run():
            async with flotilla.AsyncClient(self.node.url, self.api_key, timeout=PATIENCE) as client:
                self.assertFalse(await client.tenant.protection())
                for on in (True, False):
                    await client.tenant.set_protection(on)
                    self.assertEqual(await client.tenant.protection(), on)
                self.assertEqual(len([entry async for entry in client.tenant.audit_log(action="UpdateTenant")]), 2)

        asyncio.run(run())


class ApiKeys(Case):
    def test_an_api_key_is_created_listed_and_revoked(self):
        tenant = self.client.tenant
        permissions = [flotilla.Permission(["read", "queue-send"], "test", "a/"), flotilla.Permission(["lock"])]
        expires_at = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(days=1)
        key = tenant.create_api_key("jobs", permissions=permissions, expires_at=expires_at, allow_list=[HERE])
        self.assertNotIn(key.secret, repr(key))
        [info] = [info for info in tenant.api_keys() if info.id == key.id]
        self.assertEqual(
            (info.description, info.permissions, info.expires_at, info.allow_list),
            ("jobs", permissions, expires_at, [HERE]),
        )
        self.assertEqual(info.created_by, next(tenant.audit_log(subject=key.id)).actor)
        other = self.connect(api_key=key.secret)
        self.assertIsNone(other.kv.get("a/1"))
        with self.refused(flotilla.AccessError, "PERMISSION_DENIED"):
            other.tenant.quota_usage()
        tenant.revoke_api_key(key.id)
        eventually(lambda: rejection(other) == "UNAUTHENTICATED")
        with self.refused(flotilla.NotFoundError, "API_KEY_NOT_FOUND"):
            tenant.allow_list(key_id=key.id)

    def test_an_api_key_can_be_granted_every_kind_of_permission(self):
        proto = (ROOT / "proto" / "flotilla" / "v1" / "tenant.proto").read_text(encoding="utf-8")
        actions = [name.lower().replace("_", "-") for name in re.findall(r"ACTION_(\w+) = [1-9]", proto)]
        key = self.client.tenant.create_api_key(permissions=[flotilla.Permission(actions)])
        [info] = [info for info in self.client.tenant.api_keys() if info.id == key.id]
        self.assertCountEqual(info.permissions[0].actions, actions)
        with self.refused(flotilla.InvalidError, "INVALID_FIELD"):
            self.client.tenant.create_api_key(permissions=[flotilla.Permission(["fly"])])


class Quotas(Case):
    def test_usage_is_reported_against_each_limit(self):
        self.client.kv.put("a", "1")
        self.client.queue("mails").configure(flotilla.QueueSettings(messages_max=5))
        for _ in range(4):
            self.client.queue("mails").send("hello")
        report = self.client.tenant.quota_usage()
        quotas = {quota.limit: quota for quota in report.quotas}
        self.assertEqual(quotas["messages_max"], flotilla.QuotaUsage("messages_max", 4, 5, True, "test", "mails"))
        self.assertEqual((quotas["namespaces_max"].used, quotas["namespaces_max"].warning), (2, False))
        self.assertFalse(report.incomplete)
        key = self.client.tenant.create_api_key(permissions=[flotilla.Permission(["admin"])])
        self.assertTrue(self.connect(api_key=key.secret).tenant.quota_usage().incomplete)


def rejection(client):
    """Try a read. Return the error reason if access is denied, or None if the read succeeds."""
    try:
        client.kv.get("a/1")
    except flotilla.AccessError as error:
        return error.reason
    return None
