package harness

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
)

// SendTraces configures a server to trace the given fraction of its calls once it starts. A local collector discards the spans.
func SendTraces(s *Server, ratio float64) (stop func() error, err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start the span collector: %w", err)
	}
	collector := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
	})}
	go func() { _ = collector.Serve(listener) }() // runs until stop is called
	for _, member := range s.Members() {
		member.env = append(member.env, "OTEL_EXPORTER_OTLP_ENDPOINT=http://"+listener.Addr().String(),
			"OTEL_TRACES_SAMPLER=parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG="+strconv.FormatFloat(ratio, 'g', -1, 64))
	}
	return collector.Close, nil
}
