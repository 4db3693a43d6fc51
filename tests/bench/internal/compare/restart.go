package compare

import (
	"context"
	"fmt"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// measureRestart kills each server with SIGKILL, and measures how soon a new process serves a read. The last write must survive.
func (b *Scenario) measureRestart(ctx context.Context, sides harness.Both[*harness.Side]) error {
	b.report.Restart = &harness.Both[restarted]{}
	for i, s := range sides.List() {
		key := harness.KeyName(0)
		revision, err := s.Clients[0].Put(ctx, key, make([]byte, b.Opts.ValueBytes))
		if err != nil {
			return err
		}
		took, err := s.Server.Restart(ctx)
		if err != nil {
			return err
		}
		got, err := s.Clients[0].Get(ctx, key, false)
		if err != nil {
			return fmt.Errorf("read %s after the restart: %w", s.Name, err)
		}
		if got.Revision != revision {
			return fmt.Errorf("%s lost a write: key %s is at revision %d, not %d", s.Name, key, got.Revision, revision)
		}
		u, err := s.Server.Usage()
		if err != nil {
			return err
		}
		*b.report.Restart.At(i) = restarted{Seconds: took.Seconds(), Memory: u.Memory}
		b.Progress.Say("restart %s: %.2f s", s.Name, took.Seconds())
	}
	return nil
}
