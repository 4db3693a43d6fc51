package demo

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func lockScene() Scene {
	return Scene{
		Title:    "Lock",
		Sentence: "A lock has one holder at a time. Waiters acquire it in arrival order.",
		Commands: []string{
			"flotilla lock invoices -- ./write-invoice",
			"flotilla lock get invoices",
		},
		play: (*demo).playLock,
	}
}

const (
	lockName     = "invoices"
	invoiceKey   = "invoices/last"
	firstInvoice = 1001
	// The number of applications that compete for the lock. The last two remain as holder and waiter, so that the console has
	// something to show.
	tills = 4
)

func (d *demo) playLock(ctx context.Context) (string, error) {
	waiting := newLine(lockName)
	var writes []string
	d.picture = func() []string {
		return slices.Concat(waiting.draw(good, "holds", good.of("● working")), arrows(1),
			box(accent, pictureColumns, "key "+invoiceKey, padded(writes, tills-1)...))
	}
	if _, err := d.ns.KV.Put(ctx, invoiceKey, []byte(strconv.Itoa(firstInvoice-1)), nil); err != nil {
		return "", err
	}
	d.say(ctx, "Four tills each need the next invoice number, and request the lock.")
	turns := make([]<-chan *flotilla.Lock, tills)
	for i := range turns {
		var err error
		turns[i], err = join(ctx, d, waiting, fmt.Sprintf("till-%d", i+1), func(ctx context.Context, lease *flotilla.Lease) (*flotilla.Lock, error) {
			return d.ns.Locks.Acquire(ctx, lockName, &flotilla.AcquireOptions{Lease: lease})
		})
		if err != nil {
			return "", err
		}
		d.pause(ctx, beat/8)
	}
	d.show(ctx)

	var held *flotilla.Lock
	for _, turn := range turns[:tills-1] {
		if held != nil {
			d.pause(ctx, beat/2)
			if err := held.Release(ctx); err != nil {
				return "", err
			}
		}
		err := d.until(ctx, "the next waiter has the lock", func() (bool, error) { return len(turn) > 0, waiting.refresh(ctx, d.ns) })
		if err != nil {
			return "", err
		}
		held = <-turn
		number, err := d.nextInvoice(ctx, held)
		if err != nil {
			return "", err
		}
		if want := firstInvoice + len(writes); number != want {
			return "", fmt.Errorf("%s got number %d, expected %d", waiting.holder(), number, want)
		}
		writes = append(writes, fmt.Sprintf("%s reads %d, writes %d with token %-8d", waiting.holder(), number-1, number, held.Token())+good.of("✓ written"))
	}
	d.confirm(ctx, "No number was issued twice. %s holds the lock, and %d is waiting.", waiting.holder(), waiting.info.WaiterCount)
	d.show(ctx)
	return fmt.Sprintf("%d holders, one at a time", len(writes)), nil
}

// nextInvoice reads a number and writes the next one, which is safe only under the lock.
func (d *demo) nextInvoice(ctx context.Context, held *flotilla.Lock) (int, error) {
	last, err := d.ns.KV.Get(ctx, invoiceKey, nil)
	if err != nil {
		return 0, err
	}
	number, err := strconv.Atoi(string(last.Value))
	if err != nil {
		return 0, fmt.Errorf("key %s: %w", invoiceKey, err)
	}
	_, err = d.ns.KV.Put(ctx, invoiceKey, []byte(strconv.Itoa(number+1)), &flotilla.PutOptions{Fence: held.Fence()})
	return number + 1, err
}
