"""Queue settings and deletion, rollouts, key rotation and tokens."""

import itertools
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from unittest import mock

import flotilla
from flotilla import Permission, QueueSettings, Rollout, txn

from .rig import Case, eventually


class Queues(Case):
    def test_a_queue_update_preserves_other_settings_and_concurrent_changes(self):
        mails, seen = self.client.queue("mails"), []

        def change(settings):
            seen.append(settings.in_flight_max)
            if len(seen) < 3:  # simulate a concurrent writer that first creates the queue, then changes it
                mails.configure(QueueSettings(in_flight_max=len(seen), retention=3600))
            return replace(settings, messages_max=7)

        mails.update(change)
        self.assertEqual(seen, [0, 1, 2])
        now = mails.info().settings
        self.assertEqual((now.in_flight_max, now.messages_max, now.retention), (2, 7, timedelta(hours=1)))
        mails.update(lambda settings: replace(settings, retention=None))
        self.assertEqual(mails.info().settings, replace(now, retention=None))

    def test_a_failed_update_changes_nothing(self):
        mails, numbers = self.client.queue("mails"), itertools.count(1)

        def conflict(settings):
            mails.configure(QueueSettings(in_flight_max=next(numbers)))
            return QueueSettings(fifo=True)

        with mock.patch("flotilla._queue._UPDATE_ATTEMPTS_MAX", 2):
            with self.refused(flotilla.ConflictError, "VERSION_MISMATCH"):
                mails.update(conflict)
        with self.refused(flotilla.InvalidError, "INVALID_FIELD"):
            mails.update(lambda settings: replace(settings, fifo=True, visibility=timedelta(days=1)))
        with self.assertRaises(TypeError):
            mails.update(lambda settings: None)
        now = mails.info().settings
        self.assertEqual((now.in_flight_max, now.fifo), (2, False))

    def test_an_update_with_a_lost_response_is_applied_once(self):
        line = self.relay()
        line.lose_answer_to = b"SetQueue"
        self.connect(line.url).queue("mails").update(lambda now: replace(now, in_flight_max=now.in_flight_max + 1))
        self.assertIsNone(line.lose_answer_to)
        self.assertEqual(self.client.queue("mails").info().settings.in_flight_max, 1)

    def test_deleting_a_queue_removes_its_messages_and_settings(self):
        mails = self.client.queue("mails")
        mails.configure(QueueSettings(in_flight_max=5))
        mails.send_all(["a", "b"])
        [message] = mails.receive(visibility=3600)
        mails.delete()
        self.assertEqual(list(self.client.queues()), [])
        self.assertEqual((mails.info().ready, mails.info().settings.in_flight_max), (0, 0))
        with self.refused(flotilla.LostError, "RECEIPT_STALE"):
            message.ack()
        mails.delete()


class Rollouts(Case):
    def setUp(self):
        super().setUp()
        self.configs = self.client.configs
        self.configs.publish("limits", "1")

    def test_a_rollout_reaches_only_the_targeted_clients_until_it_is_promoted_or_aborted(self):
        canary = self.closing(self.configs.watch("limits", int, labels={"ring": "canary"}))
        other = self.closing(self.configs.watch("limits", int, subject="host-7"))
        self.configs.publish("limits", "2", rollout=Rollout(labels={"ring": "canary"}))
        eventually(lambda: canary.value == 2)
        info = flotilla.ConfigInfo("limits", 2, 1, Rollout(labels={"ring": "canary"}, version=2))
        self.assertEqual((self.configs.info("limits"), list(self.configs.scan()), other.value), (info, [info], 1))
        self.configs.set_rollout("limits", Rollout(version=2))
        eventually(lambda: other.value == 2)
        self.configs.abort("limits", 2)
        eventually(lambda: (canary.value, other.value) == (1, 1))
        self.assertTrue(self.configs.get("limits", version=2).aborted)

        self.client.transaction([txn.publish("limits", "3", rollout=Rollout(percent=0))])
        self.assertEqual(self.configs.info("limits").rollout, Rollout(percent=0, version=3))
        self.configs.promote("limits", 3)
        eventually(lambda: (canary.value, other.value) == (3, 3))
        self.assertEqual(self.configs.info("limits"), flotilla.ConfigInfo("limits", 3, 3))
        self.assertIsNone(self.configs.info("missing"))

    def test_the_status_counts_the_watchers_that_use_a_version_and_those_that_rejected_it(self):
        self.closing(self.configs.watch("limits", int, subject="host-7"))
        eventually(lambda: self.configs.status("limits").confirmed == 1)
        self.configs.publish("limits", "[]")
        eventually(lambda: self.configs.status("limits").rejected == 1)
        status = self.configs.status("limits")
        self.assertEqual((status.version, status.versions, status.rejections[0].subjects), (2, {1: 1}, ("host-7",)))

    def test_a_change_during_a_rollout_must_specify_the_rollout_version(self):
        self.configs.publish("limits", "2", rollout=Rollout(percent=12.5))
        for change in (
            lambda: self.configs.publish("limits", "3"),
            lambda: self.configs.rollback("limits", 1),
            lambda: self.configs.set_rollout("limits", Rollout(percent=50, version=1)),
            lambda: self.configs.promote("limits", 1),
            lambda: self.configs.abort("limits", 1),
        ):
            with self.refused(flotilla.ConflictError, "ROLLOUT_DIFFERS"):
                change()
        with self.refused(flotilla.InvalidError, "INVALID_FIELD"):
            self.configs.set_rollout("limits", Rollout(percent=101, version=2))
        self.configs.publish("limits", "3", replaces_rollout=2)
        self.assertEqual(self.configs.info("limits").rollout, Rollout(percent=12.5, version=3))
        self.configs.rollback("limits", 1, replaces_rollout=3, promote=True)
        self.assertEqual(self.configs.info("limits"), flotilla.ConfigInfo("limits", 4, 4))


class Credentials(Case):
    def test_a_rotated_api_key_stays_valid_during_the_overlap_period(self):
        tenant, reader = self.client.tenant, Permission(["read"], self.namespace, "a/")
        old = tenant.create_api_key(permissions=[reader])
        new = tenant.rotate_api_key(old.id, overlap=timedelta(hours=1))
        for key in (old, new):
            self.assertEqual(self.connect(api_key=key.secret).tenant.who_am_i().permissions, [reader])
        [replaced] = [key for key in tenant.api_keys() if key.id == old.id]
        self.assertEqual(replaced.replaced_by, new.id)
        self.assertLessEqual(replaced.expires_at, datetime.now(timezone.utc) + timedelta(hours=1))

    def test_a_rotation_without_an_overlap_period_invalidates_the_old_api_key(self):
        tenant = self.client.tenant
        old = tenant.create_api_key()
        tenant.rotate_api_key(old.id, overlap=0)
        with self.refused(flotilla.AccessError, "UNAUTHENTICATED"):
            eventually(lambda: not self.connect(api_key=old.secret).tenant.who_am_i())
        with self.refused(flotilla.NotFoundError, "API_KEY_NOT_FOUND"):
            tenant.rotate_api_key("a" * len(old.id))

    def test_an_api_key_rotation_is_not_retried_if_its_response_is_lost(self):
        line, old = self.relay(), self.client.tenant.create_api_key()
        line.recorded, line.lose_answer_to = bytearray(), b"RotateAPIKey"
        with self.assertRaises(flotilla.UnavailableError) as caught:
            self.connect(line.url).tenant.rotate_api_key(old.id)
        self.assertTrue(caught.exception.outcome_unknown)
        self.assertEqual(line.count(b"RotateAPIKey"), 1)  # the client also probes the server after the failure

    def test_a_token_has_only_the_requested_permissions(self):
        reader = Permission(["read"], self.namespace, "a/")
        token = self.client.tenant.token(ttl=600, permissions=[reader])
        self.assertNotIn(token.secret, repr(token))
        self.assertLessEqual(token.expires_at, datetime.now(timezone.utc) + timedelta(seconds=601))
        holder = self.connect(api_key=token.secret)
        me = holder.tenant.who_am_i()
        self.assertEqual((me.permissions, me.expires_at), ([reader], token.expires_at))
        self.assertEqual(me.tenant, self.client.tenant.who_am_i().tenant)
        self.assertIsNone(holder.kv.get("a/1"))
        with self.refused(flotilla.AccessError, "PERMISSION_DENIED"):
            holder.kv.put("a/1", "")

    def test_a_token_cannot_exceed_the_permissions_of_its_api_key(self):
        key = self.client.tenant.create_api_key(permissions=[Permission(["read"])])
        tenant = self.connect(api_key=key.secret).tenant
        with self.refused(flotilla.AccessError, "PERMISSION_DENIED"):
            tenant.token(permissions=[Permission(["write"])])
        with self.refused(flotilla.InvalidError, "INVALID_FIELD"):
            tenant.token(ttl=timedelta(hours=1))
        with self.assertRaises(flotilla.AccessError):
            self.connect(api_key=tenant.token(event_stream=True).secret).kv.get("a")
