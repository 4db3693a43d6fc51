package terraform

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

// A workspace holds a Terraform directory, and the dev node that its environment points to.
type workspace struct {
	t    *testing.T
	node *process.Process
	// These clients make out-of-band changes that the CLI does not support.
	tenant flotillav1connect.TenantServiceClient
	push   flotillav1connect.PushServiceClient
	sso    flotillav1connect.SSOServiceClient

	dir string
	env []string
}

func newWorkspace(t *testing.T) *workspace {
	t.Helper()
	if os.Getenv("FLOTILLA_TOFU") == "" {
		t.Skip("requires OpenTofu: run make test-terraform")
	}
	t.Parallel()
	w := &workspace{t: t, node: process.Dev(t, "--allow-private-issuers", "--push-allow", "127.0.0.1"), dir: t.TempDir()}
	info := w.node.Info
	token, err := os.ReadFile(info.OperatorFile)
	require.NoError(t, err)
	key := connect.WithInterceptors(process.Bearer(info.APIKey))
	w.tenant = flotillav1connect.NewTenantServiceClient(http.DefaultClient, info.APIURL, key)
	w.push = flotillav1connect.NewPushServiceClient(http.DefaultClient, info.APIURL, key)
	w.sso = flotillav1connect.NewSSOServiceClient(http.DefaultClient, info.APIURL, key)
	w.env = process.NewHome(t).With(
		"FLOTILLA_API_URL="+info.APIURL, "FLOTILLA_API_KEY="+info.APIKey, "FLOTILLA_OPS_URL="+info.OpsURL, "FLOTILLA_OPERATOR_TOKEN="+string(token),
		"TF_INPUT=0", "TF_CLI_ARGS=-no-color", "CHECKPOINT_DISABLE=1",
	).Environ()
	w.write("versions.tf", `
		terraform {
			required_providers {
				flotilla = { source = "flotillakv/flotilla" }
			}
		}`)
	w.install(currentProvider)
	return w
}

// These environment variables name the plugin directories of the current provider build and of the released provider.
const (
	currentProvider  = "FLOTILLA_TOFU_PLUGINS"
	releasedProvider = "FLOTILLA_TOFU_PLUGINS_BEFORE"
)

// install selects the provider build that the workspace uses. The -plugin-dir flag stops OpenTofu from contacting a registry.
func (w *workspace) install(provider string) {
	w.t.Helper()
	require.DirExists(w.t, os.Getenv(provider), provider)
	w.run("init", "-upgrade", "-plugin-dir", os.Getenv(provider))
}

func (w *workspace) write(name, text string) {
	require.NoError(w.t, os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o600))
}

func (w *workspace) read(name string) string { return readFile(w.t, filepath.Join(w.dir, name)) }

func (w *workspace) remove(name string) { require.NoError(w.t, os.Remove(filepath.Join(w.dir, name))) }

// edit replaces text in main.tf.
func (w *workspace) edit(before, after string) {
	require.Contains(w.t, w.read("main.tf"), before)
	w.write("main.tf", strings.ReplaceAll(w.read("main.tf"), before, after))
}

func (w *workspace) tofu(args ...string) (stdout, stderr string, err error) {
	var problems strings.Builder
	cmd := exec.CommandContext(w.t.Context(), os.Getenv("FLOTILLA_TOFU"), args...)
	cmd.Dir, cmd.Env, cmd.Stderr = w.dir, w.env, &problems
	process.EndWithTest(cmd)
	out, err := cmd.Output()
	return string(out), problems.String(), err
}

func (w *workspace) run(args ...string) string {
	w.t.Helper()
	stdout, stderr, err := w.tofu(args...)
	require.NoError(w.t, err, stderr)
	return stdout
}

// The `fail` method runs a command that must fail, and returns its errors on one line.
func (w *workspace) fail(args ...string) string {
	w.t.Helper()
	stdout, stderr, err := w.tofu(args...)
	require.Error(w.t, err, stdout)
	return strings.Join(strings.Fields(stderr), " ")
}

// apply applies the configuration, and checks that the next plan is empty.
func (w *workspace) apply() (output string) {
	w.t.Helper()
	output = w.run("apply", "-auto-approve")
	require.Empty(w.t, w.plan(), "the second plan")
	return output
}

// The plan method saves a Terraform plan in the file "plan". For each resource that changes, it returns the actions or the updated
// attributes.
func (w *workspace) plan(flags ...string) map[string]string {
	w.t.Helper()
	w.run(append([]string{"plan", "-out=plan"}, flags...)...)
	var plan struct {
		Changes []struct {
			Address string
			Change  struct {
				Actions       []string
				Before, After map[string]json.RawMessage
			}
		} `json:"resource_changes"`
	}
	require.NoError(w.t, json.Unmarshal([]byte(w.run("show", "-json", "plan")), &plan))
	changes := map[string]string{}
	for _, c := range plan.Changes {
		words := c.Change.Actions
		switch words[0] {
		case "no-op":
			continue
		case "update":
			words = slices.DeleteFunc(slices.Sorted(maps.Keys(c.Change.After)), func(name string) bool {
				return bytes.Equal(c.Change.Before[name], c.Change.After[name])
			})
		}
		changes[c.Address] = strings.Join(words, " ")
	}
	return changes
}

// The errors method runs a command that must fail, and returns the errors by resource address.
func (w *workspace) errors(args ...string) map[string]string {
	w.t.Helper()
	stdout, _, err := w.tofu(append(args, "-json")...)
	require.Error(w.t, err, stdout)
	problems := map[string]string{}
	for line := range strings.Lines(stdout) {
		var event struct {
			Diagnostic struct{ Severity, Address, Summary, Detail string }
		}
		require.NoError(w.t, json.Unmarshal([]byte(line), &event), line)
		if d := event.Diagnostic; d.Severity == "error" {
			problems[d.Address] += d.Summary + ": " + d.Detail + "\n"
		}
	}
	return problems
}

// The attribute method returns a resource's string attribute from the Terraform state.
func (w *workspace) attribute(address, name string) string {
	w.t.Helper()
	var state struct {
		Resources []struct {
			Type, Name string
			Instances  []struct{ Attributes map[string]any }
		}
	}
	require.NoError(w.t, json.Unmarshal([]byte(w.read("terraform.tfstate")), &state))
	for _, r := range state.Resources {
		if r.Type+"."+r.Name == address {
			return fmt.Sprint(r.Instances[0].Attributes[name])
		}
	}
	require.FailNow(w.t, "not in the state: "+address)
	return ""
}

// cli runs a flotilla command.
func (w *workspace) cli(command string) string {
	w.t.Helper()
	result := w.node.Home.Run(w.t, strings.Fields(command)...)
	require.Zero(w.t, result.Code, "%s: %s", command, result.Stderr)
	return result.Stdout
}

// accepts reports whether the server accepts an API key.
func (w *workspace) accepts(secret string) bool {
	w.t.Helper()
	client := flotillav1connect.NewAuthServiceClient(http.DefaultClient, w.node.Info.APIURL, connect.WithInterceptors(process.Bearer(secret)))
	_, err := client.WhoAmI(w.t.Context(), &flotillav1.WhoAmIRequest{})
	return err == nil
}

// newIdentityProvider returns the URL of a server that responds to OpenID Connect discovery.
func newIdentityProvider(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"issuer":"%s","authorization_endpoint":"%[1]s/auth","token_endpoint":"%[1]s/token","jwks_uri":"%[1]s/keys"}`, "http://"+r.Host)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(data)
}
