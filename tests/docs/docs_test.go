package docs

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

const root = "../.."

// TestIntegrationCommandsInTheManualWork runs the commands on each page of the manual.
func TestIntegrationCommandsInTheManualWork(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	written, err := filepath.Glob(filepath.Join(root, "docs", "*", "*.md"))
	require.NoError(t, err)
	for _, path := range append(written, filepath.Join(root, "README.md")) {
		name := filepath.Base(path)
		if name == "tutorial.md" || name == "helm.md" {
			continue // tests/examples runs the tutorial in each language, and tests/kubernetes runs the Helm guide
		}
		commands := commandsOf(t, path)
		if len(commands) == 0 {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			reader, ok := readers[name]
			if filepath.Base(filepath.Dir(path)) == "operate" {
				reader, ok = operators[name]
			}
			require.True(t, ok, "add an entry for this page to readers or operators")
			reader.follow(t, commands)
		})
	}
}

// A command is a shell command from a page of the manual.
type command struct {
	text string
	// line is the command's position in the page.
	line string
}

var (
	blocks = regexp.MustCompile("(?ms)^```(?:sh|go|yaml|gotmpl)\n(.*?)^```$")
	// named matches the first line of a code block that shows a file. That line is a comment with the file name.
	named = regexp.MustCompile(`^(?:#|//) ([\w.]+\.(?:go|yaml|tmpl))\n`)
)

// commandsOf extracts the shell commands from a page of the manual. Each ends at a newline, unless a shell would expect a continuation. A
// code block that shows a file becomes a command that writes the file. Other Go and TypeScript blocks are run by the tests of sdk/go and
// sdk/ts.
func commandsOf(t *testing.T, path string) (commands []command) {
	t.Helper()
	page, err := os.ReadFile(path)
	require.NoError(t, err)
	for _, at := range blocks.FindAllSubmatchIndex(page, -1) {
		line := strings.Count(string(page[:at[2]]), "\n")
		if file := named.FindSubmatch(page[at[2]:at[3]]); file != nil {
			text := fmt.Sprintf("cat >%s <<'END'\n%sEND", file[1], page[at[2]:at[3]])
			commands = append(commands, command{text: text, line: filepath.Base(path) + ":" + strconv.Itoa(line)})
			continue
		}
		if !strings.HasSuffix(string(page[:at[2]]), "```sh\n") {
			continue
		}
		text := ""
		for next := range strings.Lines(string(page[at[2]:at[3]])) {
			line++
			text += next
			if strings.TrimSpace(text) == "" {
				text = ""
				continue
			}
			if strings.HasSuffix(text, "\\\n") || exec.Command("bash", "-n", "-c", text).Run() != nil {
				continue
			}
			commands = append(commands, command{text: strings.TrimSpace(text), line: filepath.Base(path) + ":" + strconv.Itoa(line)})
			text = ""
		}
		require.Empty(t, text, "%s has an incomplete shell command", path)
	}
	return commands
}

// follow runs a page's commands in order.
func (r reader) follow(t *testing.T, commands []command) {
	t.Helper()
	repository, err := filepath.Abs(root)
	require.NoError(t, err)
	home := process.NewHome(t).With("REPOSITORY=" + repository)
	names := r.names
	if r.alone {
		for _, name := range []string{"OPS", "PEER", "RAFT"} {
			_, port, _ := net.SplitHostPort(process.FreeAddress(t))
			home = home.With(name + "=" + port)
		}
	} else {
		node := home.Dev(t, filepath.Join(home.Dir, "flotilla-data"), r.flags...)
		names = append([]string{
			"http://127.0.0.1:7700", "$API", "http://127.0.0.1:2379", "$ETCDCTL_ENDPOINTS", "$FLOTILLA_API_KEY", "$KEY", "go run ./ops/cmd/flotilla", "flotilla",
		}, names...)
		home = home.With("API="+node.Info.APIURL, "OPS="+node.Info.OpsURL, "KEY="+node.Info.APIKey, "ETCDCTL_ENDPOINTS="+node.Info.EtcdURL)
	}
	if r.receiver {
		receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		t.Cleanup(receiver.Close)
		home = home.With("RECEIVER=" + receiver.URL)
	}
	if r.installs {
		home = home.With(publish(t, home.Dir)...)
	}
	terminal := newShell(t, home)
	if r.etcdctl {
		buildEtcd(t, filepath.Join(home.Dir, "bin", "etcdctl"), "go.etcd.io/etcd/etcdctl/v3")
	}
	if r.etcd {
		buildEtcd(t, filepath.Join(home.Dir, "bin", "etcd"), "go.etcd.io/etcd/server/v3")
		terminal.must(t, "unset ETCDCTL_ENDPOINTS; export ETCD=http://"+process.FreeAddress(t)+`
etcd --data-dir etcd --listen-client-urls $ETCD --advertise-client-urls $ETCD --listen-peer-urls http://127.0.0.1:0 >etcd.log 2>&1 &
until etcdctl --endpoints $ETCD endpoint health; do :; done`)
	}
	if r.has != "" {
		terminal.must(t, "set -e\n"+r.has+"\nset +e")
	}
	page := strings.NewReplacer(names...)
	unused := make(map[string]bool)
	for of := range r.goOn {
		unused[of] = true
	}
	for of := range r.leaves {
		unused[of] = true
	}
	for of := range r.shows {
		unused[of] = true
	}
	for of := range r.takesLong {
		unused[of] = true
	}
	for _, c := range commands {
		typed := page.Replace(c.text)
		if shorter, of := lookUp(r.takesLong, c.text); of != "" {
			delete(unused, of)
			if !process.Slow() {
				typed = shorter
			}
		}
		if typed == "" {
			_, of := lookUp(r.shows, c.text)
			delete(unused, of)
			t.Logf("%s: skipped because it is slow: %s", c.line, c.text)
			continue
		}
		if why, of := lookUp(r.leaves, c.text); of != "" {
			delete(unused, of)
			t.Logf("%s: skipped because %s: %s", c.line, why, c.text)
			continue
		}
		if strings.HasPrefix(typed, "dig ") {
			integration.Installed(t, "dig")
		}
		if until, of := lookUp(r.goOn, c.text); of != "" {
			delete(unused, of)
			terminal.watch(t, typed, until)
		} else {
			output, code := terminal.run(t, typed)
			t.Logf("$ %s\n%s", typed, output)
			r.check(t, c, output, code)
			if shows, of := lookUp(r.shows, c.text); of != "" {
				delete(unused, of)
				require.Regexp(t, shows, output, c.line)
			}
		}
		terminal.ended(t, c.text)
	}
	require.Empty(t, terminal.running, "background commands are still running at the end of the page")
	require.Empty(t, unused, "these entries of the page's reader match none of its commands")
}

// buildEtcd builds an etcd binary from the module of the conformance tests.
func buildEtcd(t *testing.T, path, program string) {
	t.Helper()
	build := exec.Command("go", "build", "-o", path, program)
	build.Dir = filepath.Join(root, "tests", "conformance")
	output, err := build.CombinedOutput()
	require.NoError(t, err, "%s", output)
}

// lookUp returns the map entry whose key is a substring of the command.
func lookUp[V any](said map[string]V, text string) (found V, of string) {
	for part, value := range said {
		if strings.Contains(text, part) {
			return value, part
		}
	}
	return found, ""
}

var (
	comments = regexp.MustCompile(`(?m)\s#\s(.*)$`)
	statuses = regexp.MustCompile(`exit status (\d+)`)
	reasons  = regexp.MustCompile(`\b[A-Z]+(_[A-Z]+)+\b`)
)

// check compares a command's result with the expectation in its shell comment: a rejection, an error reason or an exit status. If the
// comment states none of these, the command must succeed.
func (r reader) check(t *testing.T, c command, output string, code int) {
	t.Helper()
	comment := ""
	if said := comments.FindStringSubmatch(c.text); said != nil {
		comment = said[1]
	}
	told := c.line + ": " + c.text + "\n" + output
	reason := reasons.FindString(comment)
	switch status := statuses.FindStringSubmatch(comment); {
	case status != nil:
		require.Equal(t, status[1], strconv.Itoa(code), told)
	case reason != "":
		require.Contains(t, output, reason, told)
	case strings.HasPrefix(comment, "refused"), strings.HasPrefix(comment, "rejected"):
		require.NotZero(t, code, told)
	default:
		require.Zero(t, code, told)
	}
	if _, says, ok := strings.Cut(strings.Replace(comment, "refused", "rejected", 1), "rejected: /"); ok {
		require.Contains(t, output, says, told)
	}
}
