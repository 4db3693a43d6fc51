package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	discovered = "orders"
	// discoveredInstances is the number of service instances. Each is managed by its own goroutine, which publishes a change
	// counter as the instance's version.
	discoveredInstances = 6
	// dyingInstance is the ID of an additional instance that is left to expire at the end, and dyingTTL is the TTL of its lease.
	dyingInstance = discoveredInstances
	dyingTTL      = 2 * time.Second
)

// discovering checks the service registry. It registers and changes instances, while other clients resolve and watch the service.
type discovering struct {
	*workerPool
	saw discoveryHistory
}

// discoveryHistory records what the clients observed.
type discoveryHistory struct {
	// looks holds the result of the lookup that followed each change.
	looks []discoveryLook
	// states holds the sequence of states that each watcher saw.
	states [][]discoveryState
}

// discoveryState holds the change counter of each instance, or 0 for an instance that is not listed.
type discoveryState [discoveredInstances + 1]int

// discoveryLook records a lookup of an instance right after a change. It holds the change counter that the lookup found, and
// the counter that the change had written. A counter of 0 means that the instance is not registered.
type discoveryLook struct{ instance, found, made int }

// StartServices starts workers that register, update and deregister service instances, while other clients
// resolve and watch them.
func StartServices(ctx context.Context, s Stage) *Part {
	d := &discovering{workerPool: s.workerPool()}
	return d.start(ctx, &Part{
		Name: "services", needed: 11, unit: "changes", run: d.run, check: plainly(d.saw.check),
		count:   func() int { return len(d.saw.looks) },
		stuck:   func() string { return "a dead instance was never seen to be removed" },
		summary: func() string { return fmt.Sprintf("%d instance changes", len(d.saw.looks)) },
		record: func(w io.Writer) {
			list(w, "instances as read after each change", d.saw.looks)
			list(w, "what each watcher saw", d.saw.states)
		},
	})
}

// run changes the instances until the part is stopped, and then lets one instance expire (see settle). The watchers run until
// they have seen that instance disappear.
func (d *discovering) run(ctx context.Context) {
	d.saw.states = make([][]discoveryState, len(d.spaces))
	var living, watching sync.WaitGroup
	watched, stop := context.WithCancel(ctx)
	for i, space := range d.spaces {
		watching.Go(func() { d.watch(watched, space.Registry, i) })
	}
	for i := range discoveredInstances {
		living.Go(func() { d.live(ctx, i) })
	}
	living.Wait()
	d.settle(ctx)
	stop()
	watching.Wait()
}

func (d *discovering) watch(ctx context.Context, registry *flotilla.Registry, watcher int) {
	for instances, err := range registry.Watch(ctx, discovered) {
		if err != nil {
			if ctx.Err() == nil {
				d.fail(fmt.Errorf("watch the service: %w", err))
			}
			return
		}
		d.mu.Lock()
		d.saw.states[watcher] = append(d.saw.states[watcher], stateOf(instances))
		d.mu.Unlock()
	}
}

func stateOf(instances []flotilla.Instance) (state discoveryState) {
	for _, i := range instances {
		id, _ := strconv.Atoi(i.ID)
		state[id], _ = strconv.Atoi(i.Version)
	}
	return state
}

// live repeatedly registers, updates and deregisters one instance. It reads each change back through another node.
func (d *discovering) live(ctx context.Context, id int) {
	random := d.newRand(200 + id)
	space, other := d.spaces[id%len(d.spaces)], d.spaces[(id+1)%len(d.spaces)]
	var registration *flotilla.Registration
	for changes := 1; d.proceed(ctx, 2); changes++ {
		made := changes
		var err error
		switch act := random.IntN(10); {
		case registration == nil:
			instance := flotilla.Instance{Service: discovered, ID: strconv.Itoa(id), Address: "127.0.0.1", Version: strconv.Itoa(changes)}
			registration, err = space.Registry.Register(ctx, instance, &flotilla.RegisterOptions{TTL: heldTTL})
		case act == 0:
			err = registration.Deregister(ctx)
			registration, made = nil, 0
		default:
			err = registration.Update(ctx, func(i *flotilla.Instance) { i.Version = strconv.Itoa(changes) })
		}

		if err != nil && !isTransient(err) {
			d.fail(fmt.Errorf("update instance %d: %w", id, err))
			return
		}
		if err == nil {
			d.look(ctx, other.Registry, id, made)
		}
		pacing.Sleep(ctx, time.Duration(50+random.IntN(300))*time.Millisecond)
	}
}

func (d *discovering) look(ctx context.Context, registry *flotilla.Registry, id, made int) {
	instances, err := registry.Resolve(ctx, discovered, nil)
	if err != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.saw.looks = append(d.saw.looks, discoveryLook{id, stateOf(instances)[id], made})
}

// settle lets an instance's lease expire, and waits until all watchers have seen the instance appear and disappear. A watcher that
// is reconnecting can miss the instance's whole life, so it is registered again until each watcher has seen it.
func (d *discovering) settle(ctx context.Context) {
	for next := time.Now(); ctx.Err() == nil; pacing.Sleep(ctx, 10*time.Millisecond) {
		d.mu.Lock()
		unseen, listed := d.saw.awaitingExpiry()
		failed := d.err
		d.mu.Unlock()
		if unseen+listed == 0 || failed != nil {
			return
		}
		if unseen > 0 && !time.Now().Before(next) {
			if err := d.registerDying(ctx); err != nil {
				d.fail(fmt.Errorf("register an expiring instance: %w", err))
				return
			}
			next = time.Now().Add(2 * dyingTTL)
		}
	}
	d.fail(errors.New("a dead instance was never seen to be removed"))
}

// registerDying registers an instance with a lease that is not renewed.
func (d *discovering) registerDying(ctx context.Context) error {
	space := d.spaces[0]
	lease, err := space.Leases.Hold(ctx, dyingTTL, nil)
	if err != nil {
		return err
	}
	defer lease.Release()
	instance := flotilla.Instance{Service: discovered, ID: strconv.Itoa(dyingInstance), Address: "127.0.0.1", Version: "1"}
	_, err = space.Registry.Register(ctx, instance, &flotilla.RegisterOptions{Lease: lease})
	return err
}

// awaitingExpiry counts the watchers that have never seen the dying instance, and those that still list it.
func (h *discoveryHistory) awaitingExpiry() (unseen, listed int) {
	lists := func(state discoveryState) bool { return state[dyingInstance] != 0 }
	for _, states := range h.states {
		if !slices.ContainsFunc(states, lists) {
			unseen++
		} else if lists(states[len(states)-1]) {
			listed++
		}
	}
	return unseen, listed
}

// check returns an error if a lookup was stale, or if a watcher saw an instance go back to an older version.
func (h *discoveryHistory) check() error {
	for _, l := range h.looks {
		if l.found != l.made {
			return fmt.Errorf("instance %d was read at change %d after change %d was acknowledged", l.instance, l.found, l.made)
		}
	}
	for watcher, states := range h.states {
		var newest discoveryState
		for _, state := range states {
			for id, changes := range state {
				if changes != 0 && changes < newest[id] {
					return fmt.Errorf("watcher %d saw instance %d at change %d after %d", watcher, id, changes, newest[id])
				}
				newest[id] = max(newest[id], changes)
			}
		}
	}
	return nil
}
