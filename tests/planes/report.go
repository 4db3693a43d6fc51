package main

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"text/tabwriter"
	"time"
)

// kind is the category of a recorded latency.
type kind int

const (
	quietCalls kind = iota
	quietEvents
	throughAPIServer
	ofDisturbed
	// ofFlooded is the category for calls from the control plane whose tenant exceeds its rate limit. These calls are expected to fail.
	ofFlooded
	kinds
)

// never is the latency recorded for a failed call.
const never = time.Duration(math.MaxInt64)

// phase holds the measurements of one stage of a benchmark run.
type phase struct {
	name  string
	took  time.Duration
	usage usage // memory use at the end of the phase, and CPU time used during the phase

	mu     sync.Mutex
	times  [kinds][]time.Duration
	failed [kinds]int
	first  [kinds]error
}

// record adds the latency of a call or event, unless the phase is nil. A failed call counts as slower than all others.
func (p *phase) record(k kind, took time.Duration, err error) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		if p.failed[k]++; p.first[k] == nil {
			p.first[k] = err
		}
		took = never
	}
	p.times[k] = append(p.times[k], took)
}

// percentile returns a latency percentile over the given phases in milliseconds, or 0 if there are no samples.
func percentile(percent int, k kind, phases ...*phase) float64 {
	var times []time.Duration
	for _, p := range phases {
		p.mu.Lock()
		times = append(times, p.times[k]...)
		p.mu.Unlock()
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	if found := times[(len(times)*percent+99)/100-1]; found != never {
		return found.Seconds() * 1000
	}
	return math.Inf(1)
}

// result holds the measurements of one system.
type result struct {
	name   string
	phases []*phase

	mu    sync.Mutex
	notes []string
	errs  []error
}

func (r *result) add(name string) *phase {
	r.phases = append(r.phases, &phase{name: name})
	return r.phases[len(r.phases)-1]
}

// note records the outcome of a step. A failed step does not stop the run.
func (r *result) note(text string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		text, r.errs = "FAILED: "+err.Error(), append(r.errs, err)
	}
	r.notes = append(r.notes, text)
}

func (r *result) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return errors.Join(r.errs...)
}

// split separates the finished phases into baseline phases, which have only the normal load, and phases with a disturbance.
func (r *result) split() (alone, disturbed []*phase) {
	for _, p := range r.phases {
		switch {
		case p.usage.processes == 0: // the phase did not finish
		case p.name == "alone" || p.name == "alone again":
			alone = append(alone, p)
		default:
			disturbed = append(disturbed, p)
		}
	}
	return alone, disturbed
}

func (r *result) print(out io.Writer) {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "\n%s\tseconds\tquiet calls\tfailed\tp50 ms\tp99 ms\tevents p99\tkube-apiserver p99\tPSS MB\tprocesses\tcores\n", r.name)
	notes := slices.Clone(r.notes)
	for _, p := range r.phases {
		p.mu.Lock()
		calls, failed, first := len(p.times[quietCalls]), p.failed, p.first
		p.mu.Unlock()
		fmt.Fprintf(table, "%s\t%.0f\t%d\t%d\t%.2f\t%.2f\t%.2f\t%.2f\t%d\t%d\t%.2f\n", p.name, p.took.Seconds(), calls, failed[quietCalls],
			percentile(50, quietCalls, p), percentile(99, quietCalls, p), percentile(99, quietEvents, p), percentile(99, throughAPIServer, p),
			p.usage.pss/1e6, p.usage.processes, p.usage.cpu.Seconds()/p.took.Seconds())
		for k, whose := range [kinds]string{quietCalls: "quiet control planes", throughAPIServer: "kube-apiservers", ofDisturbed: "the disturbed control planes"} {
			if whose != "" && failed[k] > 0 {
				notes = append(notes, fmt.Sprintf("%s: %d calls of %s failed, the first with: %v", p.name, failed[k], whose, first[k]))
			}
		}
	}
	_ = table.Flush() // errors writing to the terminal are ignored
	for _, note := range notes {
		fmt.Fprintln(out, " ", note)
	}
	fmt.Fprintln(out)
}

// printGoals prints the latency and memory ratios of the datastores, next to Flotilla's targets.
func printGoals(out io.Writer, o *options, results []*result) {
	if len(results) == 0 {
		return
	}
	fmt.Fprintf(out, "%d control planes, %d of them kube-apiservers; Flotilla on %d node(s), each etcd with one member\n", o.planes, o.apiServers, o.nodes)
	memory := make(map[string]float64)
	for _, r := range results {
		alone, disturbed := r.split()
		if len(alone) == 0 {
			continue
		}
		memory[r.name] = float64(alone[0].usage.pss)
		for _, p := range disturbed {
			fmt.Fprintf(out, "%s, %s: p99 of the quiet ones is %.2f times that alone (goal for Flotilla: at most 1.3)\n",
				r.name, p.name, percentile(99, quietCalls, p)/percentile(99, quietCalls, alone...))
		}
	}
	for _, other := range []string{"etcd", "kine"} {
		if memory["flotilla"] > 0 && memory[other] > 0 {
			fmt.Fprintf(out, "memory alone: Flotilla takes %.2f times that of %s (goal beside etcd: at most 0.2)\n", memory["flotilla"]/memory[other], other)
		}
	}
}
