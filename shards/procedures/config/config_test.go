package config_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/config"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

// do runs a request, including the steps that the gateway performs before the request enters the log.
func do(t proceduretest.T, n *proceduretest.Namespace, req proto.Message) (proto.Message, error) {
	t.Helper()
	op := procedure.NewTable(config.Procedure()).Op(req)
	if op.Fill != nil {
		if err := op.Fill(req, procedure.Filling{Now: time.UnixMilli(int64(n.Time)), Caller: func() string { return "somebody" }}); err != nil {
			return nil, err
		}
	}

	if err := op.Check(req); err != nil {
		return nil, err
	}
	if op.Preflight != nil {
		var answer proto.Message
		if question := op.Ask(req); question != nil {
			var err error
			answer, err = n.Do(t, question)
			require.NoError(t, err)
		}
		err := op.Preflight(req, answer)
		if quotes, ok := errors.AsType[*procedure.QuoteError](err); ok {
			err = quotes.Quoting
		}
		if err != nil {
			return nil, err
		}
	}
	return n.Do(t, req)
}

func publish(t proceduretest.T, n *proceduretest.Namespace, req *flotillav1.PublishConfigRequest) uint64 {
	t.Helper()
	if req.Name == "" {
		req.Name = "limits"
	}
	answer, err := do(t, n, req)
	require.NoError(t, err)
	published, _ := answer.(*flotillav1.PublishConfigResponse)
	return published.GetVersion()
}

// servedTo returns the version that is served to a client with this subject and these labels, or 0 if there is none.
func servedTo(t proceduretest.T, n *proceduretest.Namespace, subject string, labels map[string]string) uint64 {
	t.Helper()
	documents := proceduretest.Must[*flotillav1.FetchConfigsResponse](t, n, &flotillav1.FetchConfigsRequest{Names: []string{"limits"}, Subject: subject, Labels: labels}).GetDocuments()
	if len(documents) == 0 {
		return 0
	}
	return documents[0].GetVersion()
}

func get(t proceduretest.T, n *proceduretest.Namespace, version uint64) *flotillav1.GetConfigResponse {
	t.Helper()
	return proceduretest.Must[*flotillav1.GetConfigResponse](t, n, &flotillav1.GetConfigRequest{Name: "limits", Version: version})
}

func TestVersions(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(config.ID)
	one := publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte(`{"max": 1}`), Comment: "first", ExpectedVersion: new(uint64(0))})
	require.EqualValues(t, 1, one)
	require.EqualValues(t, 2, publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("max: 2\r\n"), ContentType: "yaml", ExpectedVersion: &one}))
	_, err := do(t, n, &flotillav1.PublishConfigRequest{Name: "limits", Body: []byte("3"), ExpectedVersion: &one})
	require.ErrorIs(t, err, config.ErrVersion)

	now := get(t, n, 0)
	require.Equal(t, "max: 2\r\n", string(now.GetDocument().GetBody()), "the body is stored as it was published")
	require.JSONEq(t, `{"max": 2}`, string(now.GetDocument().GetJson()))
	require.Equal(t, "application/yaml somebody 2 2", fmt.Sprint(now.GetDocument().GetContentType(), " ", now.GetDocument().GetAuthor(), " ", now.GetNewestVersion(), now.GetCurrentVersion()))
	require.Nil(t, get(t, n, 1).GetDocument().GetJson(), "the JSON is omitted if it equals the body")
	require.Nil(t, get(t, n, 3).GetDocument())

	back, err := do(t, n, &flotillav1.RollbackConfigRequest{Name: "limits", Version: 1, Comment: "too many"})
	require.NoError(t, err)
	require.EqualValues(t, 3, back.ProtoReflect().Get(back.ProtoReflect().Descriptor().Fields().ByName("version")).Uint())
	require.Equal(t, `{"max": 1}`, string(get(t, n, 0).GetDocument().GetBody()))
	history := proceduretest.Must[*flotillav1.ListConfigVersionsResponse](t, n, &flotillav1.ListConfigVersionsRequest{Name: "limits", Limit: 2})
	require.True(t, history.GetMore())
	require.Equal(t, "3 1 too many", fmt.Sprint(history.GetVersions()[0].GetVersion(), history.GetVersions()[0].GetRollbackTo(), " ", history.GetVersions()[0].GetComment()))
	history = proceduretest.Must[*flotillav1.ListConfigVersionsResponse](t, n, &flotillav1.ListConfigVersionsRequest{Name: "limits", Before: 2})
	require.Len(t, history.GetVersions(), 1)
	require.Equal(t, "first", history.GetVersions()[0].GetComment())
	diff := proceduretest.Must[*flotillav1.DiffConfigResponse](t, n, &flotillav1.DiffConfigRequest{Name: "limits"})
	require.Equal(t, "--- limits version 2\n+++ limits version 3\n@@ -1,1 +1,1 @@\n-max: 2\n+{\"max\": 1}\n\\ No newline at end of file\n", diff.GetDiff())
	_, err = n.Do(t, &flotillav1.DiffConfigRequest{Name: "limits", From: 9})
	require.ErrorIs(t, err, config.ErrNotFound)

	require.True(t, proceduretest.Must[*flotillav1.DeleteConfigResponse](t, n, &flotillav1.DeleteConfigRequest{Name: "limits"}).GetDeleted())
	require.Len(t, n.Rows, 1, "only the highest deleted version is stored")
	require.False(t, proceduretest.Must[*flotillav1.DeleteConfigResponse](t, n, &flotillav1.DeleteConfigRequest{Name: "limits"}).GetDeleted())
}

// The version numbers of a new document start above those of deleted documents. A client that saw a deleted document therefore cannot
// overwrite the new document.
func TestNewDocumentVersionsStartAboveThoseOfDeletedDocuments(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(config.ID)
	for range 3 {
		publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("1")})
	}
	proceduretest.Must[*flotillav1.DeleteConfigResponse](t, n, &flotillav1.DeleteConfigRequest{Name: "limits"})
	require.EqualValues(t, 4, publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("2"), ExpectedVersion: new(uint64(0))}))
	require.EqualValues(t, 4, get(t, n, 0).GetOldestVersion())
	_, err := do(t, n, &flotillav1.PublishConfigRequest{Name: "limits", Body: []byte("3"), ExpectedVersion: new(uint64(1))})
	require.ErrorIs(t, err, config.ErrVersion)
	publish(t, n, &flotillav1.PublishConfigRequest{Name: "other", Body: []byte("1")})
	proceduretest.Must[*flotillav1.DeleteConfigResponse](t, n, &flotillav1.DeleteConfigRequest{Name: "other"})
	proceduretest.Must[*flotillav1.DeleteConfigResponse](t, n, &flotillav1.DeleteConfigRequest{Name: "limits"})
	require.EqualValues(t, 5, publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("4")}))

	old := proceduretest.New(config.ID) // this namespace simulates a cluster in the middle of an upgrade
	old.OldLevel = 8
	publish(t, old, &flotillav1.PublishConfigRequest{Body: []byte("1")})
	proceduretest.Must[*flotillav1.DeleteConfigResponse](t, old, &flotillav1.DeleteConfigRequest{Name: "limits"})
	require.Empty(t, old.Rows)
	require.EqualValues(t, 1, publish(t, old, &flotillav1.PublishConfigRequest{Body: []byte("1")}))
}

func TestSchemas(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(config.ID)
	schema := `{"properties": {"max": {"maximum": 10}}}`
	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte(`{"max": 100}`)})
	_, err := do(t, n, &flotillav1.PublishConfigRequest{Name: "limits", Body: []byte(`{"max": 100}`), Schema: &schema})
	require.ErrorContains(t, err, "body: does not satisfy the document's schema at /max: maximum: got 100, want 10")
	require.Empty(t, get(t, n, 0).GetSchema())

	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte(`max = 10`), ContentType: "toml", Schema: &schema})
	for want, req := range map[string]proto.Message{
		"at /max":                                &flotillav1.PublishConfigRequest{Body: []byte("max: 11"), ContentType: "yaml"},
		"content_type: must be JSON, YAML or TO": &flotillav1.PublishConfigRequest{Body: []byte("max: 9"), ContentType: "text/plain"},
		"satisfy the document's schema at /max:": &flotillav1.RollbackConfigRequest{Version: 1},
		config.ErrNotFound.Error():               &flotillav1.RollbackConfigRequest{Version: 7},
	} {
		req.ProtoReflect().Set(req.ProtoReflect().Descriptor().Fields().ByName("name"), protoreflect.ValueOfString("limits"))
		_, err := do(t, n, req)
		require.ErrorContains(t, err, want)
	}

	// A body that was validated against an older schema is rejected.
	unchecked := &flotillav1.PublishConfigRequest{Name: "limits", Body: []byte(`{"max": 100}`), ContentType: "application/json"}
	_, err = n.Do(t, unchecked)
	require.ErrorContains(t, err, "schema has changed")
	require.EqualValues(t, 2, get(t, n, 0).GetNewestVersion())
	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte(`{"max": 100}`), Schema: new("")})
	require.Empty(t, get(t, n, 0).GetSchema())
}

// A 10% rollout always reaches the same 10% of clients. Those clients stay in the rollout when the percentage is raised.
func TestRollouts(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(config.ID)
	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("1")})
	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("2"), Rollout: &flotillav1.Rollout{Percent: new(10.0)}})
	served := func() (subjects map[string]bool) {
		subjects = make(map[string]bool)
		for i := range 10_000 {
			if subject := fmt.Sprint("user-", i); servedTo(t, n, subject, nil) != 1 {
				subjects[subject] = true
			}
		}
		return subjects
	}
	ten := served()
	require.InDelta(t, 1000, len(ten), 100)
	require.EqualValues(t, 1, servedTo(t, n, "", nil), "a client without a subject gets the current version")
	require.Equal(t, ten, served())
	proceduretest.Must[*flotillav1.SetRolloutResponse](t, n, &flotillav1.SetRolloutRequest{Name: "limits", Rollout: &flotillav1.Rollout{Version: 2, Percent: new(30.0)}})
	thirty := served()
	require.InDelta(t, 3000, len(thirty), 200)
	for subject := range ten {
		require.Contains(t, thirty, subject)
	}

	// While a rollout is in progress, a publish request must set ReplacesRollout. The new rollout then reaches the same clients
	// as the rollout that it replaces.
	_, err := do(t, n, &flotillav1.PublishConfigRequest{Name: "limits", Body: []byte("3")})
	require.ErrorIs(t, err, config.ErrRollout)
	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("3"), ReplacesRollout: 2, Rollout: &flotillav1.Rollout{Percent: new(10.0)}})
	require.Equal(t, ten, served())
	_, err = n.Do(t, &flotillav1.EndRolloutRequest{Name: "limits", Version: 2, Promote: true})
	require.ErrorIs(t, err, config.ErrRollout)
	proceduretest.Must[*flotillav1.EndRolloutResponse](t, n, &flotillav1.EndRolloutRequest{Name: "limits", Version: 3})
	require.Empty(t, served())
	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("4"), Rollout: &flotillav1.Rollout{Percent: new(10.0)}})
	require.NotEqual(t, ten, served(), "a new rollout starts with different clients")
	proceduretest.Must[*flotillav1.EndRolloutResponse](t, n, &flotillav1.EndRolloutRequest{Name: "limits", Version: 4, Promote: true})
	require.EqualValues(t, 4, servedTo(t, n, "", nil))

	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("5"), Rollout: &flotillav1.Rollout{Labels: map[string]string{"region": "eu"}}})
	require.EqualValues(t, 5, servedTo(t, n, "", map[string]string{"region": "eu", "tier": "1"}))
	require.EqualValues(t, 4, servedTo(t, n, "", map[string]string{"region": "us"}))
}

// A fetch of several documents waits for a change to any of them, and returns only the changed documents.
func TestFetchReturnsOnlyChangedDocuments(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(config.ID)
	publish(t, n, &flotillav1.PublishConfigRequest{Name: "a", Body: []byte("1")})
	ask := &flotillav1.FetchConfigsRequest{Names: []string{"a", "b"}}
	first := proceduretest.Must[*flotillav1.FetchConfigsResponse](t, n, ask).GetDocuments()
	require.Equal(t, "a1 b0", fmt.Sprint(first[0].GetName(), first[0].GetVersion(), " ", first[1].GetName(), first[1].GetVersion()))
	ask.KnownSerials = []uint64{first[0].GetSerial(), 0}
	require.False(t, n.Ready(t, ask))
	publish(t, n, &flotillav1.PublishConfigRequest{Name: "b", Body: []byte("1")})
	require.Equal(t, []string{"\x01", "\x01b"}, n.Signals, "waiters for several documents and for this document are signaled")
	changed := proceduretest.Must[*flotillav1.FetchConfigsResponse](t, n, ask).GetDocuments()
	require.Len(t, changed, 1)
	require.Equal(t, "b", changed[0].GetName())
	ask.KnownSerials[1] = changed[0].GetSerial()

	// A document that was deleted and published again counts as changed.
	proceduretest.Must[*flotillav1.DeleteConfigResponse](t, n, &flotillav1.DeleteConfigRequest{Name: "b"})
	require.True(t, n.Ready(t, ask))
	publish(t, n, &flotillav1.PublishConfigRequest{Name: "b", Body: []byte("1")})
	require.True(t, n.Ready(t, ask))
}

func TestReplacingARolloutKeepsItsTargetClients(t *testing.T) {
	t.Parallel()
	canary := map[string]string{"ring": "canary"}
	for name, replacing := range map[string]func(promote bool) proto.Message{
		"publish": func(promote bool) proto.Message {
			return &flotillav1.PublishConfigRequest{Name: "limits", Body: []byte("3"), ReplacesRollout: 2, Promote: promote}
		},
		"rollback": func(promote bool) proto.Message {
			return &flotillav1.RollbackConfigRequest{Name: "limits", Version: 2, ReplacesRollout: 2, Promote: promote}
		},
	} {
		replace := func(level uint32, promote bool) *proceduretest.Namespace {
			n := proceduretest.New(config.ID)
			n.OldLevel = level
			publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("1")})
			publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("2"), Rollout: &flotillav1.Rollout{Percent: new(50.0), Labels: canary}})
			_, err := do(t, n, replacing(promote))
			require.NoError(t, err, name)
			return n
		}
		kept := get(t, replace(10, false), 0)
		require.EqualValues(t, 1, kept.GetCurrentVersion(), name)
		require.True(t, proto.Equal(&flotillav1.Rollout{Version: 3, Percent: new(50.0), Labels: canary}, kept.GetRollout()), name)
		require.EqualValues(t, 3, servedTo(t, replace(10, true), "", nil), name)
		require.EqualValues(t, 3, servedTo(t, replace(9, false), "", nil), "%s: below level 10, the new version goes to all clients", name)

	}
}

func TestIfRolloutRejectsAChangedAudience(t *testing.T) {
	t.Parallel()
	canary := map[string]string{"ring": "canary"}
	active := &flotillav1.Rollout{Version: 2, Percent: new(10.0), Labels: canary}
	for name, change := range map[string]func(*flotillav1.Rollout) proto.Message{
		"publish": func(seen *flotillav1.Rollout) proto.Message {
			return &flotillav1.PublishConfigRequest{Name: "limits", Body: []byte("3"), ReplacesRollout: 2, Promote: true, IfRollout: seen}
		},
		"set rollout": func(seen *flotillav1.Rollout) proto.Message {
			return &flotillav1.SetRolloutRequest{Name: "limits", Rollout: &flotillav1.Rollout{Version: 2}, IfRollout: seen}
		},
	} {
		n := proceduretest.New(config.ID)
		publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("1")})
		publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("2"), Rollout: proto.CloneOf(active)})
		for _, seen := range []*flotillav1.Rollout{
			{Version: 1, Percent: new(10.0), Labels: canary},
			{Version: 2, Percent: new(20.0), Labels: canary},
			{Version: 2, Labels: canary},
			{Version: 2, Percent: new(10.0)},
		} {
			_, err := do(t, n, change(seen))
			require.ErrorIs(t, err, config.ErrRollout, "%s: %v", name, seen)
			require.True(t, proto.Equal(active, get(t, n, 0).GetRollout()), name)
		}
		_, err := do(t, n, change(active))
		require.NoError(t, err, name)
		require.Greater(t, servedTo(t, n, "", nil), uint64(1), name)
	}
}

func TestPublishingReturnsWarnings(t *testing.T) {
	t.Parallel()
	for level, want := range map[uint32]int{9: 0, 10: 1} {
		n := proceduretest.New(config.ID)
		n.OldLevel = level
		response, err := do(t, n, &flotillav1.PublishConfigRequest{Name: "a", Body: []byte("size: 1e3"), ContentType: "yaml", Warnings: []string{"a", "b"}})
		require.NoError(t, err)
		published, _ := response.(*flotillav1.PublishConfigResponse)
		require.Len(t, published.GetWarnings(), want)
	}
}

func TestLeadingZerosAreRejectedOnlyInNewText(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(config.ID)
	yaml := func(body string) *flotillav1.PublishConfigRequest {
		return &flotillav1.PublishConfigRequest{Name: "a", Body: []byte(body), ContentType: "application/yaml"}
	}
	for _, value := range []string{"01234", "0644", "-010", "+007", "089", "00", "0_1", "!!int 010", "[{b: &x 010}]"} {
		_, err := do(t, n, yaml("a: 1\nzip: "+value))
		require.ErrorContains(t, err, "line 2", value)
	}
	_, err := do(t, n, yaml(`{010: [0, -0, 0.5, 0x1F, 0o17, "01234", '007', !!str 010, 01:30, 2026-01-02, 10]}`))
	require.NoError(t, err)

	// A gateway of an earlier release does not reject the text.
	old := yaml("zip: 01234")
	old.Json, old.Rollout = []byte(`{"zip":668}`), &flotillav1.Rollout{Percent: new(10.0)}
	version := proceduretest.Must[*flotillav1.PublishConfigResponse](t, n, old).GetVersion()
	_, err = do(t, n, &flotillav1.EndRolloutRequest{Name: "a", Version: version, Promote: true})
	require.NoError(t, err)
	_, err = do(t, n, yaml("zip: '01234'"))
	require.NoError(t, err)
	_, err = do(t, n, &flotillav1.RollbackConfigRequest{Name: "a", Version: version})
	require.NoError(t, err)
}

// Old versions are deleted, except for the version that is being served.
func TestOldVersionsAreDeleted(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(config.ID)
	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("0")})
	replaces := uint64(0)
	for range 1100 {
		replaces = publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("1"), Rollout: &flotillav1.Rollout{Percent: new(0.0)}, ReplacesRollout: replaces})
	}
	require.Len(t, n.Rows, 2*1001+1)
	require.EqualValues(t, 1, servedTo(t, n, "", nil))
	require.EqualValues(t, 102, get(t, n, 0).GetOldestVersion())
	proceduretest.Must[*flotillav1.EndRolloutResponse](t, n, &flotillav1.EndRolloutRequest{Name: "limits", Version: replaces, Promote: true})
	require.Len(t, n.Rows, 2*1000+1)
	body := []byte(`"` + strings.Repeat("x", 1<<20-2) + `"`)
	for range 100 {
		publish(t, n, &flotillav1.PublishConfigRequest{Body: body})
	}
	require.Len(t, n.Rows, 2*64+1)
	proceduretest.Must[*flotillav1.DeleteConfigResponse](t, n, &flotillav1.DeleteConfigRequest{Name: "limits"})
	require.Len(t, n.Rows, 1)
}

func TestBadRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 2000)
	rollout := func(r *flotillav1.Rollout) proto.Message {
		return &flotillav1.PublishConfigRequest{Name: "a", Body: []byte("1"), Rollout: r}
	}

	for want, req := range map[string]proto.Message{
		"name: must have 1 to 256":           &flotillav1.PublishConfigRequest{Body: []byte("1")},
		"body: is not JSON: line 1":          &flotillav1.PublishConfigRequest{Name: "a", Body: []byte("a: 1")},
		"content_type: ":                     &flotillav1.PublishConfigRequest{Name: "a", Body: []byte("1"), ContentType: "word"},
		"schema: is not a valid JSON Schema": &flotillav1.PublishConfigRequest{Name: "a", Body: []byte("1"), Schema: new(`{"type": 7}`)},
		"config_body_bytes_max":              &flotillav1.PublishConfigRequest{Name: "a", Body: make([]byte, 1<<20+1)},
		"config_schema_bytes_max":            &flotillav1.PublishConfigRequest{Name: "a", Schema: new(strings.Repeat(" ", 1<<16+1))},
		"comment: must be at most 1024":      &flotillav1.PublishConfigRequest{Name: "a", Body: []byte("1"), Comment: long},
		"rollout.percent: must be 0 to 100":  rollout(&flotillav1.Rollout{Percent: new(130.0)}),
		"rollout.percent: must be 0 to 10":   rollout(&flotillav1.Rollout{Percent: new(math.NaN())}),
		"rollout.percent: must be 0 to 1":    rollout(&flotillav1.Rollout{Percent: new(-1.0)}),
		"rollout.labels: must have names":    rollout(&flotillav1.Rollout{Labels: map[string]string{"": "a"}}),
		"version: must be":                   &flotillav1.RollbackConfigRequest{Name: "a"},
		"rollout.version: must be":           &flotillav1.SetRolloutRequest{Name: "a"},
		config.ErrNotFound.Error():           &flotillav1.SetRolloutRequest{Name: "a", Rollout: &flotillav1.Rollout{Version: 1}},
		"names: must have 1 to 100":          &flotillav1.FetchConfigsRequest{},
		"names[1]: must have":                &flotillav1.FetchConfigsRequest{Names: []string{"a", ""}},
		"known_serials: must have":           &flotillav1.FetchConfigsRequest{Names: []string{"a"}, KnownSerials: []uint64{1, 2}},
		"reports[0].name: must be":           &flotillav1.FetchConfigsRequest{Names: []string{"a"}, WatcherId: "w", Reports: []*flotillav1.ConfigReport{{Name: "b"}}},
		"reports[1].name: must be":           &flotillav1.FetchConfigsRequest{Names: []string{"a"}, WatcherId: "w", Reports: []*flotillav1.ConfigReport{{Name: "a"}, {Name: "a"}}},
		"watcher_id: is required":            &flotillav1.FetchConfigsRequest{Names: []string{"a"}, Reports: []*flotillav1.ConfigReport{{Name: "a"}}},
		"watcher_id: must be":                &flotillav1.FetchConfigsRequest{Names: []string{"a"}, WatcherId: string(make([]byte, 65))},
		"stopped: cannot be":                 &flotillav1.FetchConfigsRequest{Names: []string{"a"}, WatcherId: "w", Stopped: true, Wait: durationpb.New(time.Second)},
		"wait: must be":                      &flotillav1.FetchConfigsRequest{Names: []string{"a"}, Wait: durationpb.New(2 * time.Hour)},
		"limit: must be":                     &flotillav1.ListConfigVersionsRequest{Name: "a", Limit: 1001},
	} {
		n := proceduretest.New(config.ID)
		_, err := do(t, n, req)
		require.ErrorContains(t, err, want)
		require.True(t, mvcc.IsRefusal(err), "%v", err)
		require.Empty(t, n.Rows)
	}
}

// TestModel runs random operations, and compares the results with a simple list of versions.
func TestModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		n := proceduretest.New(config.ID)
		var bodies []string
		deleted := 0 // the number of versions that belong to deleted documents
		current, rollout, former, aborted := 0, 0, 0, map[int]bool{}
		newest := func() int { // this function returns 0 while there is no document
			if len(bodies) == deleted {
				return 0
			}
			return len(bodies)
		}
		t.Repeat(map[string]func(*rapid.T){
			"publish": func(t *rapid.T) {
				body, rolls := fmt.Sprint(rapid.Uint16().Draw(t, "body")), rapid.Bool().Draw(t, "rolls")
				replaces, expects := rapid.SampledFrom([]int{0, 1, rollout, rollout}).Draw(t, "replaces"), rapid.SampledFrom([]int{0, 1, 2, newest(), newest(), newest()}).Draw(t, "expects")
				req := &flotillav1.PublishConfigRequest{Name: "limits", Body: []byte(body), ReplacesRollout: uint64(replaces), Promote: !rolls, ExpectedVersion: new(uint64(expects))}
				if rolls {
					req.Rollout = &flotillav1.Rollout{Percent: new(0.0)}
				}
				_, err := do(t, n, req)
				if expects != newest() || replaces != rollout {
					require.Error(t, err)
					return
				}
				require.NoError(t, err)
				if rollout > 0 {
					aborted[rollout] = true
				}
				if bodies = append(bodies, body); rolls {
					rollout = len(bodies)
				} else {
					former, current, rollout = current, len(bodies), 0
				}
			},
			"rollback": func(t *rapid.T) {
				if newest() == 0 {
					return
				}
				to := rapid.IntRange(deleted+1, len(bodies)).Draw(t, "to")
				_, err := do(t, n, &flotillav1.RollbackConfigRequest{Name: "limits", Version: uint64(to), ReplacesRollout: uint64(rollout), Promote: true})
				require.NoError(t, err)
				if rollout > 0 {
					aborted[rollout] = true
				}
				bodies = append(bodies, bodies[to-1])
				former, current, rollout = current, len(bodies), 0
			},
			"end": func(t *rapid.T) {
				promote := rapid.Bool().Draw(t, "promote")
				_, err := n.Do(t, &flotillav1.EndRolloutRequest{Name: "limits", Version: uint64(max(rollout, 1)), Promote: promote})
				require.Equal(t, rollout > 0, err == nil)
				if promote && rollout > 0 {
					former, current = current, rollout
				} else if rollout > 0 {
					aborted[rollout] = true
				}
				rollout = 0
			},
			"delete": func(t *rapid.T) {
				if rapid.IntRange(0, 9).Draw(t, "really") == 0 {
					proceduretest.Must[*flotillav1.DeleteConfigResponse](t, n, &flotillav1.DeleteConfigRequest{Name: "limits"})
					deleted, current, rollout, former, aborted = len(bodies), 0, 0, 0, map[int]bool{}
				}
			},
			"": func(t *rapid.T) {
				require.EqualValues(t, current, servedTo(t, n, "x", nil))
				told := get(t, n, 0)
				require.Equal(t, fmt.Sprint(newest(), current, rollout, former), fmt.Sprint(told.GetNewestVersion(), told.GetCurrentVersion(), told.GetRollout().GetVersion(), told.GetFormerVersion()))
				for i, body := range bodies {
					document := get(t, n, uint64(i+1)).GetDocument()
					if i < deleted {
						require.Nil(t, document)
						continue
					}
					require.Equal(t, fmt.Sprint(body, aborted[i+1]), fmt.Sprint(string(document.GetBody()), document.GetAborted()))
				}
			},
		})
	})
}

// A stored version can be empty, although the gateway does not let clients publish an empty document. A rollback to such a
// version is rejected.
func TestRollbackToAnEmptyVersionIsRejected(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(config.ID)
	proceduretest.Must[*flotillav1.PublishConfigResponse](t, n, &flotillav1.PublishConfigRequest{Name: "limits", ContentType: "application/yaml", Json: []byte("null")})
	publish(t, n, &flotillav1.PublishConfigRequest{Body: []byte("max: 1"), ContentType: "yaml"})
	_, err := do(t, n, &flotillav1.RollbackConfigRequest{Name: "limits", Version: 1})
	require.ErrorContains(t, err, "version: is empty")
}
