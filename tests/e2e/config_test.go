package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

type limits struct{ Max int }

// TestConfigWatchFallsBackToTheSavedVersionDuringAnOutage checks that an application starts from the last good version, which is marked
// stale until the server is back.
func TestConfigWatchFallsBackToTheSavedVersionDuringAnOutage(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		configs := node.Client(t).Namespace("default").Configs
		publish := func(body string) {
			t.Helper()
			_, err := configs.Publish(t.Context(), "limits", []byte(body), &flotilla.PublishOptions{ContentType: "yaml"})
			require.NoError(t, err)
		}
		opts := &flotilla.WatchConfigOptions[limits]{SaveIn: filepath.Join(t.TempDir(), "limits.saved")}
		_, err := flotilla.Watch(t.Context(), configs, "limits", opts)
		require.ErrorIs(t, err, flotilla.ErrConfigNotFound)
		publish("\ufeffmax: 10\r\n")
		first, err := flotilla.Watch(t.Context(), configs, "limits", opts)
		require.NoError(t, err)
		require.Equal(t, 10, first.Value().Max)
		require.False(t, first.Stale())

		node.Kill(t)
		second, err := flotilla.Watch(t.Context(), configs, "limits", &flotilla.WatchConfigOptions[limits]{SaveIn: opts.SaveIn, StartWait: 1})
		require.NoError(t, err)
		require.Equal(t, 10, second.Value().Max)
		require.True(t, second.Stale())
		require.EqualValues(t, 1, second.Version())
		changed, confirmed := first.Changed(), second.Changed()
		node.Start(t)
		<-confirmed
		require.False(t, second.Stale())
		publish("max: 20")
		<-changed
		require.Equal(t, 20, first.Value().Max)
		publish("max: many")
		publish("max: 30")
		for first.Value().Max != 30 {
			<-first.Changed()
		}
		first.Close()
		second.Close()

		// A corrupt cache file is reported through OnError, and the watch still gets the value from the server.
		require.NoError(t, os.WriteFile(opts.SaveIn, []byte("{"), 0o600))
		var told error
		again, err := flotilla.Watch(t.Context(), configs, "limits", &flotilla.WatchConfigOptions[limits]{SaveIn: opts.SaveIn, OnError: func(err error) { told = err }})
		require.NoError(t, err)
		defer again.Close()
		require.ErrorContains(t, told, "limits.saved: unexpected end of JSON input")
		require.Equal(t, 30, again.Value().Max)
	})
}

func TestConfigCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.NewHome(t)
		home.Dev(t, t.TempDir())
		run := func(code int, args ...string) process.Result {
			t.Helper()
			got := home.Run(t, append([]string{"config"}, args...)...)
			require.Equal(t, code, got.Code, "%v: %s%s", args, got.Stdout, got.Stderr)
			return got
		}
		file := func(name, text string) string {
			path := filepath.Join(home.Dir, name)
			require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
			return path
		}
		first := file("limits.YML", "\ufeffmax: 10\r\n")
		require.Equal(t, "1\n", run(0, "publish", "limits", first, "-m", "to begin with", "--expect", "0").Stdout)
		require.Equal(t, "\ufeffmax: 10\r\n", run(0, "get", "limits").Stdout, "byte for byte")
		require.Contains(t, run(0, "get", "limits", "-o", "json").Stdout, `"content_type":"application/yaml"`)
		require.Contains(t, run(1, "publish", "limits", first, "--expect", "7").Stderr, "another version of the document was published")
		schema := file("schema.json", "\ufeff"+`{"properties": {"max": {"maximum": 20}}}`)
		require.Equal(t, "2\n", run(0, "publish", "limits", first, "--schema", schema).Stdout)
		require.Contains(t, run(2, "publish", "limits", file("more.toml", "max = 21")).Stderr, "/max: maximum: got 21, want 20")
		require.Contains(t, run(2, "publish", "limits", file("bad.json", "{")).Stderr, "is not JSON: line 1")
		require.Contains(t, run(2, "publish", "limits", first, "--percent", "130").Stderr, "must be 0 to 100")
		run(2, "publish", "limits", "no-such-file")
		require.Contains(t, run(2, "publish", "limits", first, "--schema", file("empty.json", "\ufeff\n")).Stderr, "use --no-schema to remove")
		require.Contains(t, run(2, "publish", "limits", file("empty.yaml", "# nothing yet\n")).Stderr, "is empty")

		require.Equal(t, "3\n", run(0, "publish", "limits", file("more.toml", "max = 20"), "--percent", "10").Stdout)
		require.Contains(t, run(1, "publish", "limits", first).Stderr, "the document's current rollout")
		require.Contains(t, run(0, "rollout", "limits").Stdout, "version 3 to 10 %")
		run(0, "rollout", "limits", "--percent", "50")
		require.Contains(t, run(0, "list").Stdout, "version 3 to 50 %")
		run(0, "rollout", "limits", "--label", "zone=a")
		require.Equal(t, "version 3 to 50 % of map[zone:a]\n", run(0, "rollout", "limits").Stdout, "adding a label keeps the percentage")
		run(0, "rollout", "limits", "--percent", "60")
		require.Equal(t, "version 3 to 60 % of map[zone:a]\n", run(0, "rollout", "limits").Stdout)
		run(2, "rollout", "limits", "--promote", "--label", "zone=b")
		run(0, "rollout", "limits", "--no-labels")
		require.Equal(t, "version 3 to 60 %\n", run(0, "rollout", "limits").Stdout)
		require.Equal(t, "\ufeffmax: 10\r\n", run(0, "watch", "limits", "--count", "1").Stdout)
		run(0, "rollout", "limits", "--promote")
		run(3, "rollout", "limits", "--abort")
		require.Equal(t, "max = 20", run(0, "get", "limits").Stdout)
		require.Contains(t, run(0, "diff", "limits", "1", "3").Stdout, "-max: 10\n+max = 20")

		// `config edit` publishes the editor's result as the next version.
		editing := home.With("EDITOR=sed -i s/20/15/")
		edited := editing.Run(t, "config", "edit", "limits", "-m", "less")
		require.Zero(t, edited.Code, edited.Stderr)
		require.Contains(t, edited.Stdout, "-max = 20\n")
		require.Contains(t, edited.Stderr, "published version 4")
		require.Contains(t, editing.Run(t, "config", "edit", "limits").Stderr, "nothing was changed")
		refused := home.With("EDITOR=sed -i s/15/100/", "TMPDIR="+home.Dir).Run(t, "config", "edit", "limits")
		require.Equal(t, 2, refused.Code)
		_, kept, found := strings.Cut(refused.Stderr, "the document is in ")
		require.True(t, found)
		kept, _, _ = strings.Cut(kept, "\n")
		text, err := os.ReadFile(kept)
		require.NoError(t, err)
		require.Equal(t, "max = 100", string(text), "no work is lost")
		require.NotZero(t, home.With("EDITOR=false").Run(t, "config", "edit", "limits").Code)
		require.Contains(t, run(2, "edit", "limits").Stderr, "cannot open an editor without a terminal")

		// During a rollout, `config edit` requires --replaces-rollout and keeps the rollout's percentage. A rollback skips aborted
		// rollouts.
		require.Equal(t, "5\n", run(0, "publish", "limits", file("more.toml", "max = 16"), "--percent", "0").Stdout)
		require.Contains(t, home.With("EDITOR=false").Run(t, "config", "edit", "limits").Stderr, "--replaces-rollout 5")
		edited = home.With("EDITOR=sed -i s/16/17/").Run(t, "config", "edit", "limits", "--replaces-rollout", "5")
		require.Zero(t, edited.Code, edited.Stderr)
		require.Contains(t, edited.Stdout, "--- limits version 5\n+++ limits\n@@ -1,1 +1,1 @@\n-max = 16\n")
		require.Equal(t, "version 6 to 0 %\n", run(0, "rollout", "limits").Stdout)
		run(0, "rollout", "limits", "--abort")
		require.Equal(t, "max = 15", run(0, "get", "limits").Stdout)
		require.Equal(t, "7\n", run(0, "rollback", "limits").Stdout)
		require.Equal(t, "max = 20", run(0, "get", "limits").Stdout)
		require.Equal(t, "8\n", run(0, "rollback", "limits").Stdout)
		require.Equal(t, "\ufeffmax: 10\r\n", run(0, "get", "limits").Stdout, "a second rollback goes further back instead of undoing the first")
		require.Equal(t, "9\n", run(0, "rollback", "limits").Stdout)
		require.Contains(t, run(1, "rollback", "limits").Stderr, "no other version was served before")
		history := run(0, "history", "limits").Stdout
		require.Contains(t, history, "back to 3.")
		require.Equal(t, 2, strings.Count(history, "rollout aborted."))
		require.Contains(t, history, "to begin with")
		run(2, "rollback", "limits", "first")
		require.Contains(t, run(1, "rollback", "limits", "1", "--expect", "2").Stderr, "was published concurrently")
		run(0, "delete", "limits")
		run(3, "delete", "limits")
		run(3, "get", "limits")
		run(3, "history", "limits")
	})
}

// TestRetryOfAConfigPublishReturnsTheOriginalResult checks that a retry returns the original result, regardless of later changes.
func TestRetryOfAConfigPublishReturnsTheOriginalResult(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		namespace := process.Dev(t).Client(t).Namespace("default")
		configs := namespace.Configs
		publish := func(body string, opts *flotilla.PublishOptions) (uint64, error) {
			return configs.Publish(t.Context(), "limits", []byte(body), opts)
		}
		together := func(id string) error {
			_, err := namespace.KV.Txn(t.Context(), flotilla.Txn{RequestID: id, Then: []flotilla.Op{
				flotilla.OpPublish("other", []byte("a: {b: 1, c: 2}"), &flotilla.PublishOptions{ContentType: "yaml"}),
				flotilla.OpPublish("limits", []byte("31"), nil),
			}})
			return err
		}
		rollout := &flotilla.Rollout{Labels: map[string]string{"a": "1", "b": "2", "c": "3", "d": "4", "e": "5"}}
		first, err := publish("30", &flotilla.PublishOptions{RequestID: "first"})
		require.NoError(t, err)
		require.NoError(t, together("together"))
		back, err := configs.Rollback(t.Context(), "limits", first, &flotilla.PublishOptions{RequestID: "back"})
		require.NoError(t, err)
		_, err = publish("1", &flotilla.PublishOptions{Schema: new(`{"maximum": 20}`)})
		require.NoError(t, err)
		some, err := publish("2", &flotilla.PublishOptions{RequestID: "some", Rollout: rollout})
		require.NoError(t, err)

		for range 10 {
			again, err := publish("30", &flotilla.PublishOptions{RequestID: "first"})
			require.NoError(t, err)
			require.Equal(t, first, again)
			require.NoError(t, together("together"))
			again, err = configs.Rollback(t.Context(), "limits", first, &flotilla.PublishOptions{RequestID: "back"})
			require.NoError(t, err)
			require.Equal(t, back, again)
			again, err = publish("2", &flotilla.PublishOptions{RequestID: "some", Rollout: rollout})
			require.NoError(t, err)
			require.Equal(t, some, again)
		}
		_, err = publish("30", &flotilla.PublishOptions{RequestID: "new"})
		require.ErrorContains(t, err, "maximum: got 30, want 20")
		_, err = publish("31", &flotilla.PublishOptions{RequestID: "first"})
		require.ErrorIs(t, err, flotilla.ErrInvalid)
		require.ErrorContains(t, together("new, too"), "maximum: got 31, want 20")
	})
}

func TestReplacingAConfigRolloutKeepsTheSettingsThatAreNotGiven(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	publishYAML(t, home, "app", "v: 1")
	for _, step := range []struct{ command, rollout string }{
		{"publish app - --label ring=canary --percent 10", "version 2 to 10 % of map[ring:canary]\n"},
		{"publish app - --replaces-rollout 2", "version 3 to 10 % of map[ring:canary]\n"},
		{"publish app - --replaces-rollout 3 --percent 50", "version 4 to 50 % of map[ring:canary]\n"},
		{"publish app - --replaces-rollout 4 --label ring=beta", "version 5 to 50 % of map[ring:beta]\n"},
		{"rollback app 2 --replaces-rollout 5", "version 6 to 50 % of map[ring:beta]\n"},
		{"publish app - --replaces-rollout 6 --promote", ""},
	} {
		got := home.RunWithInput(t, "{}", strings.Fields("config "+step.command)...)
		require.Zero(t, got.Code, got.Stderr)
		require.Equal(t, step.rollout, home.Run(t, "config", "rollout", "app").Stdout, step.command)
	}

	// The rollout is reduced from 50% to 5% while the editor is open. The edited version must use 5%.
	require.Equal(t, "8\n", home.RunWithInput(t, "1", "config", "publish", "app", "-", "--percent", "50").Stdout)
	editor := "EDITOR='" + process.Program(t) + "' config rollout app --percent 5 && echo 2 >"
	edited := home.With(editor).Run(t, "config", "edit", "app", "--replaces-rollout", "8")
	require.Zero(t, edited.Code, edited.Stderr)
	require.Equal(t, "version 9 to 5 %\n", home.Run(t, "config", "rollout", "app").Stdout)
}

func TestPublishingAConfigReturnsWarnings(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		ns := process.Dev(t).Client(t).Namespace("default")
		body, yaml := []byte("size: 1e3"), &flotilla.PublishOptions{ContentType: "yaml"}
		version, warnings, err := ns.Configs.PublishWithWarnings(t.Context(), "app", body, yaml)
		require.NoError(t, err)
		require.EqualValues(t, 1, version)
		require.Len(t, warnings, 1)
		require.Contains(t, warnings[0], "1e3 is a string")

		result, err := ns.KV.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpPublish("app", body, yaml)}})
		require.NoError(t, err)
		require.Equal(t, warnings, result.Results[0].Warnings)
	})
}
