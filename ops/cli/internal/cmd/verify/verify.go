// Package verify implements `flotilla verify`, which checks the guarantees of a running cluster.
package verify

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/metrics"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/verify"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// checkerBytes is the memory limit at which the checker gives up.
const checkerBytes = 512 << 20

type verifyOptions struct {
	verify.Config
	out        *output.Printer
	historyDir string
}

// NewCommand returns `flotilla verify`.
func NewCommand(env *term.Env) *cobra.Command {
	o := &verifyOptions{}
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Check the consistency guarantees of a running cluster",
		Long: `Exercises keys, watches, leases, locks, elections, queues, services, configuration and work groups
through all URLs concurrently, and checks the responses against their guarantees. It uses only
scratch namespaces, which it deletes afterwards. You can stop or partition nodes while it runs.

Exit codes: 0 passed; 6 VIOLATED, and the history is written to a file;
5 inconclusive: too few calls succeeded, a URL never responded, or the checker gave up;
1 the scratch namespaces could not be deleted, or another error.`,
		Example: `  $ flotilla verify
  $ flotilla verify --duration 5m --api-url https://n1:7700,https://n2:7700,https://n3:7700
  $ flotilla verify --only locks,elections -o json`,
		Annotations: map[string]string{target.AnnotationChanges: "yes"},
		PreRunE:     o.check,
	}
	f := cmd.Flags()
	o.out = output.Bind(env, cmd)
	f.DurationVar(&o.Duration, "duration", 30*time.Second, "how long to send requests, up to 30m")
	f.Float64Var(&o.Rate, "rate", 500, "approximate calls per second, capped at half of the tenant's limit")
	f.StringSliceVar(&o.Only, "only", nil, "comma-separated features to check: "+strings.Join(verify.Primitives(), ", ")+" (default: all)")
	f.DurationVar(&o.Patience, "patience", 30*time.Second, "extra time to run if too few calls have succeeded, and to wait for outstanding calls")
	f.DurationVar(&o.CheckTime, "check-timeout", time.Minute, "timeout for the checker")
	f.Uint64Var(&o.Seed, "seed", 0, "seed for generating calls (default: random)")
	f.StringVar(&o.historyDir, "history-dir", ".", "directory for the history of a violation")
	config.OnCommandLine(f, "duration", "rate", "only", "patience", "check-timeout", "seed")
	return api.ClientCommand(env, cmd, o.run)
}

func (o *verifyOptions) check(*cobra.Command, []string) error {
	if err := o.Validate(); err != nil {
		return exit.Usage(err)
	}
	if info, err := os.Stat(o.historyDir); err != nil || !info.IsDir() {
		return exit.Usagef("--history-dir: %s is not a directory", o.historyDir)
	}
	return nil
}

func (o *verifyOptions) run(ctx context.Context, client *flotilla.Client, cfg flotilla.Config, _ []string) error {
	env := o.out.Env
	limits, _, err := client.Limits(ctx)
	if err != nil {
		return err
	}
	if allowed := float64(limits.GetRequestsPerSecond()); allowed > 0 {
		o.Rate = min(o.Rate, allowed/2)
	}
	if o.Seed == 0 {
		o.Seed = rand.Uint64() >> 1 //nolint:gosec // not security-sensitive
	}
	line := &output.ProgressLine{Env: env}
	o.CheckBytes, o.Progress = liveHeap()+checkerBytes, func(p verify.Progress) { line.Update(o.describe(p)) }
	return api.WithScratch(ctx, env, client, "verify", o.Suffixes(), func(prefix string) error {
		cluster, err := verify.Connect(cfg)
		if err != nil {
			return err
		}
		defer cluster.Close()
		env.Notef("sending up to about %.0f calls per second for %s through %s, with --seed %d", o.BoundedRate(), o.Duration, strings.Join(cfg.URLs, ", "), o.Seed)
		report, err := verify.Run(ctx, cluster, prefix, o.Config)
		if line.Clear(); err != nil {
			return err
		}
		if err := o.print(env, report, prefix, cfg.URLs); err != nil {
			return err
		}
		switch report.Verdict {
		case verify.Passed:
			return nil
		case verify.Violated:
			return exit.StatusError(exit.Violated)
		default:
			return exit.StatusError(exit.TryAgain)
		}
	})
}

func (o *verifyOptions) describe(p verify.Progress) string {
	elapsed := p.Elapsed.Round(time.Second)
	switch {
	case len(p.Ending) > 0:
		return fmt.Sprintf("%s: finishing and checking %s", elapsed, strings.Join(p.Ending, ", "))
	case len(p.Short) > 0:
		return fmt.Sprintf("%s: continuing, because too few calls have succeeded for %s", elapsed, strings.Join(p.Short, ", "))
	default:
		return fmt.Sprintf("%s of %s: %d results to check", elapsed, o.Duration, p.Succeeded)
	}
}

// saveHistory writes the history of a violation, and returns the files.
func (o *verifyOptions) saveHistory(env *term.Env, f verify.Finding, prefix string) (files []string) {
	for _, file := range []struct {
		extension string
		content   []byte
	}{{".txt", f.History}, {".html", f.Picture}} {
		if len(file.content) == 0 {
			continue
		}
		path := filepath.Join(o.historyDir, "flotilla-"+prefix+"-"+f.Name+file.extension)
		if err := os.WriteFile(path, file.content, 0o600); err != nil {
			env.Notef("failed to save the history: %s", err)
			continue
		}
		files = append(files, path)
	}
	return files
}

func (o *verifyOptions) print(env *term.Env, report *verify.Report, prefix string, urls []string) error {
	var shown, nodes []output.Object
	var rows [][]string
	var notes []string
	for _, f := range report.Findings {
		files := o.saveHistory(env, f, prefix)
		shown = append(shown, output.Object{{"name", f.Name}, {"verdict", f.Verdict}, {"checked", f.Summary}, {"seen?", f.Seen}, {"history?", files}})
		rows = append(rows, []string{f.Name, verdictText(f.Verdict), f.Summary})
		for _, seen := range f.Seen {
			notes = append(notes, f.Name+": "+seen)
		}
		if len(files) > 0 {
			notes = append(notes, f.Name+": the history is in "+strings.Join(files, " and "))
		}
	}
	for i, answered := range report.Answered {
		if nodes = append(nodes, output.Object{{"url", urls[i]}, {"answered", int(answered)}}); answered == 0 {
			notes = append(notes, urls[i]+" never responded, so that node was not checked")
		}
	}
	if o.out.JSON {
		return output.JSON(env.Out, output.Object{{"verdict", report.Verdict}, {"seed", o.Seed}, {"primitives", shown}, {"nodes?", nodes}})
	}
	if err := output.Table(env.Out, []string{"PRIMITIVE", "VERDICT", "CHECKED"}, rows); err != nil {
		return err
	}
	if len(notes) > 0 {
		term.Writeln(env.Out)
	}
	for _, note := range notes {
		term.Writeln(env.Out, note)
	}
	return env.Printf("\nVerdict: %s\n", verdictText(report.Verdict))
}

func verdictText(v verify.Verdict) string {
	if v == verify.Violated {
		return "VIOLATED"
	}
	return string(v)
}

// liveHeap returns the memory that the process already uses, which does not count toward the checker's limit.
func liveHeap() uint64 {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(heap)
	return heap[0].Value.Uint64()
}
