package rest

import (
	"net/http"
	"slices"

	"github.com/flotillakv/flotilla/gateway/services/scrape"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// endpoints lists all plain HTTP paths. The first match wins. The texts are public documentation.
//
//nolint:gochecknoglobals // a table that nothing changes
var endpoints = slices.Concat(keyEndpoints(), jobEndpoints(), queueEndpoints(), lockEndpoints(), configEndpoints(), scheduleEndpoints(), rateLimitEndpoints(), prometheusEndpoints())

const bytesType = "application/octet-stream"

func fenceParam() Param {
	return Param{Name: "fence", Doc: "LOCK:TOKEN. The request fails with 412 unless that fencing token holds the lock."}
}

func idempotencyKey() Param {
	return Param{Name: "Idempotency-Key", Doc: "Makes retries safe for ten minutes by returning the original response. A different request with the same key fails with 422."}
}

// pageParams are the parameters of a list that is sorted by name.
func pageParams(limitMax string) []Param {
	return []Param{
		{Name: "prefix", Doc: "Only names with this prefix."},
		{Name: "after", Doc: "The last name of the previous page."},
		{Name: "limit", Kind: Count, Doc: "The page size. The default and maximum is " + limitMax + "."},
	}
}

func keyEndpoints() []Endpoint {
	var (
		key          = []Param{{Name: "key", Doc: "The key. Its slashes may be sent as they are or as %2F."}}
		prefix       = Param{Name: "prefix", Doc: "Selects keys with this prefix."}
		start        = Param{Name: "start", Doc: "The start of the key range (inclusive), in byte order."}
		end          = Param{Name: "end", Doc: "The end of the key range (exclusive), in byte order."}
		revision     = Param{Name: "revision", Kind: Count, Doc: "The revision to read at. The default is the latest."}
		serializable = Param{Name: "serializable", Kind: Bool, Doc: "Allows a stale read from any replica."}
		watch        = Param{Name: "watch", Kind: Bool, Doc: "Responds with a stream of server-sent events, like `Accept: text/event-stream`. Generated clients cannot read the stream."}

		ifMatch     = Param{Name: "If-Match", Doc: "ETags, or *. The request fails with 412 unless one of them matches."}
		readHeaders = []Param{ifMatch, {Name: "If-None-Match", Doc: "ETags, or *. The response is 304 if one of them matches."}}
		conditions  = []Param{ifMatch, {Name: "If-None-Match", Doc: "ETags, or * for any. The write fails with 412 if one of them matches."}, idempotencyKey()}

		latest     = Param{Name: "Flotilla-Revision", Kind: Count, Required: true, Doc: "The namespace's revision."}
		keyTag     = Param{Name: "ETag", Required: true, Doc: "The key's mod revision, in quotes."}
		listTag    = Param{Name: "ETag", Required: true, Doc: "The revision at which the list was read, in quotes."}
		keyHeaders = []Param{
			keyTag, latest,
			{Name: "Flotilla-Create-Revision", Kind: Count, Required: true, Doc: "The revision at which the key was created."},
			{Name: "Flotilla-Version", Kind: Count, Required: true, Doc: "The number of writes since the key was created."},
		}
		ttlHeaders = append([]Param{{Name: ttlHeader, Kind: Count, Doc: "The seconds until the key expires, rounded down. Absent if it does not expire."}}, keyHeaders...)
		withTTL    = Answer{Status: http.StatusOK, Doc: "The value as it is stored.", Headers: ttlHeaders, ContentType: bytesType}
		stored     = []Answer{{Status: http.StatusOK, Doc: "The key is written.", Headers: []Param{keyTag, latest}, JSON: written{}}}
		deleted    = []Answer{{Status: http.StatusOK, Doc: "The keys were deleted or did not exist.", Headers: []Param{latest}, JSON: deletion{}}}
	)
	watchOperation := func(name, doc string, bounds ...Param) Operation {
		return Operation{
			Name: name, Method: http.MethodGet, Stream: true, serve: (*Handler).watch, when: asksToWatch, Doc: doc,
			Query: append([]Param{
				watch,
				{Name: "start_revision", Kind: Count, Doc: "The first revision to report. The default is the next revision. The response is 410 if it was compacted."},
				{Name: "prev_kv", Kind: Bool, Doc: "Includes the previous version with each change."},
				{Name: tokenParam, Doc: "A token for event streams, for callers that cannot send Authorization."},
			}, bounds...),
			Headers: []Param{{Name: "Last-Event-ID", Kind: Count, Doc: "The last event ID that the client received. The watch resumes after it."}},
			Answers: []Answer{{
				Status: http.StatusOK, ContentType: "text/event-stream",
				Doc:     "The changes. The last event of each revision has the revision as its ID. An ID without data is a progress notification.",
				Headers: []Param{{Name: latest.Name, Kind: Count, Doc: "The namespace's revision when the watch began."}},
				Events:  map[string]any{"put": putEvent{}, "delete": deleteEvent{}, "error": &flotillav1.Error{}},
			}},
		}
	}
	return []Endpoint{
		{Path: "kv", Operations: []Operation{
			watchOperation("watchKeys", "Watches a range of keys.", prefix, start, end),
			{
				Name: "listKeys", Method: http.MethodGet, serve: (*Handler).list, Doc: "Lists keys at one revision.",
				Query: []Param{
					prefix, start, end,
					{Name: "limit", Kind: Count, Doc: "The maximum number of keys to return. The default is 1,000."},
					revision,
					{Name: "keys_only", Kind: Bool, Doc: "Omits the values."},
					serializable, watch,
					{Name: "cursor", Doc: "The cursor from the previous page."},
				},
				Headers: readHeaders,
				Answers: []Answer{
					{Status: http.StatusOK, Doc: "A page of keys.", Headers: []Param{listTag, latest}, JSON: keyList{}},
					{Status: http.StatusNotModified, Doc: "Nothing in the namespace has changed.", Headers: []Param{listTag, latest}},
				},
			},
			{
				Name: "deleteKeys", Method: http.MethodDelete, serve: (*Handler).deleteRange, Doc: "Deletes a range of keys. Requires prefix, start, end or all.",
				Query:   []Param{prefix, start, end, {Name: "all", Kind: Bool, Doc: "Deletes all keys in the namespace."}, fenceParam()},
				Headers: []Param{idempotencyKey()}, Answers: deleted,
			},
		}},
		{Path: "kv/{key}", greedy: true, metric: "kv", Params: key, Operations: []Operation{
			watchOperation("watchKey", "Watches a key."),
			{
				Name: "getKey", Method: http.MethodGet, serve: (*Handler).get, Doc: "Reads a key. The response is 404 if it does not exist.",
				Query: []Param{revision, serializable, watch}, Headers: readHeaders,
				Answers: []Answer{
					{Status: http.StatusOK, Doc: "The value as it is stored.", Headers: keyHeaders, ContentType: bytesType},
					{Status: http.StatusNotModified, Doc: "The caller has the current value.", Headers: keyHeaders},
				},
			},
			{
				Name: "putKey", Method: http.MethodPut, serve: (*Handler).put, Doc: "Writes a key.",
				Query:   []Param{fenceParam(), {Name: "ttl", Kind: Span, Doc: "Deletes the key after this duration."}},
				Headers: conditions, Body: "The whole value.", Answers: stored,
			},
			{
				Name: "addToKey", Method: http.MethodPost, serve: (*Handler).add, when: asksToAdd, Doc: "Adds to the number that a key holds. A missing key counts as 0.",
				Query: []Param{
					{Name: "add", Kind: Integer, Required: true, Doc: "The number to add, which may be negative."},
					fenceParam(),
					{Name: "ttl", Kind: Span, Doc: "If this request creates the key, deletes it after this duration."},
				},
				Headers: conditions,
				Answers: []Answer{{Status: http.StatusOK, Doc: "The sum.", Headers: []Param{keyTag, latest}, JSON: sum{}}},
			},
			{
				Name: "deleteKey", Method: http.MethodDelete, serve: (*Handler).delete, Doc: "Deletes a key.",
				Query: []Param{fenceParam()}, Headers: conditions, Answers: deleted,
			},
		}},
		{Path: "ttl/{key}", greedy: true, Params: key, Operations: []Operation{
			{
				Name: "getKeyWithTTL", Method: http.MethodGet, serve: (*Handler).getWithTTL, Doc: "Reads a key and its remaining time.", Headers: readHeaders,
				Answers: []Answer{withTTL, {Status: http.StatusNotModified, Doc: "The caller has the current value.", Headers: ttlHeaders}},
			},
			{
				Name: "extendKey", Method: http.MethodPost, serve: (*Handler).extendTTL,
				Doc:     "Reads a key and restarts its TTL, without changing its revision. The remaining time is never shortened.",
				Query:   []Param{{Name: "ttl", Kind: Span, Doc: "The new TTL. The default is the key's current TTL."}, fenceParam()},
				Answers: []Answer{withTTL},
			},
			{
				Name: "setKeyTTL", Method: http.MethodPut, serve: (*Handler).replaceTTL, Doc: "Sets or changes the TTL of an existing key, and keeps its value.",
				Query:   []Param{{Name: "ttl", Kind: Span, Required: true, Doc: "Deletes the key after this duration."}, fenceParam()},
				Headers: conditions, Answers: stored,
			},
			{
				Name: "removeKeyTTL", Method: http.MethodDelete, serve: (*Handler).replaceTTL, Doc: "Stops a key from expiring, and keeps its value.",
				Query: []Param{fenceParam()}, Headers: conditions, Answers: stored,
			},
		}},
	}
}

func queueEndpoints() []Endpoint {
	var (
		queue   = Param{Name: "queue", Doc: "The queue. Slashes in its name are sent as %2F."}
		receipt = Param{Name: "receipt", Doc: "The message's receipt. The response is 410 if it is no longer valid."}
		once    = []Param{idempotencyKey()}
		done    = []Answer{{Status: http.StatusNoContent, Doc: "The request succeeded."}}
	)
	message := func(more Param) Answer {
		return Answer{Status: http.StatusOK, Doc: "The body of the message.", ContentType: bytesType, Headers: []Param{
			more,
			{Name: "Flotilla-Message-Id", Kind: Count, Required: true, Doc: "The message ID."},
			{Name: "Flotilla-Deliveries", Kind: Count, Required: true, Doc: "The number of times that the message was delivered."},
			{Name: attributesHeader, Doc: "Up to 2 KiB of its attributes, as a JSON object."},
			{Name: omittedHeader, Kind: Count, Doc: "How many attributes did not fit."},
		}}
	}
	return []Endpoint{
		{Path: "queues/{queue}/messages", emptyNamespace: true, metric: "queues/messages", Params: []Param{queue}, Operations: []Operation{{
			Name: "sendMessage", Method: http.MethodPost, serve: (*Handler).send, Doc: "Sends a message.",
			Query: []Param{
				{Name: "delay", Kind: Span, Doc: "The delay before the message can be received."},
				{Name: "priority", Kind: Count, Doc: "0 to 9. Messages with a higher priority are delivered first."},
				{Name: "group", Doc: "The group that the message belongs to."},
				{Name: "dedup_id", Doc: "Messages with the same ID are deduplicated within the queue's deduplication window."},
				{Name: "unique_key", Doc: "The queue holds only one message with this key at a time. Requires unique_until."},
				{Name: "unique_until", Values: []string{"begun", "done"}, Doc: "When the message releases its unique_key."},
				{Name: "replace", Kind: Bool, Doc: "Replaces the waiting message with the same unique_key, which restarts the delay. It implies unique_until=begun."},
				{Name: "max_wait", Kind: Span, Doc: "With replace, the longest delay since the first of the replaced messages was sent."},
				fenceParam(),
			},
			Headers: []Param{idempotencyKey(), {Name: attributesHeader, Doc: "The message's attributes, as a JSON object of strings."}},
			Body:    "The body of the message.",
			Answers: []Answer{{Status: http.StatusOK, Doc: "The message is stored.", JSON: sentMessage{}}},
		}}},
		{Path: "queues/{queue}/receive", emptyNamespace: true, metric: "queues/receive", Params: []Param{queue}, Operations: []Operation{{
			Name: "receiveMessage", Method: http.MethodPost, serve: (*Handler).receive, waits: true, Doc: "Receives one message, which is redelivered unless it is acknowledged.",
			Query: []Param{
				{Name: "wait", Kind: Span, Doc: "How long to wait for a message, up to 1m. The wait ends after 50s at the latest."},
				{Name: "visibility", Kind: Span, Doc: "The visibility timeout. The default is the queue's setting."},
			},
			Headers: once,
			Answers: []Answer{
				message(Param{Name: "Flotilla-Receipt", Required: true, Doc: "The receipt for acknowledging, extending or nacking the message."}),
				{Status: http.StatusNoContent, Doc: "There is no message."},
			},
		}}},
		{Path: "queues/{queue}/messages/{receipt}/extend", Params: []Param{queue, receipt}, Operations: []Operation{{
			Name: "extendMessage", Method: http.MethodPost, serve: (*Handler).extend, Doc: "Extends the visibility timeout of a received message.",
			Query:   []Param{{Name: "visibility", Kind: Span, Doc: "The new visibility timeout, from now. The default is the queue's setting."}, fenceParam()},
			Headers: once, Answers: done,
		}}},
		{Path: "queues/{queue}/messages/{receipt}/nack", Params: []Param{queue, receipt}, Operations: []Operation{{
			Name: "nackMessage", Method: http.MethodPost, serve: (*Handler).nack, Doc: "Nacks a received message, which returns it to the queue.",
			Query: []Param{
				{Name: "delay", Kind: Span, Doc: "The delay before the message is redelivered."},
				{Name: "reason", Doc: "A human-readable reason for the nack."},
				{Name: "dead_letter", Kind: Bool, Doc: "Moves the message to the dead-letter queue immediately."},
				{Name: "untried", Kind: Bool, Doc: "Does not count this delivery as an attempt."},
				fenceParam(),
			},
			Headers: once, Answers: done,
		}}},
		{
			Path: "queues/{queue}/messages/{receipt}", greedy: true, emptyNamespace: true, metric: "queues/messages",
			Params: []Param{queue, {Name: "receipt", Doc: "The message's receipt, or the ID returned when it was sent."}},
			Operations: []Operation{
				{
					Name: "showMessage", Method: http.MethodGet, serve: (*Handler).getMessage, when: isNumbered, Doc: "Returns a message without receiving it. The path must contain its ID, not a receipt.",
					Answers: []Answer{message(Param{Name: "Flotilla-Message-State", Required: true, Values: []string{"ready", "delayed", "in-flight"}, Doc: "The state of the message."})},
				},
				{
					Name: "deleteMessage", Method: http.MethodDelete, serve: (*Handler).deleteMessage, Doc: "Acknowledges a message by receipt, or cancels it by ID.",
					Query:   []Param{fenceParam(), {Name: "running", Kind: Bool, Doc: "With an ID, also cancels a job that is running."}},
					Headers: once, Answers: done,
				},
			},
		},
	}
}

func lockEndpoints() []Endpoint {
	var (
		lock  = Param{Name: "lock", Doc: "The lock. Slashes in its name are sent as %2F."}
		token = Param{Name: "token", Doc: "The fencing token returned when the lock was acquired. The response is 412 if it no longer holds the lock."}
		held  = []Answer{{
			Status: http.StatusOK, Doc: "The caller holds the lock.", JSON: heldLock{},
			Headers: []Param{{Name: "Flotilla-Token", Kind: Count, Required: true, Doc: "The fencing token."}},
		}}
	)
	return []Endpoint{
		{Path: "locks/{lock}", Params: []Param{lock}, Operations: []Operation{
			{
				Name: "showLock", Method: http.MethodGet, serve: (*Handler).showLock, Doc: "Returns a lock's holders and the number of waiters.",
				Answers: []Answer{{Status: http.StatusOK, Doc: "The state of the lock.", JSON: lockState{}}},
			},
			{
				Name: "takeLock", Method: http.MethodPost, serve: (*Handler).takeLock, waits: true, Doc: "Acquires a lock. The response is 409 if another client holds it.",
				Query: []Param{
					{Name: "ttl", Kind: Span, Doc: "How long the lock lasts unless it is renewed. The default is 1m."},
					{Name: "wait", Kind: Span, Doc: "How long to wait for the lock, up to 1m. The wait ends after 50s at the latest."},
					{Name: "shared", Kind: Bool, Doc: "Acquires the lock in shared mode."},
					{Name: "permits", Kind: Count, Doc: "Makes the lock a semaphore with this many permits. All holders must use the same number."},
				},
				Headers: []Param{{Name: "Idempotency-Key", Doc: "A retry returns the same token while it holds the lock, or 422 if shared or permits differs."}},
				Answers: held,
			},
		}},
		{Path: "locks/{lock}/{token}", hint: "if the lock's name has a slash, write it as %2F", Params: []Param{lock, token}, Operations: []Operation{{
			Name: "freeLock", Method: http.MethodDelete, serve: (*Handler).releaseLock, Doc: "Releases a lock.",
			Headers: []Param{idempotencyKey()}, Answers: []Answer{{Status: http.StatusNoContent, Doc: "The lock is released."}},
		}}},
		{Path: "locks/{lock}/{token}/renew", Params: []Param{lock, token}, Operations: []Operation{{
			Name: "renewLock", Method: http.MethodPost, serve: (*Handler).renewLock, Doc: "Renews a lock, which resets its TTL.", Answers: held,
		}}},
	}
}

func prometheusEndpoints() []Endpoint {
	return []Endpoint{
		{Path: "services", Operations: []Operation{{
			Name: "listTargets", Method: http.MethodGet, serve: (*Handler).listTargets,
			Doc: "Lists service instances for Prometheus HTTP service discovery. Fails above 1,000 services or 16 MiB.",
			Query: []Param{
				{Name: "format", Required: true, Values: []string{"prometheus"}, Doc: "The response format."},
				{Name: "service", Doc: "Only this service."},
				{Name: "prefix", Doc: "Only services with this name prefix."},
				{Name: "healthy", Kind: Bool, Doc: "Omits critical instances."},
			},
			Answers: []Answer{{Status: http.StatusOK, Doc: "One group for each instance that has a port.", JSON: []targetGroup{}}},
		}}},
		{Path: "metrics", OfTenant: true, Operations: []Operation{{
			Name: "getMetrics", Method: http.MethodGet, serve: (*Handler).serveMetrics, Doc: "Reports the tenant's metrics: its queues, and its usage against its limits.",
			Query: []Param{
				{Name: "namespace", Doc: "Only this namespace and its queues."},
				{Name: "queue", Doc: "Only this queue."},
				{Name: "prefix", Doc: "Only queues with this name prefix."},
			},
			Answers: []Answer{{Status: http.StatusOK, Doc: "The metrics in the Prometheus text format.", ContentType: scrape.ContentType}},
		}}},
	}
}
