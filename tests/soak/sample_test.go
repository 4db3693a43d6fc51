package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/flotillakv/flotilla/tests/process"
)

// A sample is the state of the run at one moment.
type sample struct {
	// The nodes field holds each node's resource measurements by name, or nil if the node did not respond.
	nodes [nodes]map[string]float64
	// The successes field counts the operations that have succeeded since the load started.
	successes tally
}

// series returns the values of one gauge on one node, in sample order.
func series(samples []sample, node int, name string) (values []float64) {
	for _, s := range samples {
		if value, ok := s.nodes[node][name]; ok {
			values = append(values, value)
		}
	}
	return values
}

// ask returns the body of a page on a node's operator port.
func ask(ctx context.Context, c *process.Cluster, node int, path string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.OpsURL(node)+path, nil)
	if err != nil {
		return "", err
	}
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: c.TLS, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", path, response.Status)
	}
	return string(body), err
}

// The metrics function returns a node's metrics, summed over their labels, or nil if the node does not respond.
func metrics(ctx context.Context, c *process.Cluster, node int) map[string]float64 {
	page, err := ask(ctx, c, node, "/metrics")
	if err != nil {
		return nil
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(page))
	if err != nil {
		return nil
	}
	samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, slices.Collect(maps.Values(families))...)
	if err != nil {
		return nil
	}
	sums := map[string]float64{}
	for _, sample := range samples {
		sums[string(sample.Metric[model.MetricNameLabel])] += float64(sample.Value)
	}
	return sums
}

// measure returns a node's gauges, or nil if it does not respond. A gauge whose metric is missing is left out.
func measure(ctx context.Context, c *process.Cluster, node int) map[string]float64 {
	if _, err := ask(ctx, c, node, "/debug/pprof/heap?gc=1"); err != nil { // collects garbage
		return nil
	}
	m := metrics(ctx, c, node)
	bytes, files, err := directorySize(c.Nodes[node].DataDir)
	if m == nil || err != nil {
		return nil
	}
	values := map[string]float64{diskSpace: float64(bytes) / mib, diskFiles: float64(files), logCuts: m["flotilla_shard_bounded_logs_total"]}
	for name, value := range map[string]float64{
		resident:   m["process_resident_memory_bytes"] / mib,
		heap:       m["go_memstats_heap_alloc_bytes"] / mib,
		goroutines: m["go_goroutines"],
		openFiles:  m["process_open_fds"],
	} {
		if value > 0 {
			values[name] = value
		}
	}
	return values
}

// saveProfiles writes pprof profiles to files such as n1-heap-12m.pprof. It profiles only the nodes that the test never restarts.
func saveProfiles(ctx context.Context, c *process.Cluster, dir string, at time.Duration) error {
	var errs []error
	for node := range victim {
		for _, kind := range []string{"heap", "goroutine"} {
			profile, err := ask(ctx, c, node, "/debug/pprof/"+kind)
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-%s-%.0fm.pprof", nodeName(node), kind, at.Minutes())), []byte(profile), 0o600)
			}
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// directorySize returns the total size and number of files in a data directory, excluding the file that the test uses to fill the disk.
func directorySize(dir string) (bytes int64, files int, err error) {
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && entry.Name() != fillerName {
			var info fs.FileInfo
			if info, err = entry.Info(); err == nil {
				bytes, files = bytes+info.Size(), files+1
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // the node has just removed it
			return nil
		}
		return err
	})
	return bytes, files, err
}
