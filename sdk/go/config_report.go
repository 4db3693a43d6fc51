package flotilla

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	// reportErrorBytesMax is how much of an error the server keeps.
	reportErrorBytesMax = 1 << 10
	// lastReportTimeout limits how long a watcher that stops tries to say so.
	lastReportTimeout = time.Second
)

// ConfigReporter reports which versions an application uses, so that publishers can see them in Configs.Status. Watch reports
// automatically. With Configs.Observe, pass a reporter in ServeOptions:
//
//	reporter := new(flotilla.ConfigReporter)
//	for served, err := range ns.Configs.Observe(ctx, names, &flotilla.ServeOptions{Reporter: reporter}) {
//		if err != nil {
//			return err
//		}
//		for name, version := range served {
//			if err := apply(version); err != nil {
//				reporter.Reject(name, version.Version, err)
//			} else {
//				reporter.Confirm(name, version.Version)
//			}
//		}
//	}
//
// Its methods do not block, and can be called from any goroutine. A reporter belongs to one watcher at a time. The watcher counts
// as unknown until the first report. If the application starts slowly, call Confirm with version 0 first.
type ConfigReporter struct {
	mu      sync.Mutex
	reports map[string]configReport
	// interrupt cancels the wait that carries the previous reports. It is nil between waits.
	interrupt context.CancelFunc
}

type configReport struct {
	version, rejected uint64
	message           string
	fatal             bool
}

// Confirm reports that the application uses a version of a document, or none if version is 0. It clears an earlier rejection.
func (r *ConfigReporter) Confirm(name string, version uint64) {
	r.update(name, func(report *configReport) { *report = configReport{version: version} })
}

// Reject reports that the application cannot use a version, and keeps the version that it last confirmed. Anyone who may read the
// document can see the first 1 KiB of the error.
func (r *ConfigReporter) Reject(name string, version uint64, err error) {
	r.reject(name, version, err, false)
}

// Fail is like Reject, for an application that is about to exit because of the version. End the iteration afterward. The server
// then shows the error for five minutes, although the watcher has stopped.
func (r *ConfigReporter) Fail(name string, version uint64, err error) {
	r.reject(name, version, err, true)
}

func (r *ConfigReporter) reject(name string, version uint64, err error, fatal bool) {
	message := fmt.Sprint(err)
	message = strings.ToValidUTF8(message[:min(len(message), reportErrorBytesMax)], "?") // protobuf rejects invalid UTF-8
	r.update(name, func(report *configReport) { report.rejected, report.message, report.fatal = version, message, fatal })
}

func (r *ConfigReporter) update(name string, change func(*configReport)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, existed := r.reports[name]
	after := before
	if change(&after); existed && after == before {
		return
	}
	if r.reports == nil {
		r.reports = map[string]configReport{}
	}
	r.reports[name] = after
	if r.interrupt != nil {
		r.interrupt()
	}
}

// attach adds the reports to a request. interrupt is called if they change before the next call of attach or detach.
func (r *ConfigReporter) attach(req *flotillav1.FetchConfigsRequest, interrupt context.CancelFunc) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.interrupt = interrupt
	for name, report := range r.reports {
		if !slices.Contains(req.GetNames(), name) {
			continue
		}
		if req.GetStopped() && !report.fatal {
			report = configReport{version: report.version}
		}
		req.Reports = append(req.Reports, &flotillav1.ConfigReport{Name: name, Version: report.version, RejectedVersion: report.rejected, Error: report.message})
	}
}

func (r *ConfigReporter) detach() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.interrupt = nil
}

// followConfigs is follow for documents. It identifies the watcher, and starts another wait whenever its reports change. reporter may
// be nil.
func (c *Client) followConfigs(
	ctx context.Context, loop *retryLoop, reporter *ConfigReporter,
	request func(wait *durationpb.Duration) *flotillav1.FetchConfigsRequest, visit func(*flotillav1.FetchConfigsResponse) bool,
) error {
	if reporter == nil {
		reporter = new(ConfigReporter)
	}
	id, responded := rand.Text(), false
	for {
		waiting, interrupt := context.WithCancel(ctx)
		err := follow(waiting, c, loop, func(wait *durationpb.Duration) *flotillav1.FetchConfigsRequest {
			req := request(wait)
			req.WatcherId = id
			reporter.attach(req, interrupt)
			return req
		}, c.configs.FetchConfigs, func(response *flotillav1.FetchConfigsResponse) bool {
			reporter.detach() // the next wait carries whatever visit reports
			responded = true
			return visit(response)
		})
		interrupted := waiting.Err() != nil && ctx.Err() == nil
		interrupt()
		if err != nil && interrupted {
			continue
		}
		if responded { // not deferred, because a watcher that panics on a version must stay visible
			c.reportStop(ctx, reporter, id, request(nil))
		}
		return err
	}
}

// reportStop says that a watcher has stopped. Otherwise, a watcher that stops right after a change would look as if it had crashed.
func (c *Client) reportStop(ctx context.Context, reporter *ConfigReporter, id string, req *flotillav1.FetchConfigsRequest) {
	req.WatcherId, req.Stopped = id, true
	if reporter.attach(req, nil); len(req.GetReports()) == 0 || !c.State().Connected {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastReportTimeout)
	defer cancel()
	_, _ = readWithRetry(ctx, c, req, c.configs.FetchConfigs) // the server forgets the watcher in any case
}
