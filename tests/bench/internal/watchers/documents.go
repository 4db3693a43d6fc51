package watchers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const largeDocumentBytes, smallDocumentBytes = 256 << 10, 2 << 10

// rejectedRelease is the release that the watchers reject.
const rejectedRelease = 3

type documentResult struct {
	Server string `json:"server"`
	Step   string `json:"step"`
	// Took is the time from the start of the publish until the step is complete.
	Took time.Duration `json:"took_ns"`
	// Bytes is what one watcher receives meanwhile.
	Bytes int64         `json:"bytes"`
	CPU   time.Duration `json:"cpu_ns"`
}

// document returns a YAML document of about the given size. Its releases differ only in their first line.
func document(size, release int) []byte {
	random := rand.New(rand.NewPCG(7, 7))
	text := append(firstLine(release), "backends:\n"...)
	for len(text) < size {
		text = fmt.Appendf(text, "  - host: node-%d.example.com\n    weight: %d\n    connections: %d\n", random.IntN(100_000), random.IntN(100), random.IntN(4096))
	}
	return text
}

func firstLine(release int) []byte { return fmt.Appendf(nil, "release: %d\n", release) }

func (b *Scenario) measureDocuments(ctx context.Context) error {
	for _, other := range []bool{false, true} {
		if err := b.withFleet(ctx, "document", other, b.changeOneLine); err != nil {
			return err
		}
	}
	if err := b.withFleet(ctx, "rollout", false, b.rollOut); err != nil {
		return err
	}
	fmt.Fprintf(b.Out, "\na document under %s watchers\n", harness.Thousands(float64(b.Opts.Watchers)))
	var table harness.Table
	table.Row("step", "server", "time", "bytes per watcher", "CPU")
	for _, r := range b.report.Documents {
		table.Row(r.Step, r.Server, harness.Latency(r.Took), harness.Thousands(float64(r.Bytes)), harness.Latency(r.CPU))
	}
	table.Print(b.Out)
	return nil
}

// step measures a step after the server has settled.
func (b *Scenario) step(f *fleet, name string, do func() error) error {
	b.Progress.Say("%s: %s", f.side.Name, name)
	if err := harness.Wait(f.ctx, settleTime); err != nil {
		return err
	}
	c, err := f.measure(do)
	b.report.Documents = append(b.report.Documents, documentResult{f.side.Name, name, c.took, c.bytes / int64(b.Opts.Watchers), c.cpu})
	return err
}

// changeOneLine measures how soon watchers that do not decode a large document have its next version.
func (b *Scenario) changeOneLine(f *fleet) error {
	if err := f.publish(f.ctx, document(largeDocumentBytes, 1)); err != nil {
		return err
	}
	var updated atomic.Int64
	var next atomic.Pointer[[]byte]
	next.Store(new([]byte))
	err := f.startWatchers(b.Opts.Watchers, func(_ int, ready func()) error {
		return f.watchDocument(f.ctx, func(body []byte) {
			if ready(); bytes.Equal(body, *next.Load()) {
				updated.Add(1)
			}
		})
	})
	change := func(release int) error {
		updated.Store(0)
		next.Store(new(document(largeDocumentBytes, release)))
		if err := f.publish(f.ctx, *next.Load()); err != nil {
			return err
		}
		return f.until("the new version", func() bool { return int(updated.Load()) == b.Opts.Watchers })
	}
	// The first change makes this process allocate the memory of all watchers from the kernel.
	if err = errors.Join(err, change(2)); err != nil {
		return err
	}
	runtime.GC()
	return b.step(f, "a one-line change of 256 KiB arrives", func() error { return change(3) })
}

// rollOut times `flotilla config publish --wait` with a version that the watchers confirm, and with one that they reject.
func (b *Scenario) rollOut(f *fleet) error {
	s, _ := f.system.(*flotillaSystem)
	if err := f.publish(f.ctx, document(smallDocumentBytes, 1)); err != nil {
		return err
	}
	type settings struct{ Release int }
	err := f.startWatchers(b.Opts.Watchers, func(i int, ready func()) error {
		ns, err := s.process()
		if err != nil {
			return err
		}
		watched, err := flotilla.Watch(f.ctx, ns.Configs, documentName, &flotilla.WatchConfigOptions[settings]{
			Subject: "host-" + strconv.Itoa(i),
			Check: func(s settings) error {
				if s.Release == rejectedRelease {
					return errors.New("this release is not supported")
				}
				return nil
			},
		})
		if err != nil {
			return err
		}
		defer watched.Close()
		ready()
		<-f.ctx.Done()
		return nil
	})
	if err != nil {
		return err
	}

	publish := func(release int, flags ...string) ([]byte, error) {
		file := filepath.Join(f.side.Dir, "document.yaml")
		if err := os.WriteFile(file, document(smallDocumentBytes, release), 0o600); err != nil {
			return nil, err
		}
		cmd := exec.CommandContext(f.ctx, b.Opts.FlotillaPath, append([]string{"config", "publish", documentName, file, "--wait"}, flags...)...)
		cmd.Env = append(os.Environ(), "FLOTILLA_API_URL="+s.info.APIURL, "FLOTILLA_API_KEY="+s.info.APIKey, "XDG_CONFIG_HOME="+f.side.Dir)
		return cmd.CombinedOutput()
	}
	err = b.step(f, "all confirm a version of 2 KiB", func() error {
		output, err := publish(2)
		if err != nil {
			return fmt.Errorf("publish: %w: %s", err, output)
		}
		status, err := s.host(0).Configs.Status(f.ctx, documentName)
		if err == nil && status.Confirmed != b.Opts.Watchers {
			err = fmt.Errorf("the command returned when %d watchers had confirmed", status.Confirmed)
		}
		return err
	})
	if err != nil {
		return err
	}
	return b.step(f, "a rejected version stops its rollout", func() error {
		output, failed := publish(rejectedRelease, "--percent", "50", "--abort-at", "10")
		version, _, err := s.host(0).Configs.Get(f.ctx, documentName, rejectedRelease) // releases and versions have the same numbers
		if failed == nil || err != nil || !version.Aborted {
			return errors.Join(err, fmt.Errorf("the rollout was not aborted: %s", output))
		}
		return nil
	})
}
