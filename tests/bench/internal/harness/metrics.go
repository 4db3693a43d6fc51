package harness

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// Metrics returns a node's samples by name. A histogram has the names that end in _sum, _count and _bucket.
func Metrics(ctx context.Context, opsURL string) (map[string]model.Vector, error) {
	byName := make(map[string]model.Vector)
	err := Fetch(ctx, opsURL+"/metrics", func(response *http.Response) error {
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(response.Body)
		if err != nil {
			return err
		}
		samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, slices.Collect(maps.Values(families))...)
		for _, sample := range samples {
			name := string(sample.Metric[model.MetricNameLabel])
			byName[name] = append(byName[name], sample)
		}
		return err
	})
	return byName, err
}
