package monitoring

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

const (
	root     = "../.."
	deployed = root + "/ops/deploy/monitoring"
)

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(data)
}

func write(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func promtool(t *testing.T, args ...string) {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), integration.Installed(t, "promtool"), args...).CombinedOutput()
	require.NoError(t, err, "%s", output)
}

// alert is a rule of alerts.yaml.
type alert struct {
	Alert, Expr, For    string
	Labels, Annotations map[string]string
}

func alerts(t *testing.T) (all []alert) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []alert } }
	require.NoError(t, yaml.Unmarshal([]byte(read(t, deployed+"/alerts.yaml")), &file))
	for _, group := range file.Groups {
		all = append(all, group.Rules...)
	}
	require.NotEmpty(t, all)
	return all
}

// dashboard has the fields of a Grafana dashboard that the tests use.
type dashboard struct {
	UID, Title, Description string
	Templating              struct {
		List []struct {
			Name, Type, Query, AllValue string
			IncludeAll                  bool
			Datasource                  datasource
		}
	}
	Panels []struct {
		ID                       int
		Type, Title, Description string
		Datasource               datasource
		GridPos                  struct{ X, Y, W, H int }
		FieldConfig              struct{ Defaults struct{ Unit string } }
		Targets                  []struct {
			RefID, Expr, LegendFormat string
			Datasource                datasource
		}
	}
}

type datasource struct{ Type, UID string }

func dashboards(t *testing.T) (all []dashboard) {
	t.Helper()
	paths, err := filepath.Glob(deployed + "/dashboards/*.json")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		var d dashboard
		require.NoError(t, json.Unmarshal([]byte(read(t, path)), &d), path)
		all = append(all, d)
	}
	return all
}

func TestIntegrationPrometheusRulesAreValid(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	promtool(t, "check", "rules", "--lint-fatal", deployed+"/alerts.yaml")
	for _, a := range alerts(t) {
		require.Contains(t, []string{"warning", "critical"}, a.Labels["severity"], a.Alert)
		require.NotEmpty(t, a.Annotations["summary"], a.Alert)
		require.NotRegexp(t, `\bjob\s*(=|!=|!~)`, a.Expr, "%s depends on the name of a job", a.Alert)
	}
}

func TestAlertsAndRunbooksMatch(t *testing.T) {
	t.Parallel()
	var names, sections []string
	for _, a := range alerts(t) {
		names = append(names, a.Alert)
		require.Equal(t, "https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#"+strings.ToLower(a.Alert), a.Annotations["runbook_url"])
	}
	for _, heading := range regexp.MustCompile(`(?m)^### (.*)$`).FindAllStringSubmatch(read(t, root+"/docs/operate/runbooks.md"), -1) {
		sections = append(sections, heading[1])
	}
	require.ElementsMatch(t, names, sections)
}

// TestCommandsMentionedInRunbooksExist checks that the commands in the runbooks' prose exist in the CLI help. Commands in code blocks are
// run by the tests in tests/docs.
func TestCommandsMentionedInRunbooksExist(t *testing.T) {
	t.Parallel()
	help := make(map[string]string)
	for _, part := range strings.Split("\n"+read(t, root+"/ops/cli/testdata/help.txt"), "\n$ ")[1:] {
		command, text, _ := strings.Cut(part, " --help\n")
		help[command] = text
	}
	commands := regexp.MustCompile("`(flotilla [a-z-]+ [a-z][a-z-]*)([^`]*)`").FindAllStringSubmatch(read(t, root+"/docs/operate/runbooks.md"), -1)
	require.NotEmpty(t, commands)
	for _, command := range commands {
		require.NotEmpty(t, help[command[1]], "there is no command %s", command[0])
		for _, flag := range regexp.MustCompile(`--[a-z-]+`).FindAllString(command[2], -1) {
			require.Regexp(t, flag+`[ \[]`, help[command[1]], command[0])
		}
	}
}

// TestDashboardsArePortableAndTheirPanelsAreDocumented checks that the dashboards can be imported into any Grafana, and that their panels
// are documented.
func TestDashboardsArePortableAndTheirPanelsAreDocumented(t *testing.T) {
	t.Parallel()
	chosen := datasource{Type: "prometheus", UID: "${datasource}"}
	uids := make(map[string]bool)
	for _, d := range dashboards(t) {
		require.Regexp(t, `^flotilla-\w+$`, d.UID)
		require.False(t, uids[d.UID], d.UID)
		uids[d.UID] = true
		require.NotEmpty(t, d.Description, d.UID)
		variables := d.Templating.List
		require.Equal(t, []string{"datasource", "datasource", "prometheus"}, []string{variables[0].Name, variables[0].Type, variables[0].Query})
		for _, v := range variables[1:] {
			require.Equal(t, chosen, v.Datasource, v.Name)
		}
		ids, covered := make(map[int]bool), make(map[[2]int]bool)
		for _, p := range d.Panels {
			name := d.UID + ": " + p.Title
			require.False(t, ids[p.ID], "%s has the id of another panel", name)
			ids[p.ID] = true
			at := p.GridPos
			require.LessOrEqual(t, at.X+at.W, 24, name)
			for i := range at.W * at.H {
				cell := [2]int{at.X + i%at.W, at.Y + i/at.W}
				require.False(t, covered[cell], "%s lies on another panel", name)
				covered[cell] = true
			}
			if p.Type == "row" {
				continue
			}
			require.NotEmpty(t, p.Description, name)
			require.NotEmpty(t, p.FieldConfig.Defaults.Unit, name)
			require.NotEmpty(t, p.Targets, name)
			require.Equal(t, chosen, p.Datasource, name)
			for _, target := range p.Targets {
				require.Equal(t, chosen, target.Datasource, name)
				for _, selector := range selectors.FindAllString(target.Expr, -1) {
					require.Contains(t, selector, `cluster="$cluster"`, "%s mixes clusters", name)
				}
			}
		}
	}
}

// The selectors pattern matches the series selectors in a PromQL query.
var selectors = regexp.MustCompile(`\b(?:(?:flotilla|process|go)_\w+|up\b)(?:\{[^}]*\})?`)
