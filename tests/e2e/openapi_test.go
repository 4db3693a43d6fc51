package e2e

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/flotillakv/flotilla/gateway/protocols/rest"
	"github.com/flotillakv/flotilla/tests/process"
)

// A description holds a node's /openapi.json document, and tracks the calls that were validated against it.
type description struct {
	curl     curl
	root     any
	compiler *jsonschema.Compiler
	// operations maps operation IDs to JSON pointers.
	operations map[string]string
	// seen holds the operation ID and HTTP status of each response so far, separated by a space.
	seen map[string]bool
}

func descriptionOf(t *testing.T, node *process.Process) *description {
	t.Helper()
	root, err := jsonschema.UnmarshalJSON(strings.NewReader(curl{base: node.Info.APIURL}.get(t, "/openapi.json").ok(t).body))
	require.NoError(t, err)
	d := &description{curl: curlOf(node), root: root, compiler: jsonschema.NewCompiler(), operations: map[string]string{}, seen: map[string]bool{}}
	for path := range d.object("#/paths") {
		for member := range d.object(below("#/paths", path)) {
			at := below("#/paths", path, member)
			d.operations[d.text(at+"/operationId")] = at
		}
	}
	// Reject undocumented fields. The schemas allow them so that later versions can add fields, but this version must document
	// all that it returns.
	for name := range d.object("#/components/schemas") {
		if schema := d.object("#/components/schemas/" + name); schema["properties"] != nil {
			schema["additionalProperties"] = false
		}
	}
	d.compiler.AssertFormat()
	d.compiler.AssertContent()
	require.NoError(t, d.compiler.AddResource("urn:api", root))
	return d
}

// below is a helper that appends the given names to a JSON pointer.
func below(pointer string, names ...string) string {
	for _, name := range names {
		pointer += "/" + url.PathEscape(strings.ReplaceAll(name, "/", "~1"))
	}
	return pointer
}

func nameIn(pointer string, i int) string {
	name, _ := url.PathUnescape(strings.Split(pointer, "/")[i])
	return strings.ReplaceAll(name, "~1", "/")
}

// at returns the value at a JSON pointer, or nil if there is none.
func (d *description) at(pointer string) any {
	value := d.root
	for i := range strings.Count(pointer, "/") {
		object, _ := value.(map[string]any)
		value = object[nameIn(pointer, i+1)]
	}
	return value
}

func (d *description) object(pointer string) map[string]any {
	object, _ := d.at(pointer).(map[string]any)
	return object
}

func (d *description) text(pointer string) string {
	text, _ := d.at(pointer).(string)
	return text
}

func (d *description) validate(t *testing.T, pointer, text string) error {
	t.Helper()
	schema, err := d.compiler.Compile("urn:api" + pointer)
	require.NoError(t, err)
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	require.NoError(t, err, text)
	return schema.Validate(value)
}

// check validates a response's status, headers and body against an operation's description.
func (d *description) check(t *testing.T, id string, got answer) answer {
	t.Helper()
	status := strconv.Itoa(got.status)
	at := below(d.operations[id], "responses", status)
	if got.status >= http.StatusBadRequest {
		status, at = "default", d.text(d.operations[id]+"/responses/default/$ref")
	}
	require.NotNil(t, d.object(at), "%s has no status %d: %s", id, got.status, got.body)
	d.seen[id+" "+status] = true
	var headers []string
	for name := range d.object(at + "/headers") {
		headers = append(headers, http.CanonicalHeaderKey(name))
		value := got.header.Get(name)
		if value == "" {
			require.Nil(t, d.at(below(at, "headers", name, "required")), "%s lacks %s", id, name)
		} else if schema := below(at, "headers", name, "schema"); d.at(schema) != nil {
			if d.text(schema+"/type") == "string" {
				value = strconv.Quote(value)
			}
			require.NoError(t, d.validate(t, schema, value), "%s: %s", id, name)
		}
	}
	for name := range got.header {
		if status != "default" && (strings.HasPrefix(name, "Flotilla-") || name == "Etag") {
			require.Contains(t, headers, name, id)
		}
	}
	if d.at(at+"/content") == nil {
		require.Empty(t, got.body, id)
		return got
	}
	contentType := got.header.Get("Content-Type")
	require.Contains(t, d.object(at+"/content"), contentType, id)
	if contentType == "application/json" {
		require.NoError(t, d.validate(t, below(at, "content", contentType, "schema"), got.body), "%s: %s", id, got.body)
	}
	return got
}

// requireAllSeen checks that every documented response was seen for the operations under a path.
func (d *description) requireAllSeen(t *testing.T, prefix string) {
	t.Helper()
	for id, at := range d.operations {
		for status := range d.object(at + "/responses") {
			if strings.HasPrefix(nameIn(at, 2), prefix) {
				require.True(t, d.seen[id+" "+status], "no request in this test covers response %s of %s", status, id)
			}
		}
	}
}

// open starts a request with a streaming response.
func (d *description) open(t *testing.T, id, method, path, body string, header http.Header) *bufio.Reader {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	request, err := http.NewRequestWithContext(ctx, method, d.curl.base+path, strings.NewReader(body))
	require.NoError(t, err)
	request.Header = header
	header.Set("Authorization", "Bearer "+d.curl.key)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	t.Cleanup(func() { _ = response.Body.Close() })
	d.check(t, id, answer{status: response.StatusCode, header: response.Header})
	return bufio.NewReader(response.Body)
}

// pathOf fills in an operation's path parameters, in order.
func (d *description) pathOf(id string, parts ...string) string {
	return regexp.MustCompile(`\{\w+\}`).ReplaceAllStringFunc(nameIn(d.operations[id], 2), func(name string) (part string) {
		if name == "{namespace}" {
			return "default"
		}
		part, parts = parts[0], parts[1:]
		return url.PathEscape(part)
	})
}

// TestOpenAPIDocumentIsComplete checks that the OpenAPI document matches the table of plain HTTP routes and the proto files
// exactly.
func TestOpenAPIDocumentIsComplete(t *testing.T) {
	t.Parallel()
	d := descriptionOf(t, process.Shared(t))
	want := []string{"/openapi.json get", "/.well-known/jwks.json get"}
	for _, e := range rest.Endpoints() {
		for _, op := range e.Operations {
			member := map[bool]string{false: strings.ToLower(op.Method), true: "x-flotilla-watch"}[op.Stream]
			if want = append(want, rest.Base+e.Path+" "+member); !e.OfTenant {
				want = append(want, rest.NamespaceBase+e.Path+" "+member)
			}
		}
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("flotilla.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				want = append(want, fmt.Sprintf("/%s/%s post", service.FullName(), service.Methods().Get(j).Name()))
			}
		}
		return true
	})
	var got []string
	for _, at := range d.operations {
		got = append(got, nameIn(at, 2)+" "+nameIn(at, 3))
	}
	require.ElementsMatch(t, want, got)

	for name := range d.object("#/components/schemas") {
		_, err := d.compiler.Compile("urn:api#/components/schemas/" + name)
		require.NoError(t, err)
	}
	for _, id := range []string{"getDescription", "getTokenKeys"} {
		require.Equal(t, http.StatusOK, curl{base: d.curl.base}.get(t, d.pathOf(id)).status)
	}
	// Requests that the node rejects as malformed must also fail schema validation.
	for _, wrong := range []string{`{"key": "YQ==", "range": {}}`, `{"key": "a b"}`, `{"fence": {"token": "-1"}}`, `{"keys": "YQ=="}`} {
		require.Error(t, d.validate(t, "#/components/schemas/DeleteRequest", wrong), wrong)
		require.Equal(t, http.StatusBadRequest, d.check(t, "Delete", d.curl.post(t, "flotilla.v1.KVService/Delete", wrong)).status, wrong)
	}
}

// TestPlainResponsesMatchOpenAPI triggers every documented response of every plain HTTP operation.
func TestPlainResponsesMatchOpenAPI(t *testing.T) {
	t.Parallel()
	d := descriptionOf(t, process.Dev(t))
	d.curl.post(t, "flotilla.v1.LeaseService/GrantLease", `{"id": "7", "ttl": "3600s"}`).ok(t)
	d.curl.post(t, "flotilla.v1.RegistryService/RegisterInstance", `{"lease": "7", "instance": {"service": "s", "id": "i", "address": "::1", "port": 80}}`).ok(t)
	for _, suffix := range []string{"", "InNamespace"} {
		// call sends a request and validates the response. The request is given as a string of the form "OPERATION_ID PATH_PARAMETER...
		// ?QUERY".
		call := func(request, body string, headers ...string) answer {
			t.Helper()
			request, query, _ := strings.Cut(request, " ?")
			words := strings.Split(request, " ")
			id := words[0] + suffix
			got := d.check(t, id, d.curl.do(t, strings.ToUpper(nameIn(d.operations[id], 3)), d.pathOf(id, words[1:]...)+"?"+query, body, headers...))
			require.Less(t, got.status, http.StatusBadRequest, "%s: %s", id, got.body)
			return got
		}
		first := call("putKey a/b", "1").header.Get("Flotilla-Revision")
		call("addToKey a/b ?add=-5", "")
		call("putKey \xff ?ttl=1h", "\xff")
		call("getKey a/b", "", "If-None-Match", call("getKey a/b", "").header.Get("ETag"))
		call("setKeyTTL a/b ?ttl=1h", "")
		call("extendKey a/b", "")
		call("getKeyWithTTL a/b", "", "If-None-Match", call("getKeyWithTTL a/b", "").header.Get("ETag"))
		call("removeKeyTTL a/b", "")
		call("listKeys", "", "If-None-Match", "*")
		call("listKeys", "")
		call("listKeys ?limit=1", "")
		call("deleteKey a/b", "")
		call("deleteKeys ?all=true", "")
		for _, id := range []string{"watchKey" + suffix, "watchKeys" + suffix} {
			events := d.open(t, id, http.MethodGet, d.pathOf(id, "a/b")+"?watch=true&prev_kv=true&start_revision="+first, "", http.Header{})
			for event, last := "", ""; last != "delete"; {
				line, err := events.ReadString('\n')
				require.NoError(t, err)
				if name, ok := strings.CutPrefix(line, "event: "); ok {
					event = strings.TrimSpace(name)
				} else if data, ok := strings.CutPrefix(line, "data: "); ok {
					require.NoError(t, d.validate(t, d.text(d.operations[id]+"/responses/200/x-flotilla-events/"+event+"/$ref"), data))
					last = event
				}
			}
		}

		require.Equal(t, http.StatusNoContent, call("receiveMessage empty", "").status)
		var sent struct{ ID string }
		call("sendMessage q ?delay=1h", "later").decode(t, &sent)
		call("showMessage q "+sent.ID, "")
		call("deleteMessage q "+sent.ID, "")
		call("sendMessage q", "now", "Flotilla-Attributes", `{"a":"b","large":"`+strings.Repeat("x", 3000)+`"}`)
		receive := func() string {
			return call("receiveMessage q ?wait=1m&visibility=1h", "").header.Get("Flotilla-Receipt")
		}
		receipt := receive()
		call("extendMessage q "+receipt+" ?visibility=2h", "")
		call("nackMessage q "+receipt, "")
		call("deleteMessage q "+receive(), "")
		d.curl.post(t, "flotilla.v1.QueueService/SetQueue", `{"queue": "q", "settings": {"jobRetention": "60s"}}`).ok(t)
		call("sendMessage q", "tracked").decode(t, &sent)
		call("nackMessage q "+receive(), "")
		receipt = receive()
		call("setJobProgress q "+receipt, "half")
		call("completeJob q "+receipt, "\xff")
		call("showJob q "+sent.ID+" ?wait=1s", "")

		token := call("takeLock a/b ?ttl=1h", "").header.Get("Flotilla-Token")
		call("showLock a/b", "")
		call("renewLock a/b "+token, "")
		call("freeLock a/b "+token, "")
		call("showLock a/b", "")
		call("listTargets ?format=prometheus", "")

		for _, id := range []string{"takeTokens", "showBucket", "refundTokens"} {
			call(id+" a/b ?rate=1&period=1h", "")
		}
		call("resetBucket a/b", "")

		version := strings.Trim(call("putConfig a/b", "{}").header.Get("ETag"), `"`)
		call("revertConfig a/b ?version="+version, "")
		call("showConfig a/b", "", "If-None-Match", call("showConfig a/b", "").header.Get("ETag"))
		call("showConfigs", "")
		call("showConfigVersions a/b", "")
		call("removeConfig a/b", "")

		call("saveSchedule a/b ?queue=runs&every=1h&jitter=1m&catch_up=0&ends_at=2099-01-01T00:00:00Z", "\xff")
		for _, id := range []string{"triggerSchedule", "suspendSchedule", "resumeSchedule", "showSchedule", "showSchedules", "showRuns", "removeSchedule"} {
			call(id+" a/b", "")
		}
	}
	d.check(t, "getMetrics", d.curl.get(t, "/v1/metrics").ok(t))
	for id, at := range d.operations {
		if path := d.pathOf(id, "7", "7"); rest.Serves(path) {
			method, query := strings.ToUpper(nameIn(at, 3)), "?add=1&unknown=1"
			if nameIn(at, 3) == "x-flotilla-watch" {
				method, query = http.MethodGet, "?watch=true&unknown=1"
			}
			require.Equal(t, http.StatusBadRequest, d.check(t, id, d.curl.do(t, method, path+query, "")).status, id)
			require.Equal(t, http.StatusUnauthorized, d.check(t, id, curl{base: d.curl.base}.do(t, method, path+query, "")).status, id)
		}
	}
	d.requireAllSeen(t, rest.Base)
}

// describedCalls lists RPCs that succeed if they are called in this order. A placeholder such as $name stands for the value that the
// field of that name had in the most recent response that contained it.
const describedCalls = `
WhoAmI {}
ExchangeToken {"ttl": "60s", "permissions": [{"actions": ["ACTION_READ"], "namespace": "default"}]}
GrantLease {"id": "7", "ttl": "3600s"}
Put {"key": "YQ==", "value": "MQ==", "lease": "7"}
Add {"key": "YQ==", "delta": "-9007199254740993"}
Get {"key": "YQ=="}
GetWithTTL {"key": "YQ=="}
ExtendTTL {"key": "YQ==", "ttl": "60s"}
CheckRateLimit {"limit": {"name": "b", "rate": 1, "period": "3600s"}}
GetRateLimit {"limit": {"name": "b", "rate": 1, "period": "3600s"}}
RefundRateLimit {"limit": {"name": "b", "rate": 1, "period": "3600s"}}
ResetRateLimit {"name": "b"}
Range {"keys": {}, "sortTarget": "SORT_TARGET_KEY", "countTotal": true}
Txn {"compare": [{"key": "YQ==", "relation": "RELATION_EQUAL", "version": "2"}], "success": [{"get": {"key": "YQ=="}}]}
Batch {"operations": [{"get": {}}, {"put": {"key": "Yg==", "value": "/w=="}}, {"call": {"@type": "type.googleapis.com/flotilla.v1.GetLockRequest", "name": "l"}}]}
Delete {"key": "Yg==", "prevKv": true}
Compact {"revision": "2"}
KeepAlive {"ids": ["7"]}
GetLease {"id": "7", "keys": true}
ListLeases {}
AcquireLock {"name": "l", "lease": "7"}
AwaitLock {"name": "l", "token": "$token"}
GetLock {"name": "l"}
ListLocks {}
ReleaseLock {"name": "l", "token": "$token"}
AcquireLock {"name": "l", "lease": "7", "permits": 2}
ForceReleaseLock {"name": "l"}
Campaign {"name": "e", "lease": "7", "value": "YQ=="}
AwaitLeadership {"name": "e", "token": "$token"}
Proclaim {"name": "e", "token": "$token", "value": "Yg=="}
Leader {"name": "e"}
Resign {"name": "e", "token": "$token"}
SetQueue {"queue": "q", "settings": {"visibility": "3600.5s", "deliveriesPerSecond": 1000.5, "jobRetention": "60s"}}
SendMessages {"queue": "q", "messages": [{"body": "YQ==", "attributes": {"a": "b"}}]}
AwaitMessages {"queue": "q"}
PeekMessages {"queue": "q"}
ReceiveMessages {"queue": "q", "wait": "60s"}
ExtendMessages {"queue": "q", "receipts": ["$receipt"]}
NackMessages {"queue": "q", "receipts": ["$receipt"]}
AckMessages {"queue": "q", "receipts": ["$receipt"]}
GetMessage {"queue": "q", "id": "$id"}
RescheduleMessage {"queue": "q", "id": "$id", "delay": "3600s"}
CancelMessage {"queue": "q", "id": "$id"}
GetJob {"queue": "q", "id": "$id"}
ListJobs {"queue": "q", "state": "JOB_STATE_CANCELED"}
SendMessages {"queue": "other", "messages": [{"body": "YQ=="}]}
RedriveMessage {"queue": "other", "id": "$id", "to": "q"}
RedriveMessages {"queue": "q", "to": "other"}
GetQueue {"queue": "q"}
ListQueues {}
PurgeQueue {"queue": "other"}
PutSchedule {"schedule": {"name": "s", "cron": "30 2 * * *", "zone": "Europe/Berlin", "queue": "q"}}
RunSchedule {"name": "s"}
GetSchedule {"name": "s", "next": 2}
ListSchedules {}
ListRuns {"name": "s"}
PauseSchedule {"name": "s"}
DeleteSchedule {"name": "s"}
SetService {"service": "s", "settings": {"keepPercent": 50}}
RegisterInstance {"lease": "7", "instance": {"service": "s", "id": "i", "address": "::1", "port": 80, "metadata": {"a": "b"}}}
SetHealth {"service": "s", "id": "i", "token": "$token", "health": "HEALTH_WARNING"}
AwaitInstance {"service": "s", "id": "i", "token": "$token"}
ResolveService {"service": "s"}
ListServices {}
DeregisterInstance {"service": "s", "id": "i", "token": "$token"}
PublishConfig {"name": "c", "body": "e30=", "contentType": "application/json"}
PublishConfig {"name": "c", "body": "W10=", "contentType": "application/json", "rollout": {"percent": 12.5}}
SetRollout {"name": "c", "rollout": {"version": "2", "percent": 50}}
GetConfig {"name": "c"}
FetchConfigs {"names": ["c"]}
ListConfigs {}
ListConfigVersions {"name": "c"}
DiffConfig {"name": "c", "from": "1", "to": "2"}
EndRollout {"name": "c", "version": "2", "promote": true}
RollbackConfig {"name": "c", "version": "1"}
DeleteConfig {"name": "c"}
SetWorkGroup {"name": "w", "settings": {"partitions": 2}}
JoinWorkGroup {"name": "w", "worker": "a", "lease": "7"}
ReportProgress {"name": "w", "token": "$token"}
AwaitAssignment {"name": "w", "token": "$token"}
GetWorkGroup {"name": "w"}
ListWorkGroups {}
LeaveWorkGroup {"name": "w", "token": "$token"}
DeleteWorkGroup {"name": "w"}
RevokeLease {"id": "7"}
GetLimits {}
GetUsage {}
CreateNamespaces {"names": ["n"]}
ListNamespaces {}
DeleteNamespaces {"names": ["n"]}
CreateAPIKey {"description": "d", "expireTime": "2200-01-01T00:00:00Z"}
RotateAPIKey {"id": "$id", "overlap": "3600s"}
RevokeAPIKey {"id": "$id"}
ListAPIKeys {}
ListIssuers {}
SetOrigins {"origins": ["https://app.example.com"]}
ListOrigins {}
`

// TestRPCResponsesMatchOpenAPI validates the responses to describedCalls, an error from every unary RPC, and the frames of a stream.
func TestRPCResponsesMatchOpenAPI(t *testing.T) {
	t.Parallel()
	d := descriptionOf(t, process.Dev(t))
	values, field := map[string]string{}, regexp.MustCompile(`"(token|receipt|id)":\s*"([^"]*)"`)
	for line := range strings.Lines(strings.TrimSpace(describedCalls)) {
		id, request, _ := strings.Cut(line, " ")
		for name, value := range values {
			request = strings.ReplaceAll(request, "$"+name, value)
		}
		require.NoError(t, d.validate(t, below(d.operations[id], "requestBody", "content", "application/json", "schema"), request), id)
		got := d.check(t, id, d.curl.post(t, d.pathOf(id)[1:], request))
		require.Equal(t, http.StatusOK, got.status, "%s: %s", id, got.body)
		for _, found := range slices.Backward(field.FindAllStringSubmatch(got.body, -1)) {
			values[found[1]] = found[2]
		}
	}
	for _, id := range slices.Sorted(maps.Keys(d.operations)) {
		if path := d.pathOf(id, "", ""); strings.HasPrefix(path, "/flotilla.v1.") && d.at(d.operations[id]+"/x-flotilla-stream") == nil {
			require.Equal(t, http.StatusBadRequest, d.check(t, id, d.curl.post(t, path[1:], `{"unknown": 1}`)).status, id)
		}
	}
	require.Equal(t, http.StatusUnauthorized, d.check(t, "Get", curl{base: d.curl.base}.post(t, "flotilla.v1.KVService/Get", "{}")).status)
	require.Equal(t, http.StatusNotFound, d.check(t, "RevokeLease", d.curl.post(t, "flotilla.v1.LeaseService/RevokeLease", `{"id": "8"}`)).status)

	// frame returns the first frame of a RangeStream response.
	frame := func(request string) (flags byte, body []byte) {
		framed := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request))), request...)
		frames := d.open(t, "RangeStream", http.MethodPost, d.pathOf("RangeStream"), string(framed), http.Header{"Content-Type": {"application/connect+json"}, "Accept-Encoding": {"identity"}})
		all, err := io.ReadAll(frames)
		require.NoError(t, err)
		return all[0], all[5 : 5+binary.BigEndian.Uint32(all[1:])]
	}
	d.curl.put(t, "/v1/kv/a", "1").ok(t)
	flags, body := frame(`{"range": {}}`)
	require.Zero(t, flags, "%s", body)
	require.NoError(t, d.validate(t, d.text(d.operations["RangeStream"]+"/x-flotilla-stream/response/$ref"), string(body)))
	flags, body = frame(`{"range": {"namespace": "none"}}`)
	require.EqualValues(t, 2, flags)
	var end struct{ Error json.RawMessage }
	require.NoError(t, json.Unmarshal(body, &end))
	require.NoError(t, d.validate(t, "#/components/schemas/ConnectError", string(end.Error)))
}
