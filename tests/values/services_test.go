package values

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A service uses one SDK. For a call with edits, it updates the key with an older type that has no "extra" fields. Otherwise, it
// copies the source to the key with the newer type, sends the value as a job, and returns the job's handle.
type service struct {
	language string
	do       func(call) (handle string, err error)
}

type call struct {
	Key    string   `json:"key"`
	Source string   `json:"source"`
	TTL    int      `json:"ttl"`
	Lease  string   `json:"lease"`
	Edits  []string `json:"edits"`
	Index  int      `json:"index"`
	Text   string   `json:"text"`
}

type older struct {
	ID    int64   `json:"id"`
	Price float64 `json:"price"`
	Name  string  `json:"name"`
	Note  *string `json:"note,omitempty"`
	Owner struct {
		Name string `json:"name"`
	} `json:"owner"`
	Lines []line `json:"lines"`
}

type line struct {
	SKU   string `json:"sku"`
	Count int    `json:"count"`
}

type newer struct {
	older
	Owner map[string]any   `json:"owner"`
	Lines []map[string]any `json:"lines"`
	Extra any              `json:"extra"`
}

func (newer) Kind() string { return "order" }

func goService(ctx context.Context, ns *flotilla.Namespace) service {
	return service{"Go", func(c call) (string, error) {
		if c.Edits != nil {
			_, err := flotilla.JSON[older](ns.KV).Update(ctx, c.Key, func(o *older, _ bool) error { o.edit(c); return nil }, nil)
			return "", err
		}
		orders := flotilla.JSON[newer](ns.KV)
		value, _, err := orders.Get(ctx, c.Source, nil)
		if err != nil {
			return "", err
		}
		if _, err := orders.Put(ctx, c.Key, value, c.lifetime()); err != nil {
			return "", err
		}
		sent, err := ns.Queue("orders").SendJob(ctx, value, &flotilla.SendOptions{DedupID: c.Source})
		if err != nil {
			return "", err
		}
		return string(sent.Handle), nil
	}}
}

func (c call) lifetime() *flotilla.PutOptions {
	lease, _ := strconv.ParseInt(c.Lease, 10, 64)
	return &flotilla.PutOptions{TTL: time.Duration(c.TTL) * time.Second, Lease: lease}
}

func (o *older) edit(c call) {
	for _, edit := range c.Edits {
		switch edit {
		case "rename":
			o.Name = c.Text
		case "rename owner":
			o.Owner.Name = c.Text
		case "delete note":
			o.Note = nil
		case "count":
			o.Lines[c.Index].Count++
		default:
			o.Lines = editList(o.Lines, edit, c.Index, line{c.Text, -1})
		}
	}
}

func editList[T any](list []T, edit string, index int, added T) []T {
	switch edit {
	case "prepend":
		return slices.Insert(list, 0, added)
	case "remove":
		return slices.Delete(list, index, index+1)
	case "reverse":
		slices.Reverse(list)
	case "replace":
		list[index] = added
	}
	return list
}

// typeScriptService builds its own copy of the SDK, because the TypeScript tests rebuild sdk/ts/dist concurrently.
func typeScriptService(t *testing.T, env []string) service {
	t.Helper()
	sdk, err := filepath.Abs("../../sdk/ts")
	require.NoError(t, err)
	modules, dir := filepath.Join(sdk, "node_modules"), t.TempDir()
	if _, err := os.Stat(modules); err != nil {
		t.Skip("it needs the modules of the TypeScript SDK: run make test")
	}
	require.NoError(t, os.Symlink(modules, filepath.Join(dir, "node_modules")))
	for _, file := range []string{filepath.Join(sdk, "package.json"), "testdata/service.mjs"} {
		content, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, filepath.Base(file)), content, 0o600))
	}
	out, err := exec.Command(filepath.Join(modules, ".bin", "tsc"), "-p", sdk, "--noCheck", "--outDir", filepath.Join(dir, "dist")).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return start(t, "TypeScript", env, "node", filepath.Join(dir, "service.mjs"))
}

func pythonService(t *testing.T, env []string) service {
	t.Helper()
	env = append(slices.Clone(env), "PYTHONPATH=../../sdk/python/src", "PYTHONDONTWRITEBYTECODE=1")
	return start(t, "Python", env, cmp.Or(os.Getenv("FLOTILLA_PYTHON"), "/usr/bin/python3"), "testdata/service.py")
}

// start runs a service that reads one call per line, and replies with one line.
func start(t *testing.T, language string, env []string, program, script string) service {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, script)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), os.Stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	calls, replies := json.NewEncoder(in), json.NewDecoder(out)
	return service{language, func(c call) (string, error) {
		var reply struct{ Handle, Error string }
		if err := cmp.Or(calls.Encode(c), replies.Decode(&reply)); err != nil || reply.Error == "" {
			return reply.Handle, err
		}
		return "", errors.New(reply.Error)
	}}
}
