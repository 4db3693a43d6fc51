package services

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// Count is the number of services. Each has the same number of instances.
	Count = 100
	// serviceWatchers is the number of watchers of the first service. They share serviceClients connections.
	serviceWatchers = 1000
	serviceClients  = 10
	serviceChanges  = 100
	// dnsAskers is the number of concurrent DNS clients, each with its own socket.
	dnsAskers = 32
	dnsSlice  = 5 * time.Second
	// dyingInstances is the number of instances that expire in turn. DNS is polled until each is gone.
	dyingInstances = 10
	dyingTTL       = 2 * time.Second
)

// servicesResult holds the service discovery measurements.
type servicesResult struct {
	Instances int `json:"instances"`
	// Reached is the time from a change of one instance until a watcher has the updated service.
	Reached harness.Quantiles `json:"reached"`
	// Queries is how many DNS queries per second are answered from memory.
	Queries float64 `json:"dns_queries_per_second"`
	// Dead is the longest time, in seconds, for which DNS returned a dead instance after its lease's TTL.
	Dead float64 `json:"dns_dead_seconds"`
	// Memory is the server's memory use with all instances and watchers.
	Memory harness.Memory `json:"memory"`
}

// Measure measures a registry with many instances and watchers, and its DNS server.
func (b *Scenario) Measure(ctx context.Context) error {
	s, client, info, err := b.RunFlotilla(ctx, "services")
	if err != nil {
		return err
	}
	defer s.Close()
	defer client.Close()
	r := &servicesResult{Instances: b.Opts.Services}
	registry := client.Namespace(info.Namespace).Registry
	first, err := b.registerAll(ctx, registry, r.Instances)
	if err != nil {
		return err
	}
	if r.Reached, err = b.reachWatchers(ctx, info, first, r.Instances/Count); err != nil {
		return err
	}
	u, err := s.Server.Usage()
	if err != nil {
		return err
	}
	r.Memory = u.Memory
	if err := b.measureDNS(ctx, info, client.Namespace(info.Namespace), r); err != nil {
		return err
	}
	b.report.Services = r
	r.print(b.Out)
	return nil
}

func serviceName(i int) string { return fmt.Sprintf("service-%d", i%Count) }

// registerAll registers instances, each on a lease of its own, and returns the first one.
func (b *Scenario) registerAll(ctx context.Context, registry *flotilla.Registry, count int) (*flotilla.Registration, error) {
	b.Progress.Begin("register", count, "instances")
	defer b.Progress.End()
	var first atomic.Pointer[flotilla.Registration]
	var next atomic.Int64
	failed := make(chan error, harness.JoinersMax)
	for range harness.JoinersMax {
		go func() {
			for i := int(next.Add(1)) - 1; i < count; i = int(next.Add(1)) - 1 {
				instance := flotilla.Instance{
					Service: serviceName(i), ID: strconv.Itoa(i), Address: fmt.Sprintf("10.%d.%d.%d", i>>16&255, i>>8&255, i&255), Port: 8080,
					Zone: "eu", Version: "0", Metadata: map[string]string{"commit": "3f9c2a7"},
				}
				registration, err := registry.Register(ctx, instance, nil)
				if err != nil {
					failed <- err
					return
				}
				if i == 0 {
					first.Store(registration)
				}
				b.Progress.Add(1)
			}
			failed <- nil
		}()
	}
	var err error
	for range harness.JoinersMax {
		err = errors.Join(err, <-failed)
	}
	return first.Load(), err
}

// reachWatchers repeatedly changes an instance, and records when each watcher receives the new state.
func (b *Scenario) reachWatchers(ctx context.Context, info harness.DevInfo, instance *flotilla.Registration, each int) (harness.Quantiles, error) {
	b.Progress.Say("reach %d watchers of a service with %d instances", serviceWatchers, each)
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	type seen struct {
		version string
		at      time.Time
	}
	saw := make(chan seen, serviceWatchers)
	for range serviceClients {
		client, err := flotilla.New(flotilla.Config{URL: info.APIURL, APIKey: info.APIKey})
		if err != nil {
			return harness.Quantiles{}, err
		}
		defer client.Close()
		for range serviceWatchers / serviceClients {
			watching.Go(func() {
				for instances, err := range client.Namespace(info.Namespace).Registry.Watch(ctx, serviceName(0)) {
					if err != nil {
						return
					}
					for i := range instances {
						if instances[i].ID == "0" {
							saw <- seen{instances[i].Version, time.Now()}
						}
					}
				}
			})
		}
	}
	var took []time.Duration
	for change := range serviceChanges + 1 {
		version, began := strconv.Itoa(change), time.Now()
		if change > 0 { // the first round only waits for all watchers to connect
			if err := instance.Update(ctx, func(i *flotilla.Instance) { i.Version = version }); err != nil {
				return harness.Quantiles{}, err
			}
		}
		for reached := 0; reached < serviceWatchers; {
			select {
			case s := <-saw:
				if s.version != version {
					continue
				}
				if reached++; change > 0 {
					took = append(took, s.at.Sub(began))
				}
			case <-ctx.Done():
				return harness.Quantiles{}, context.Cause(ctx)
			}
		}
		if err := harness.Wait(ctx, 100*time.Millisecond); err != nil {
			return harness.Quantiles{}, err
		}
	}
	return harness.QuantilesOf(took), nil
}

// measureDNS runs the DNS server as a separate process. It measures the query throughput, and then how soon the server stops
// returning dead instances.
func (b *Scenario) measureDNS(ctx context.Context, info harness.DevInfo, ns *flotilla.Namespace, r *servicesResult) error {
	b.Progress.Say("ask by DNS")
	front := exec.CommandContext(ctx, b.Opts.FlotillaPath, "service", "dns", "--listen", "127.0.0.1:0", "--namespace", info.Namespace)
	front.Env = append(os.Environ(), "FLOTILLA_API_URL="+info.APIURL, "FLOTILLA_API_KEY="+info.APIKey)
	told, err := front.StderrPipe()
	if err != nil {
		return err
	}
	if err := front.Start(); err != nil {
		return err
	}
	defer func() { _, _ = front.Process.Kill(), front.Wait() }()
	var line [512]byte
	n, err := told.Read(line[:])
	if err != nil {
		return fmt.Errorf("start the DNS front: %w", err)
	}
	go func() { _, _ = io.Copy(io.Discard, told) }()
	_, address, _ := strings.Cut(strings.TrimSpace(string(line[:n])), " at ")

	var answered atomic.Int64
	failed := make(chan error, dnsAskers)
	until := time.Now().Add(dnsSlice)
	for i := range dnsAskers {
		go func() {
			failed <- askDNS(address, serviceName(i)+".flotilla.", func(answer *dns.Msg) bool {
				answered.Add(1)
				return len(answer.Answer) > 0 && time.Now().Before(until)
			})
		}()
	}
	for range dnsAskers {
		err = errors.Join(err, <-failed)
	}
	r.Queries = harness.PerSecond(int(answered.Load()), dnsSlice)
	for range dyingInstances {
		lease, held := ns.Leases.Hold(ctx, dyingTTL, nil)
		if held != nil {
			return errors.Join(err, held)
		}
		instance := flotilla.Instance{Service: "dying", ID: "1", Address: "10.0.0.1"}
		if _, err := ns.Registry.Register(ctx, instance, &flotilla.RegisterOptions{Lease: lease}); err != nil {
			return err
		}
		lease.Release()
		renewed := time.Now() // the last renewal happened no later than this
		err = errors.Join(err, askDNS(address, "dying.flotilla.", func(answer *dns.Msg) bool {
			return len(answer.Answer) > 0 || time.Since(renewed) < dyingTTL/2
		}))
		r.Dead = max(r.Dead, (time.Since(renewed) - dyingTTL).Seconds())
	}
	return err
}

// askDNS repeats a query until more returns false.
func askDNS(server, name string, more func(*dns.Msg) bool) error {
	conn, err := net.Dial("udp", server)
	if err != nil {
		return err
	}
	defer conn.Close()
	asked := &dns.Conn{Conn: conn}
	query := new(dns.Msg).SetQuestion(name, dns.TypeA)
	for {
		if err := conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
			return err
		}
		if err := asked.WriteMsg(query); err != nil {
			return err
		}
		answer, err := asked.ReadMsg()
		if err != nil {
			return err
		}
		if !more(answer) {
			return nil
		}
	}
}

func (r *servicesResult) print(out io.Writer) {
	fmt.Fprintf(out, "\n%s instances of %d services, %s of RSS; a change reaches %d watchers of a service with p50 %s, p99 %s\n",
		harness.Thousands(float64(r.Instances)), Count, harness.Megabytes(r.Memory.RSS), serviceWatchers, harness.Latency(r.Reached.P50), harness.Latency(r.Reached.P99))
	fmt.Fprintf(out, "DNS: %s queries a second from memory; a dead instance was gone %.2f s after its lease's TTL at the latest\n", harness.Thousands(r.Queries), r.Dead)
}
