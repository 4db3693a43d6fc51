package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func electionScene() Scene {
	return Scene{
		Title:    "Election",
		Sentence: "One host leads. If it hangs, it is replaced and its writes are rejected.",
		Commands: []string{
			"flotilla election campaign billing --value host-1 -- ./billing",
			"flotilla election observe billing",
		},
		play: (*demo).playElection,
	}
}

const (
	election  = "billing"
	leaderKey = "billing/run-by"
)

func (d *demo) playElection(ctx context.Context) (string, error) {
	const first, second, third = "host-1", "host-2", "host-3"
	var (
		hosts     = newLine(election)
		writes    []string
		hangs     bool
		leaseLeft time.Duration
	)
	d.picture = func() []string {
		frame, state := good, good.of("● working")
		if hangs && hosts.holder() == first {
			frame, state = bad, bad.of("✗ HANGS  ")+bar(bad, int(leaseLeft.Milliseconds()), int(failingTTL.Milliseconds()), 9)+fmt.Sprintf(" %.1f s", leaseLeft.Seconds())
		}
		return slices.Concat(hosts.draw(frame, "leads", state), arrows(1),
			box(accent, pictureColumns, "key "+leaderKey, padded(writes, 3)...))
	}
	write := func(who string, l *flotilla.Leadership) error {
		put, err := d.ns.KV.Put(ctx, leaderKey, []byte(who), &flotilla.PutOptions{Fence: l.Fence()})
		attempt := fmt.Sprintf("%s writes with token %-8d", who, l.Token())
		switch {
		case err == nil:
			writes = append(writes, attempt+good.of("✓ written at revision %d", put.Revision))
		case errors.Is(err, flotilla.ErrFencingTokenStale):
			writes = append(writes, attempt+bad.of("✗ REJECTED: stale token"))
		}
		return err
	}
	campaign := func(who string) func(context.Context, *flotilla.Lease) (*flotilla.Leadership, error) {
		return func(ctx context.Context, lease *flotilla.Lease) (*flotilla.Leadership, error) {
			return d.ns.Elections.Campaign(ctx, election, []byte(who), &flotilla.CampaignOptions{Lease: lease})
		}
	}

	var former *flotilla.Leadership
	lease, err := d.onLease(ctx, failingTTL, func(lease *flotilla.Lease) (err error) {
		hosts.names[lease.ID()], writes = first, nil
		if former, err = campaign(first)(ctx, lease); err != nil {
			return err
		}
		return write(first, former)
	})
	if err != nil {
		return "", err
	}
	elected, err := join(ctx, d, hosts, second, campaign(second))
	if err != nil {
		return "", err
	}
	if _, err := join(ctx, d, hosts, third, campaign(third)); err != nil {
		return "", err
	}
	d.say(ctx, "Three hosts campaign. %s leads, and sends its token with each write.", hosts.holder())
	d.show(ctx)

	lease.Release()
	hangs, leaseLeft = true, failingTTL
	d.alarm(ctx, "%s hangs, as in a long GC pause, and its lease expires.", first)
	err = d.until(ctx, "another host leads", func() (_ bool, err error) {
		won := len(elected) > 0
		if leaseLeft, err = d.leaseLeft(ctx, lease); err != nil {
			return false, err
		}
		return won, hosts.refresh(ctx, d.ns)
	})
	if err != nil {
		return "", err
	}
	successor := <-elected
	if err := write(second, successor); err != nil {
		return "", err
	}
	d.confirm(ctx, "%s takes over, with a higher token.", hosts.holder())
	d.pause(ctx, beat)

	if err := write(first, former); !errors.Is(err, flotilla.ErrFencingTokenStale) {
		return "", notRefused("a write by the former leader", err)
	}
	d.alarm(ctx, "%s wakes up and tries to write. Its stale token is rejected.", first)
	d.show(ctx)
	return hosts.holder() + " took over, a stale write rejected", nil
}
