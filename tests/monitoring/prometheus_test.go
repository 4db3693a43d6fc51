package monitoring

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

// prometheus is a server that a test runs.
type prometheus struct{ url string }

// startPrometheus runs Prometheus with the example configuration. It substitutes the cluster's addresses and much shorter intervals.
func startPrometheus(t *testing.T, c *process.Cluster, certs string) *prometheus {
	t.Helper()
	host := func(base string) string { return strings.TrimPrefix(base, "https://") }
	dir := t.TempDir()
	write(t, dir, "alerts.yaml", read(t, deployed+"/alerts.yaml"))
	write(t, dir, "ca.crt", read(t, filepath.Join(certs, "ca.crt")))
	write(t, dir, "tenant.key", c.Info.APIKey+"\n")
	return runPrometheus(t, write(t, dir, "prometheus.yaml", strings.NewReplacer(
		"n1.example.com:7703", host(c.OpsURL(0)), "n2.example.com:7703", host(c.OpsURL(1)), "n3.example.com:7703", host(c.OpsURL(2)),
		"flotilla.example.com:7700", host(c.APIURLs(0)[0]), "15s", "1s",
	).Replace(read(t, deployed+"/prometheus.yaml"))))
}

// runPrometheus runs Prometheus with a configuration file, and stores its data next to that file.
func runPrometheus(t *testing.T, config string) *prometheus {
	t.Helper()
	promtool(t, "check", "config", config)

	address := process.FreeAddress(t)
	cmd := exec.CommandContext(t.Context(), integration.Installed(t, "prometheus"),
		"--config.file", config, "--storage.tsdb.path", filepath.Join(filepath.Dir(config), "data"), "--web.listen-address", address)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	process.EndWithTest(cmd)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait() // killed when the test's context was cancelled
		if t.Failed() {
			t.Logf("output of Prometheus:\n%s", &output)
		}
	})
	return &prometheus{url: "http://" + address}
}

// get calls Prometheus's API.
func (p *prometheus) get(path string, query url.Values, data any) error {
	response, err := http.Get(p.url + "/api/v1/" + path + "?" + query.Encode())
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer := struct {
		Status, Error string
		Data          any
	}{Data: data}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return err
	}
	if answer.Status != "success" {
		return fmt.Errorf("%s: %s", answer.Status, answer.Error)
	}
	return nil
}

type sample struct {
	labels map[string]string
	value  float64
}

func (p *prometheus) query(expr string) ([]sample, error) {
	var data struct {
		Result []struct {
			Metric map[string]string
			Value  [2]any
		}
	}
	if err := p.get("query", url.Values{"query": {expr}}, &data); err != nil {
		return nil, err
	}
	var samples []sample
	for _, r := range data.Result {
		value, err := strconv.ParseFloat(fmt.Sprint(r.Value[1]), 64)
		if err != nil {
			return nil, err
		}
		samples = append(samples, sample{r.Metric, value})
	}
	return samples, nil
}

// The `has` method returns a check that a query returns at least one series.
func (p *prometheus) has(expr string) check {
	return func() error {
		samples, err := p.query(expr)
		if err == nil && len(samples) == 0 {
			err = fmt.Errorf("nothing is found by %s", expr)
		}
		return err
	}
}

// evaluatesAll checks that each rule has been evaluated, without an error.
func (p *prometheus) evaluatesAll(count int) check {
	return func() error {
		var data struct {
			Groups []struct {
				Rules []struct{ Name, Health, LastError string }
			}
		}
		if err := p.get("rules", nil, &data); err != nil {
			return err
		}
		left := count
		for _, group := range data.Groups {
			for _, rule := range group.Rules {
				if left--; rule.Health != "ok" {
					return fmt.Errorf("the health of %s is %s: %s", rule.Name, rule.Health, rule.LastError)
				}
			}
		}
		if left != 0 {
			return fmt.Errorf("%d rules are not loaded", left)
		}
		return nil
	}
}
