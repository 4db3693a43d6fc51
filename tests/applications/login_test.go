//go:build linux

package applications

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A login is an application's API key and client certificate, set up as the manual describes.
type login struct {
	cluster *cluster
	dir     string // holds the certificate files
	apiKey  string
}

func newLogin(t *testing.T, c *cluster, application, dir string) *login {
	t.Helper()
	create := strings.Fields(fromManual(t, "flotilla (key create --description "+application+" .*)"))
	l := &login{cluster: c, dir: dir}
	l.install(t, c.operate(t, append(create, "--tenant", tenant)...))
	return l
}

// settings returns the first code block under a heading of the manual, with this login's addresses and credentials.
func (l *login) settings(t *testing.T, heading string) string {
	t.Helper()
	pairs := []string{"/etc/flotilla-client", l.dir, "flk_...", l.apiKey}
	for i, endpoint := range l.cluster.EtcdEndpoints() {
		pairs = append(pairs, fmt.Sprintf("n%d.example.com:2379", i+1), strings.TrimPrefix(endpoint, "https://"))
	}
	return strings.NewReplacer(pairs...).Replace(fromManual(t, "(?s)\n## "+heading+"\n.*?```\\w*\n(.*?)```"))
}

// rotate replaces the API key and the certificate files. It returns the old key, which expires soon.
func (l *login) rotate(t *testing.T) string {
	t.Helper()
	old := l.apiKey
	l.install(t, l.cluster.operate(t, "key", "rotate", l.keyID(), "--tenant", tenant, "--overlap", "10s"))
	return old
}

// install extracts a new API key from a command's output, issues a client certificate for the key, and copies the certificate files into
// the application's directory.
func (l *login) install(t *testing.T, output string) {
	t.Helper()
	l.apiKey = apiKeyPattern.FindString(output)
	require.NotEmpty(t, l.apiKey, output)
	l.cluster.run(t, "cert", "client", l.keyID(), "--tenant", tenant, "--dir", l.cluster.certDir)
	issued := "client-" + l.keyID()
	for from, to := range map[string]string{"ca.crt": "ca.crt", issued + ".crt": "client.crt", issued + ".key": "client.key"} {
		content, err := os.ReadFile(filepath.Join(l.cluster.certDir, from))
		require.NoError(t, err)
		writeFile(t, filepath.Join(l.dir, to), string(content))
	}
}

func (l *login) keyID() string { return strings.Split(l.apiKey, "_")[1] }

// fromManual searches the manual's page for a pattern, and returns the text of the first capture group.
func fromManual(t *testing.T, pattern string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/migrate/applications.md")
	require.NoError(t, err)
	match := regexp.MustCompile(pattern).FindSubmatch(page)
	require.NotNil(t, match, "the manual has no match for %q", pattern)
	return string(match[1])
}

// writeFile replaces a file atomically. The file is world-readable, because Patroni may run as another user.
func writeFile(t *testing.T, path, content string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path+".new", []byte(content), 0o600))
	require.NoError(t, os.Chmod(path+".new", 0o644))
	require.NoError(t, os.Rename(path+".new", path))
}
