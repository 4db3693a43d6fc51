package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func discoveryScene() Scene {
	return Scene{
		Title:    "Registration and discovery",
		Sentence: "Instances stay registered while they run, and clients find them by name.",
		Commands: []string{
			"flotilla service register orders --port 8080 -- ./orders",
			"flotilla service watch orders",
		},
		play: (*demo).playDiscovery,
	}
}

const (
	service = "orders"
	// callsPerRound is how many calls are made before the crash, and how many after it.
	callsPerRound = 45
)

// An instance is an HTTP server that responds with its name.
type instance struct {
	name    string
	server  *http.Server
	lease   *flotilla.Lease
	crashed bool
	answers int
}

// discoveryState is what the scene draws.
type discoveryState struct {
	instances []*instance
	listed    []flotilla.Instance
	// leaseLeft is how much longer the crashed instance stays listed.
	leaseLeft time.Duration
	calls     int
}

func (d *demo) playDiscovery(ctx context.Context) (string, error) {
	var s discoveryState
	for i, ttl := range []time.Duration{lastingTTL, failingTTL, lastingTTL} {
		started, err := d.startInstance(ctx, fmt.Sprintf("%s-%d", service, i+1), d.cluster.members[i].cfg.Zone, ttl)
		if err != nil {
			return "", err
		}
		s.instances = append(s.instances, started)
	}
	var err error
	if s.listed, err = d.ns.Registry.Resolve(ctx, service, nil); err != nil {
		return "", err
	}
	d.picture = s.draw
	d.say(ctx, "Three servers register. The client knows only the service name.")
	if err := d.call(ctx, &s); err != nil {
		return "", err
	}
	d.show(ctx)

	victim := s.instances[1]
	victim.lease.Release()
	victim.crashed = true
	if err := victim.server.Close(); err != nil {
		return "", err
	}
	s.leaseLeft = failingTTL
	d.alarm(ctx, "%s crashes and stops renewing its lease.", victim.name)
	err = d.until(ctx, "the instance is no longer listed", func() (_ bool, err error) {
		if s.leaseLeft, err = d.leaseLeft(ctx, victim.lease); err != nil {
			return false, err
		}
		s.listed, err = d.ns.Registry.Resolve(ctx, service, nil)
		return s.address(victim) == "", err
	})
	if err != nil {
		return "", err
	}
	d.confirm(ctx, "Its lease expires, which deregisters it. Calls go to the other %d.", len(s.listed))
	if err := d.call(ctx, &s); err != nil {
		return "", err
	}
	d.show(ctx)
	return fmt.Sprintf("%d calls served, a dead instance removed", s.calls), nil
}

// startInstance starts a server that lasts as long as the demo, and registers it.
func (d *demo) startInstance(ctx context.Context, name, zone string, ttl time.Duration) (*instance, error) {
	var lc net.ListenConfig
	listener, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	in := &instance{name: name, server: &http.Server{
		ReadHeaderTimeout: patience,
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }),
	}}
	d.spawn(name, func(ctx context.Context) error {
		defer context.AfterFunc(ctx, func() { _ = in.server.Close() })()
		if err := in.server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	address, _ := listener.Addr().(*net.TCPAddr)
	in.lease, err = d.onLease(ctx, ttl, func(lease *flotilla.Lease) error {
		_, err := d.ns.Registry.Register(ctx, flotilla.Instance{Service: service, ID: name, Address: address.IP.String(), Port: address.Port, Zone: zone},
			&flotilla.RegisterOptions{Lease: lease})
		return err
	})
	return in, err
}

// call makes a round of calls by service name, and counts the responses per instance.
func (d *demo) call(ctx context.Context, s *discoveryState) error {
	base := &http.Transport{}
	defer base.CloseIdleConnections()
	transport := d.ns.Registry.Transport(&flotilla.TransportOptions{Base: base})
	defer transport.Close()
	client := &http.Client{Transport: transport, Timeout: patience}
	for i := range callsPerRound {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+service+"/", nil)
		if err != nil {
			return err
		}
		response, err := client.Do(req)
		if err != nil {
			return err
		}
		name, err := io.ReadAll(response.Body)
		if err := errors.Join(err, response.Body.Close()); err != nil {
			return err
		}
		s.calls++
		for _, in := range s.instances {
			if in.name == string(name) {
				in.answers++
			}
		}
		if i%4 == 0 {
			d.pause(ctx, frameEvery/2)
		}
	}
	return nil
}

// address returns an instance's registered address, or "" if it is not listed.
func (s *discoveryState) address(in *instance) string {
	for _, listed := range s.listed {
		if listed.ID == in.name {
			return fmt.Sprintf("%s:%d", listed.Address, listed.Port)
		}
	}
	return ""
}

func (s *discoveryState) draw() []string {
	var names []string
	for _, listed := range s.listed {
		names = append(names, listed.ID)
	}
	var boxes [][]string
	for _, in := range s.instances {
		frame, state := good, good.of("● ")+s.address(in)
		switch {
		case s.address(in) == "":
			frame, state = bad, bad.of("✗ GONE")
		case in.crashed:
			frame, state = bad, bad.of("✗ expires in %.1f s", s.leaseLeft.Seconds())
		}
		boxes = append(boxes, box(frame, thirdColumns, in.name, state, fmt.Sprintf("served %d", in.answers), bar(frame, in.answers, callsPerRound, thirdColumns-4)))
	}
	caller := box(accent, pictureColumns, "caller",
		faint.of("calls   ")+"GET http://"+service+"/", faint.of("finds   ")+strings.Join(names, ", "), faint.of("gets    ")+fmt.Sprintf("%d responses", s.calls))
	return slices.Concat(caller, arrows(3), beside(2, boxes...))
}
