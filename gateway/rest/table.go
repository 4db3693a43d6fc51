package rest

import (
	"net/http"
	"slices"

	"github.com/flotillakv/flotilla/gateway/scrape"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// endpoints are all paths of the surface. A request goes to the first one that fits. The texts are the public manual.
//
//nolint:gochecknoglobals // a table that nothing changes
var endpoints = slices.Concat(keyEndpoints(), queueEndpoints(), lockEndpoints(), prometheusEndpoints())

const bytesType = "application/octet-stream"

func fenceParam() Param {
	return Param{Name: "fence", Doc: "LOCK:TOKEN. The request is refused with 412 unless that lock is held under that fencing token."}
}

func idempotencyKey() Param {
	return Param{Name: "Idempotency-Key", Doc: "Makes a retry safe for ten minutes: it gets the first answer. A different request with the same key is refused with 422."}
}

func keyEndpoints() []Endpoint {
	var (
		prefix       = Param{Name: "prefix", Doc: "Keys that begin with this."}
		start        = Param{Name: "start", Doc: "Keys from this one on, in byte order."}
		end          = Param{Name: "end", Doc: "Keys before this one, in byte order."}
		revision     = Param{Name: "revision", Kind: Count, Doc: "The revision to read at. The default is the newest."}
		serializable = Param{Name: "serializable", Kind: Bool, Doc: "Lets a replica answer that may lag behind."}
		watch        = Param{Name: "watch", Kind: Bool, Doc: "Answers with a stream of server-sent events, as `Accept: text/event-stream` does. Generated clients cannot read that."}

		ifMatch     = Param{Name: "If-Match", Doc: "ETags, or *. The request is refused with 412 unless one of them is current."}
		readHeaders = []Param{ifMatch, {Name: "If-None-Match", Doc: "ETags, or *. The answer is 304 if one of them is current."}}
		conditions  = []Param{ifMatch, {Name: "If-None-Match", Doc: "ETags, or * for any. The write is refused with 412 if one of them is current."}, idempotencyKey()}

		latest     = Param{Name: "Flotilla-Revision", Kind: Count, Required: true, Doc: "The namespace's revision."}
		keyTag     = Param{Name: "ETag", Required: true, Doc: "The key's mod revision, in quotes."}
		listTag    = Param{Name: "ETag", Required: true, Doc: "The revision that the list shows, in quotes."}
		keyHeaders = []Param{
			keyTag, latest,
			{Name: "Flotilla-Create-Revision", Kind: Count, Required: true, Doc: "The revision at which the key was created."},
			{Name: "Flotilla-Version", Kind: Count, Required: true, Doc: "The number of writes since the key was created."},
		}
		deleted = []Answer{{Status: http.StatusOK, Doc: "The keys are gone, or there were none.", Headers: []Param{latest}, JSON: deletion{}}}
	)
	watchOperation := func(name, doc string, bounds ...Param) Operation {
		return Operation{
			Name: name, Method: http.MethodGet, Stream: true, serve: (*Handler).watch, when: asksToWatch, Doc: doc,
			Query: append([]Param{
				watch,
				{Name: "start_revision", Kind: Count, Doc: "The first revision to report. The default is the next one. The answer is 410 if it was compacted."},
				{Name: "prev_kv", Kind: Bool, Doc: "Adds the version before each change."},
				{Name: tokenParam, Doc: "A token for event streams, for callers that cannot send Authorization."},
			}, bounds...),
			Headers: []Param{{Name: "Last-Event-ID", Kind: Count, Doc: "The last id that the caller has seen. The watch continues after it."}},
			Answers: []Answer{{
				Status: http.StatusOK, ContentType: "text/event-stream",
				Doc:     "The changes. The last event of a revision has the revision as its id. An id without data means that nothing happened up to it.",
				Headers: []Param{{Name: latest.Name, Kind: Count, Doc: "The namespace's revision when the watch began."}},
				Events:  map[string]any{"put": putEvent{}, "delete": deleteEvent{}, "error": &flotillav1.Error{}},
			}},
		}
	}
	return []Endpoint{
		{Path: "kv", Operations: []Operation{
			watchOperation("watchKeys", "Reports changes of keys as they happen.", prefix, start, end),
			{
				Name: "listKeys", Method: http.MethodGet, serve: (*Handler).list, Doc: "Lists keys at one revision.",
				Query: []Param{
					prefix, start, end,
					{Name: "limit", Kind: Count, Doc: "The most keys to return. The default is 1,000."},
					revision,
					{Name: "keys_only", Kind: Bool, Doc: "Leaves the values out."},
					serializable, watch,
					{Name: "cursor", Doc: "Continues the list that returned it."},
				},
				Headers: readHeaders,
				Answers: []Answer{
					{Status: http.StatusOK, Doc: "A page of keys.", Headers: []Param{listTag, latest}, JSON: keyList{}},
					{Status: http.StatusNotModified, Doc: "Nothing in the namespace has changed.", Headers: []Param{listTag, latest}},
				},
			},
			{
				Name: "deleteKeys", Method: http.MethodDelete, serve: (*Handler).deleteRange, Doc: "Removes keys. It needs prefix, start or end, or else all.",
				Query:   []Param{prefix, start, end, {Name: "all", Kind: Bool, Doc: "Removes all keys of the namespace."}, fenceParam()},
				Headers: []Param{idempotencyKey()}, Answers: deleted,
			},
		}},
		{Path: "kv/{key}", greedy: true, metric: "kv", Params: []Param{{Name: "key", Doc: "The key. Its slashes may be sent as they are or as %2F."}}, Operations: []Operation{
			watchOperation("watchKey", "Reports changes of a key as they happen."),
			{
				Name: "getKey", Method: http.MethodGet, serve: (*Handler).get, Doc: "Reads a key. The answer is 404 if it does not exist.",
				Query: []Param{revision, serializable, watch}, Headers: readHeaders,
				Answers: []Answer{
					{Status: http.StatusOK, Doc: "The value as it is stored.", Headers: keyHeaders, ContentType: bytesType},
					{Status: http.StatusNotModified, Doc: "The caller has the current value.", Headers: keyHeaders},
				},
			},
			{
				Name: "putKey", Method: http.MethodPut, serve: (*Handler).put, Doc: "Writes a key.",
				Query:   []Param{fenceParam(), {Name: "ttl", Kind: Span, Doc: "Deletes the key after this time. It also takes the permission `lease`."}},
				Headers: conditions, Body: "The whole value.",
				Answers: []Answer{{Status: http.StatusOK, Doc: "The key is written.", Headers: []Param{keyTag, latest}, JSON: written{}}},
			},
			{
				Name: "addToKey", Method: http.MethodPost, serve: (*Handler).add, when: asksToAdd, Doc: "Adds to the number that a key holds. A missing key counts as 0.",
				Query:   []Param{{Name: "add", Kind: Integer, Required: true, Doc: "The number to add, which may be negative."}, fenceParam()},
				Headers: conditions,
				Answers: []Answer{{Status: http.StatusOK, Doc: "The sum.", Headers: []Param{keyTag, latest}, JSON: sum{}}},
			},
			{
				Name: "deleteKey", Method: http.MethodDelete, serve: (*Handler).delete, Doc: "Removes a key.",
				Query: []Param{fenceParam()}, Headers: conditions, Answers: deleted,
			},
		}},
	}
}

func queueEndpoints() []Endpoint {
	var (
		queue   = Param{Name: "queue", Doc: "The queue. Slashes in its name are sent as %2F."}
		receipt = Param{Name: "receipt", Doc: "The receipt that came with the message. The answer is 410 if it is no longer valid."}
		once    = []Param{idempotencyKey()}
		done    = []Answer{{Status: http.StatusNoContent, Doc: "It is done."}}
	)
	message := func(more Param) Answer {
		return Answer{Status: http.StatusOK, Doc: "The body of the message.", ContentType: bytesType, Headers: []Param{
			more,
			{Name: "Flotilla-Message-Id", Kind: Count, Required: true, Doc: "The message's number."},
			{Name: "Flotilla-Deliveries", Kind: Count, Required: true, Doc: "How often it has been received."},
			{Name: attributesHeader, Doc: "Up to 2 KiB of its attributes, as a JSON object."},
			{Name: omittedHeader, Kind: Count, Doc: "How many attributes did not fit."},
		}}
	}
	return []Endpoint{
		{Path: "queues/{queue}/messages", emptyNamespace: true, metric: "queues/messages", Params: []Param{queue}, Operations: []Operation{{
			Name: "sendMessage", Method: http.MethodPost, serve: (*Handler).send, Doc: "Sends a message.",
			Query: []Param{
				{Name: "delay", Kind: Span, Doc: "Nobody receives the message before this time has passed."},
				{Name: "priority", Kind: Count, Doc: "0 to 9. A message comes before all that have a lower one."},
				{Name: "group", Doc: "The group that the message belongs to."},
				{Name: "dedup_id", Doc: "Messages with the same id count as one within the queue's window."},
				{Name: "unique_key", Doc: "A queue has one message with this key at a time. It needs unique_until."},
				{Name: "unique_until", Values: []string{"begun", "done"}, Doc: "Until when the message keeps others with its unique_key out."},
				fenceParam(),
			},
			Headers: []Param{idempotencyKey(), {Name: attributesHeader, Doc: "The message's attributes, as a JSON object of strings."}},
			Body:    "The body of the message.",
			Answers: []Answer{{Status: http.StatusOK, Doc: "The message is stored.", JSON: sentMessage{}}},
		}}},
		{Path: "queues/{queue}/receive", emptyNamespace: true, metric: "queues/receive", Params: []Param{queue}, Operations: []Operation{{
			Name: "receiveMessage", Method: http.MethodPost, serve: (*Handler).receive, waits: true, Doc: "Receives one message, which comes again unless it is acknowledged.",
			Query: []Param{
				{Name: "wait", Kind: Span, Doc: "How long to wait for a message, up to 1m. The wait ends after 50s at the latest."},
				{Name: "visibility", Kind: Span, Doc: "How long to keep the message from others. The default is the queue's."},
			},
			Headers: once,
			Answers: []Answer{
				message(Param{Name: "Flotilla-Receipt", Required: true, Doc: "Acknowledges the message, extends its time or gives it back."}),
				{Status: http.StatusNoContent, Doc: "There is no message."},
			},
		}}},
		{Path: "queues/{queue}/messages/{receipt}/extend", Params: []Param{queue, receipt}, Operations: []Operation{{
			Name: "extendMessage", Method: http.MethodPost, serve: (*Handler).extend, Doc: "Keeps a received message from others for longer.",
			Query:   []Param{{Name: "visibility", Kind: Span, Doc: "For how long from now on. The default is the queue's."}, fenceParam()},
			Headers: once, Answers: done,
		}}},
		{Path: "queues/{queue}/messages/{receipt}/nack", Params: []Param{queue, receipt}, Operations: []Operation{{
			Name: "nackMessage", Method: http.MethodPost, serve: (*Handler).nack, Doc: "Gives a received message back.",
			Query: []Param{
				{Name: "delay", Kind: Span, Doc: "Nobody receives it again before this time has passed."},
				{Name: "reason", Doc: "Why it is given back, for people."},
				{Name: "dead_letter", Kind: Bool, Doc: "Makes it a dead letter at once."},
				{Name: "untried", Kind: Bool, Doc: "This delivery does not count."},
				fenceParam(),
			},
			Headers: once, Answers: done,
		}}},
		{
			Path: "queues/{queue}/messages/{receipt}", greedy: true, emptyNamespace: true, metric: "queues/messages",
			Params: []Param{queue, {Name: "receipt", Doc: "The receipt that came with a message, or the number that sending it returned."}},
			Operations: []Operation{
				{
					Name: "showMessage", Method: http.MethodGet, serve: (*Handler).lookAt, when: isNumbered, Doc: "Returns a message without receiving it. The path has its number, not a receipt.",
					Answers: []Answer{message(Param{Name: "Flotilla-Message-State", Required: true, Values: []string{"ready", "delayed", "in-flight"}, Doc: "Whether it can be received."})},
				},
				{
					Name: "deleteMessage", Method: http.MethodDelete, serve: (*Handler).deleteMessage, Doc: "Acknowledges a message by its receipt, or cancels it by its number.",
					Query: []Param{fenceParam()}, Headers: once, Answers: done,
				},
			},
		},
	}
}

func lockEndpoints() []Endpoint {
	var (
		lock  = Param{Name: "lock", Doc: "The lock. Slashes in its name are sent as %2F."}
		token = Param{Name: "token", Doc: "The fencing token that taking the lock returned. The answer is 412 if it no longer holds the lock."}
		held  = []Answer{{
			Status: http.StatusOK, Doc: "The caller holds the lock.", JSON: heldLock{},
			Headers: []Param{{Name: "Flotilla-Token", Kind: Count, Required: true, Doc: "The fencing token."}},
		}}
	)
	return []Endpoint{
		{Path: "locks/{lock}", Params: []Param{lock}, Operations: []Operation{
			{
				Name: "showLock", Method: http.MethodGet, serve: (*Handler).showLock, Doc: "Reports who holds a lock, and how many wait for it.",
				Answers: []Answer{{Status: http.StatusOK, Doc: "The state of the lock.", JSON: lockState{}}},
			},
			{
				Name: "takeLock", Method: http.MethodPost, serve: (*Handler).takeLock, waits: true, Doc: "Takes a lock. The answer is 409 if somebody else holds it.",
				Query: []Param{
					{Name: "ttl", Kind: Span, Doc: "How long the lock lasts unless it is renewed. The default is 1m."},
					{Name: "wait", Kind: Span, Doc: "How long to wait for the lock, up to 1m. The wait ends after 50s at the latest."},
					{Name: "shared", Kind: Bool, Doc: "Shares the lock with others who set this."},
					{Name: "permits", Kind: Count, Doc: "Lets this many hold the lock at a time. All of them must name the same number."},
				},
				Headers: []Param{{Name: "Idempotency-Key", Doc: "A retry gets the same token while that holds the lock, or 422 if shared or permits differs."}},
				Answers: held,
			},
		}},
		{Path: "locks/{lock}/{token}", hint: "if the lock's name has a slash, write it as %2F", Params: []Param{lock, token}, Operations: []Operation{{
			Name: "freeLock", Method: http.MethodDelete, serve: (*Handler).releaseLock, Doc: "Releases a lock.",
			Headers: []Param{idempotencyKey()}, Answers: []Answer{{Status: http.StatusNoContent, Doc: "The lock is released."}},
		}}},
		{Path: "locks/{lock}/{token}/renew", Params: []Param{lock, token}, Operations: []Operation{{
			Name: "renewLock", Method: http.MethodPost, serve: (*Handler).renewLock, Doc: "Starts the time of a lock again.", Answers: held,
		}}},
	}
}

func prometheusEndpoints() []Endpoint {
	return []Endpoint{
		{Path: "services", Operations: []Operation{{
			Name: "listTargets", Method: http.MethodGet, serve: (*Handler).listTargets,
			Doc: "Lists instances of services for Prometheus's HTTP service discovery. More than 1,000 services or 16 MiB are refused.",
			Query: []Param{
				{Name: "format", Required: true, Values: []string{"prometheus"}, Doc: "The form of the answer."},
				{Name: "service", Doc: "Only this service."},
				{Name: "prefix", Doc: "Only services whose names begin with this."},
				{Name: "healthy", Kind: Bool, Doc: "Leaves critical instances out."},
			},
			Answers: []Answer{{Status: http.StatusOK, Doc: "One group for each instance that has a port.", JSON: []targetGroup{}}},
		}}},
		{Path: "metrics", OfTenant: true, Operations: []Operation{{
			Name: "getMetrics", Method: http.MethodGet, serve: (*Handler).serveMetrics, Doc: "Reports the tenant's metrics: its queues, and its usage against its limits.",
			Query: []Param{
				{Name: "namespace", Doc: "Only this namespace and its queues."},
				{Name: "queue", Doc: "Only this queue."},
				{Name: "prefix", Doc: "Only queues whose names begin with this."},
			},
			Answers: []Answer{{Status: http.StatusOK, Doc: "The metrics in Prometheus's text format.", ContentType: scrape.ContentType}},
		}}},
	}
}
