"""Rate limiters: cached denials and failing open. The shared scenarios test the token buckets."""

import asyncio
from datetime import timedelta
from unittest import mock

import flotilla
from flotilla import AccessError, Fence, FlotillaError, InvalidError, QuotaError, UnavailableError
from flotilla._http import Http
from flotilla._wire import Json, error_of_call

from .rig import PATIENCE, Case

HOUR = timedelta(hours=1)
UNKNOWN_SERVICE = {"code": "unimplemented", "message": "path not found"}


class Denials(Case):
    def setUp(self) -> None:
        super().setUp()
        clock = mock.patch("flotilla._denials.monotonic", return_value=0)
        self.now = clock.start()
        self.addCleanup(clock.stop)
        self.limiter = self.client.rate_limiter(1, HOUR, burst=3)

    def cache_stale_denial(self, name: str) -> flotilla.RateLimitResult:
        """Get a check denied, then refill the bucket from another client. Any later denial must come from the cache."""
        self.assertTrue(self.limiter.check(name, 3))
        denial = self.limiter.check(name)
        self.connect().rate_limiter(1).reset(name)
        return denial

    def test_a_denial_is_cached_for_one_second_and_its_retry_delay_decreases(self) -> None:
        first, age = self.cache_stale_denial("a"), timedelta(seconds=0.75)
        self.now.return_value = age.total_seconds()
        cached = self.client.rate_limiter(1, HOUR, burst=3).check("a", 2)
        self.assertEqual(cached.retry_after, first.retry_after + HOUR - age)
        self.assertEqual(cached.reset_after, first.reset_after - age)
        self.now.return_value = 1
        self.assertTrue(self.limiter.check("a"))

    def test_a_cached_denial_is_bypassed_if_the_namespace_or_limit_or_request_id_differs(self) -> None:
        self.cache_stale_denial("a")
        self.assertTrue(self.client.namespace("default").rate_limiter(1, HOUR, burst=3).check("a"))
        self.assertTrue(self.limiter.check("a", request_id="retry"))
        self.assertTrue(self.client.rate_limiter(2, HOUR, burst=3).check("a"))

    @mock.patch("flotilla._rate_limiter._FAIL_OPEN_SECONDS", PATIENCE)
    def test_a_bucket_that_is_known_to_be_empty_does_not_fail_open(self) -> None:
        self.cache_stale_denial("a")
        limiter = self.client.rate_limiter(1, HOUR, burst=3, fail_open=True)
        with mock.patch.object(Http, "call", side_effect=UnavailableError("", "NOT_LEADER", retry_after=3600)):
            for self.now.return_value, allowed in (60, False), (3600, True):
                self.assertEqual(limiter.check("a").allowed, allowed)

    def test_cached_denials_are_evicted(self) -> None:
        with mock.patch("flotilla._denials._CAPACITY", 2):
            for name in "abc":
                self.cache_stale_denial(name)
        self.assertEqual([self.limiter.check(name).allowed for name in "abc"], [True, False, False])

    def test_denials_are_not_cached_after_a_concurrent_reset(self) -> None:
        send = Http.call
        client = flotilla.AsyncClient(self.node.url, self.api_key, timeout=PATIENCE)
        limiter = client.rate_limiter(1, HOUR)

        async def overtake(http: Http, rpc: str, *rest: object) -> Json:
            response = await send(http, rpc, *rest)
            if rpc.endswith("CheckRateLimit"):
                await limiter.reset("a")
            return response

        async def run() -> None:
            async with client:
                batched = await asyncio.gather(*(limiter.check("a", request_id=id) for id in "xyz"))
                self.assertEqual(sum(map(bool, batched)), 1)
                with mock.patch.object(Http, "call", overtake):
                    self.assertFalse(await limiter.check("a"))
                self.assertTrue(await limiter.check("a"))

        asyncio.run(run())


class Failures(Case):
    def test_failing_open_does_not_wait_for_the_client_timeout(self) -> None:
        relay = self.relay()
        relay.silent = True
        client = self.connect(relay.url, timeout=HOUR)
        limiter = client.rate_limiter(1, fail_open=True)
        result = limiter.check("a")
        self.assertTrue(result)
        self.assertIsInstance(result.failed_open, UnavailableError)
        for name, cost in ("", 1), ("a", 0), ("a", 2):
            self.assertRaises(InvalidError, limiter.check, name, cost)
        hasty = client.with_timeout(0.01)
        self.assertRaises(UnavailableError, hasty.rate_limiter(1).check, "a")
        self.assertRaises(UnavailableError, hasty.rate_limiter(1, fail_open=True).check, "a", fence=Fence("lock", 1))

    @mock.patch("flotilla._rate_limiter._FAIL_OPEN_SECONDS", PATIENCE)
    def test_failing_open_denies_when_throttled_and_raises_other_rejections(self) -> None:
        def quota(limit: str) -> QuotaError:
            return QuotaError(limit, "QUOTA_EXCEEDED", metadata={"limit": limit}, retry_after=3600)

        limiter = self.client.rate_limiter(1, fail_open=True)
        brief = QuotaError("", "QUOTA_EXCEEDED", metadata={"limit": "requests_per_second"}, retry_after=0.001)
        for errors in [quota("requests_per_second")], [brief, UnavailableError("", "NOT_LEADER", retry_after=3600)]:
            with mock.patch.object(Http, "call", side_effect=errors):
                result = limiter.check("a")
            self.assertEqual((result.allowed, result.throttled.reason), (False, "QUOTA_EXCEEDED"))
        denied, older = AccessError("", "PERMISSION_DENIED"), error_of_call(404, UNKNOWN_SERVICE)
        for error in quota("rate_limit_buckets_max"), quota("failed_logins_per_minute"), denied, older:
            with mock.patch.object(Http, "call", side_effect=error):
                self.assertRaises(FlotillaError, limiter.check, "a")

    def test_a_retried_transaction_with_only_a_rate_limit_condition_takes_tokens_once(self) -> None:
        relay, limiter = self.relay(), self.client.rate_limiter(1, HOUR, burst=3)
        relay.lose_answer_to = b"rateLimit"
        self.assertTrue(self.connect(relay.url).transaction(when=[limiter.condition("a")]))
        self.assertEqual(limiter.get("a").remaining, 2)
