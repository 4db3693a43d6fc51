package node

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/node/redact"
	"github.com/flotillakv/flotilla/ops/version"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// ProfileSecondsMax keeps a profile within the deadline of an operator's call.
	ProfileSecondsMax = 20
	// InspectedBytesMax limits the whole result of Inspect, and inspectedFileBytesMax limits each file.
	InspectedBytesMax     = 32 << 20
	inspectedFileBytesMax = 4 << 20
)

// A Certificate describes the certificate that a port presents.
type Certificate struct {
	Port      string    `json:"port"`
	Subject   string    `json:"subject"`
	Issuer    string    `json:"issuer"`
	Hosts     []string  `json:"hosts"`
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	// Ends is NotAfter, or the CA's expiry if that is earlier.
	Ends time.Time `json:"ends"`
}

// inspector collects the files of a debug bundle.
type inspector struct {
	*localNode
	certs     *certificates
	telemetry *telemetry
	peers     *peerClient
	health    *health
}

func (i *inspector) inspect(ctx context.Context, profileSeconds uint32) map[string][]byte {
	ready := "ready"
	if err := i.health.ready(); err != nil {
		ready = err.Error()
	}
	var settings strings.Builder
	writeSettings(&settings, "", reflect.ValueOf(i.cfg))
	for _, name := range slices.Sorted(maps.Keys(i.cfg.settings)) {
		fmt.Fprintf(&settings, "%s: %s\n", name, i.cfg.settings[name])
	}
	var goroutines, heap, cpu bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&goroutines, 1) // it cannot fail; level 2 would include call arguments
	_ = pprof.Lookup("heap").WriteTo(&heap, 0)
	texts := map[string]string{
		"version.txt": fmt.Sprintf("flotilla %s %s %s/%s, %d CPUs\n", version.String(), runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU()),
		"ready.txt":   ready + "\n", "settings.txt": settings.String(), "status.json": indented(i.health.status()), "metrics.txt": i.metricsText(),
		"log.txt": i.telemetry.recent.String(), "certificates.json": indented(i.certs.describe()), "goroutines.txt": goroutines.String(),
	}
	files := map[string][]byte{"heap.pprof": heap.Bytes()}
	if profileSeconds > 0 {
		if err := profile(ctx, &cpu, time.Duration(min(profileSeconds, ProfileSecondsMax))*time.Second); err != nil {
			texts["cpu.txt"] = "Cannot record a profile: " + err.Error() + "\n"
		} else {
			files["cpu.pprof"] = cpu.Bytes()
		}
	}
	for name, text := range texts {
		files[name] = []byte(redact.Text(redact.Variables(text, os.Environ())))
	}
	for name, content := range files {
		if len(content) > inspectedFileBytesMax {
			files[name] = append(content[:inspectedFileBytesMax], "\nThe rest is truncated.\n"...)
		}
	}
	return files
}

func profile(ctx context.Context, to *bytes.Buffer, long time.Duration) error {
	if err := pprof.StartCPUProfile(to); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	pacing.Sleep(ctx, long)
	return nil
}

func indented(value any) string {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err.Error()
	}
	return string(text) + "\n"
}

// writeSettings writes one line per plain field. It does not follow pointers, so it cannot reveal loaded keys.
func writeSettings(to *strings.Builder, name string, v reflect.Value) {
	switch {
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				writeSettings(to, strings.TrimPrefix(name+"."+field.Name, "."), value)
			}
		}
	case v.CanInt(), v.CanUint(), v.CanFloat(), v.Kind() == reflect.Bool, v.Kind() == reflect.String, v.Type() == reflect.TypeFor[[]string]():
		fmt.Fprintf(to, "%s: %v\n", name, v.Interface())
	}
}

// metricsText returns the content of /metrics.
func (i *inspector) metricsText() string {
	families, _ := i.metrics.Gather() // if a collector fails, it still returns the other metrics
	var text strings.Builder
	for _, family := range families {
		_, _ = expfmt.MetricFamilyToText(&text, family) // a strings.Builder never fails
	}
	return text.String()
}

// inspectionOf returns the result of Inspect on any node.
func (i *inspector) inspectionOf(ctx context.Context, id string, profileSeconds uint32) (map[string][]byte, error) {
	if id == i.id() {
		return i.inspect(ctx, profileSeconds), nil
	}
	if i.directory.Node(id) == nil {
		return nil, &mvcc.InvalidError{Field: "node_id", Message: "must be the ID of a node in the cluster"}
	}
	response, err := callPeer(i.peers, id, func(remote internalv1grpc.MembershipServiceClient) (*internalv1.InspectResponse, error) {
		return remote.Inspect(ctx, &internalv1.InspectRequest{NodeId: id, ProfileSeconds: profileSeconds}, grpc.MaxCallRecvMsgSize(InspectedBytesMax))
	})
	if err != nil {
		return nil, &refusal.Error{
			Reason: flotillav1.Reason_REASON_NOT_LEADER, Code: codes.Unavailable,
			Message: fmt.Sprintf("the request from %s to %s failed: %s", i.cfg.Name, i.peers.peerAddress(id), status.Convert(err).Message()),
		}
	}
	return response.GetFiles(), nil
}
