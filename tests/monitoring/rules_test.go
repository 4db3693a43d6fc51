package monitoring

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
)

// A scenario is an entry of testdata/alerts.yaml, which explains the fields.
type scenario struct {
	Name   string
	After  time.Duration
	Step   time.Duration
	Series map[string]string
	Fires  []string
}

// TestIntegrationAlertsFire gives promtool the metrics of two healthy clusters. Each scenario changes the metrics of one cluster, and
// exactly the alerts that the scenario lists must fire.
func TestIntegrationAlertsFire(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	var file struct {
		Node, Tenant map[string]string
		Scenarios    []scenario
	}
	decoder := yaml.NewDecoder(strings.NewReader(read(t, "testdata/alerts.yaml")))
	decoder.KnownFields(true)
	require.NoError(t, decoder.Decode(&file))
	// Both clusters use the same names, so their series differ only in the label "cluster".
	healthy := make(map[string]string)
	for _, target := range []string{"a/n1", "a/n2", "a/api", "b/n1", "b/api"} {
		series := file.Node
		if strings.HasSuffix(target, "api") {
			series = file.Tenant
		}
		for name, values := range series {
			healthy[target+" "+strings.ReplaceAll(name, "NODE", target[2:])] = values
		}
	}

	rules, untested := make(map[string]alert), make(map[string]bool)
	for _, a := range alerts(t) {
		rules[a.Alert], untested[a.Alert] = a, true
	}
	for _, s := range file.Scenarios {
		for _, fires := range s.Fires {
			name, labels, _ := strings.Cut(fires, "{")
			delete(untested, name)
			for _, used := range regexp.MustCompile(`\$labels\.(\w+)`).FindAllStringSubmatch(fmt.Sprint(rules[name].Annotations), -1) {
				require.Regexp(t, `\b`+used[1]+`=`, labels, "the text of %s names a label that the alert does not have", name)
			}
		}
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			write(t, dir, "alerts.yaml", read(t, deployed+"/alerts.yaml"))
			promtool(t, "test", "rules", write(t, dir, "test.yaml", s.forPromtool(t, healthy)))
		})
	}
	require.Empty(t, untested, "these alerts fire in no scenario")
}

// forPromtool converts the scenario to a promtool unit test file.
func (s scenario) forPromtool(t *testing.T, healthy map[string]string) string {
	t.Helper()
	type object = map[string]any
	series := maps.Clone(healthy)
	for name, values := range s.Series {
		if start, all := strings.CutSuffix(name, "*"); all {
			for other := range healthy {
				if _, own := s.Series[other]; strings.HasPrefix(other, start) && !own {
					series[other] = values
				}
			}
			continue
		}
		series[name] = values
	}

	var input, expected []object
	for name, values := range series {
		if values == "absent" {
			continue
		}
		target, selector, _ := strings.Cut(name, " ")
		cluster, instance, _ := strings.Cut(target, "/")
		metric, labels, _ := strings.Cut(strings.TrimSuffix(selector, "}"), "{")
		if instance == "api" && metric != "up" {
			labels = `tenant="acme",` + labels
		}
		input = append(input, object{
			"series": fmt.Sprintf(`%s{job="any",cluster=%q,instance=%q,%s}`, metric, cluster, instance, labels),
			"values": strings.ReplaceAll(values, "...", fmt.Sprintf("x%d", s.After/time.Minute)),
		})
	}
	for _, fires := range s.Fires {
		name, labels, _ := strings.Cut(fires, "{")
		expected = append(expected, object{"labels": fmt.Sprintf(`{alertname=%q,cluster="a",%s`, name, cmp.Or(labels, "}")), "value": 1})
	}
	minutes := func(d time.Duration) string { return fmt.Sprintf("%dm", d/time.Minute) }
	text, err := json.Marshal(object{ // JSON is valid YAML
		"rule_files": []string{"alerts.yaml"}, "evaluation_interval": minutes(cmp.Or(s.Step, 5*time.Minute)),
		"tests": []object{{
			"interval": "1m", "input_series": input,
			"promql_expr_test": []object{{
				"expr": `group without (alertstate, severity, job) (ALERTS{alertstate="firing"})`, "eval_time": minutes(s.After), "exp_samples": expected,
			}},
		}},
	})
	require.NoError(t, err)
	return string(text)
}
