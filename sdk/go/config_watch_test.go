package flotilla_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// An application can start even if its configuration document is invalid or the server is unreachable.
func TestConfigWatchStartsDespiteErrors(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("always-answers")
	way := newMoody(nil)
	way.handler = nil // drops connections
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way})
	require.NoError(t, err)
	defer client.Close()
	check := func(n int) error {
		if n < 0 {
			return errors.New("it is negative")
		}
		return nil
	}
	publish := func(bodies ...string) (name string) {
		name = fmt.Sprint("d", time.Now().UnixNano())
		for _, body := range bodies {
			_, err := ns.Configs.Publish(t.Context(), name, []byte(body), nil)
			require.NoError(t, err)
		}
		return name
	}
	file, fallback := filepath.Join(t.TempDir(), "saved"), 7
	saved := publish("5")
	watched, err := flotilla.Watch(t.Context(), ns.Configs, saved, &flotilla.WatchConfigOptions[int]{SaveIn: file})
	require.NoError(t, err)
	watched.Close()
	_, err = ns.Configs.Delete(t.Context(), saved)
	require.NoError(t, err)
	for _, bad := range []string{"-1", `"many"`} {
		_, err = ns.Configs.Publish(t.Context(), saved, []byte(bad), nil)
		require.NoError(t, err)
	}
	for name, it := range map[string]struct {
		document  string
		opts      flotilla.WatchConfigOptions[int]
		away      bool
		value     int
		versioned bool
		stale     bool
		fails     string
	}{
		"the newest":                        {document: publish("1", "2"), value: 2, versioned: true},
		"the newest is bad":                 {document: publish("1", "2", "-1", `"many"`), value: 2, versioned: true},
		"all are bad, one was saved":        {document: saved, opts: flotilla.WatchConfigOptions[int]{SaveIn: file, Default: &fallback}, value: 5, versioned: true, stale: true},
		"all are bad, there is a default":   {document: publish("-1", `"many"`), opts: flotilla.WatchConfigOptions[int]{Default: &fallback}, value: 7, stale: true},
		"all are bad":                       {document: publish("-1", "-2"), fails: "it is negative"},
		"no document":                       {document: "none", fails: "there is no configuration document"},
		"no document, but a default":        {document: "none", opts: flotilla.WatchConfigOptions[int]{Default: &fallback}, value: 7},
		"a name that cannot be":             {document: "", opts: flotilla.WatchConfigOptions[int]{Default: &fallback}, fails: "name"},
		"the server is away, one was saved": {document: saved, away: true, opts: flotilla.WatchConfigOptions[int]{SaveIn: file, Default: &fallback, StartWait: 1}, value: 5, versioned: true, stale: true},
		"the server is away":                {document: publish("1"), away: true, opts: flotilla.WatchConfigOptions[int]{Default: &fallback, StartWait: 1}, value: 7, stale: true},
	} {
		t.Run(name, func(t *testing.T) {
			way.refuses.Store(it.away)
			it.opts.Check = check
			held, err := flotilla.Watch(t.Context(), client.Namespace("always-answers").Configs, it.document, &it.opts)
			if it.fails != "" {
				require.ErrorContains(t, err, it.fails)
				return
			}
			require.NoError(t, err)
			defer held.Close()
			require.Equal(t, it.value, held.Value())
			require.Equal(t, it.versioned, held.Version() != 0)
			require.Equal(t, it.stale, held.Stale())
			if it.away && it.document != saved { // the value stops being stale once the server is reachable
				changed := held.Changed()
				way.refuses.Store(false)
				<-changed
				require.Equal(t, 1, held.Value())
				require.False(t, held.Stale())
			}
		})
	}
}
