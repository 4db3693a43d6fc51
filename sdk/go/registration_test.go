package flotilla_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// awaitInstances blocks until a service's instances satisfy a condition.
func awaitInstances(t *testing.T, r *flotilla.Registry, service string, as func([]flotilla.Instance) bool) []flotilla.Instance {
	t.Helper()
	for instances, err := range r.Watch(t.Context(), service) {
		require.NoError(t, err)
		if as(instances) {
			return instances
		}
	}
	require.FailNow(t, "the watch has ended")
	return nil
}

func TestRegistrationSurvivesALostLease(t *testing.T) {
	ns := wholeNamespace("registrations")
	r, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "a", Address: "10.0.0.1"}, nil)
	require.NoError(t, err)
	require.NoError(t, r.Update(t.Context(), func(i *flotilla.Instance) { i.Version, i.ID = "2", "another" }))
	require.NoError(t, r.SetHealth(t.Context(), flotilla.HealthWarning, "slow"))
	require.ErrorIs(t, r.Update(t.Context(), func(i *flotilla.Instance) { i.Address = "" }), flotilla.ErrInvalid)
	require.Equal(t, "10.0.0.1", r.Instance().Address, "a rejected update is discarded")

	// After losing its lease, the instance re-registers with its latest state.
	first := awaitInstances(t, ns.Registry, "a", func(i []flotilla.Instance) bool { return len(i) == 1 })[0]
	_, err = ns.Leases.Revoke(t.Context(), first.Lease)
	require.NoError(t, err)
	require.NoError(t, r.SetHealth(t.Context(), flotilla.HealthPassing, "")) // detects the lost lease
	again := awaitInstances(t, ns.Registry, "a", func(i []flotilla.Instance) bool { return len(i) == 1 && i[0].Lease != first.Lease })[0]
	require.Equal(t, first.ID, again.ID)
	require.Equal(t, "2", again.Version)

	// If another registration takes over an instance's ID, the original instance does not reclaim that ID.
	other, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "a", ID: first.ID, Address: "10.0.0.2"}, nil)
	require.NoError(t, err)
	<-r.Done()
	require.ErrorIs(t, r.Err(), flotilla.ErrNameTaken)
	require.ErrorIs(t, r.SetHealth(t.Context(), flotilla.HealthPassing, "it works"), flotilla.ErrInstanceNotFound)
	require.NoError(t, other.Deregister(t.Context()))
	require.NoError(t, other.Deregister(t.Context()))
	<-other.Done()
	require.NoError(t, other.Err())
	awaitInstances(t, ns.Registry, "a", func(i []flotilla.Instance) bool { return len(i) == 0 })
	_, err = ns.Registry.Register(t.Context(), flotilla.Instance{Service: "a"}, nil)
	require.ErrorIs(t, err, flotilla.ErrInvalid)
}

// If another client deregisters an instance, its owner is notified and does not re-register.
func TestDeregisteredInstancesDoNotReregister(t *testing.T) {
	ns := wholeNamespace("deregistered")
	held, err := ns.Leases.Hold(t.Context(), time.Minute, nil)
	require.NoError(t, err)
	for _, opts := range []*flotilla.RegisterOptions{nil, {Lease: held}} {
		r, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "a", ID: "1", Address: "10.0.0.1"}, opts)
		require.NoError(t, err)
		gone, err := ns.Registry.Deregister(t.Context(), "a", "1")
		require.NoError(t, err)
		require.True(t, gone)
		require.ErrorIs(t, r.SetHealth(t.Context(), flotilla.HealthWarning, "slow"), flotilla.ErrInstanceNotFound)
		<-r.Done()
		require.ErrorIs(t, r.Err(), flotilla.ErrInstanceNotFound)
		require.NoError(t, r.Deregister(t.Context()))
		instances, err := ns.Registry.Resolve(t.Context(), "a", nil)
		require.NoError(t, err)
		require.Empty(t, instances)
	}
	require.NoError(t, held.Err(), "it is the caller's")
}

// meddling intercepts a client's requests.
type meddling func(*http.Request) (*http.Response, error)

func (m meddling) Do(r *http.Request) (*http.Response, error) { return m(r) }

// An instance registers again even if its new lease is lost too, or if responses are lost.
func TestReregistrationSurvivesFailures(t *testing.T) {
	ns := wholeNamespace("again")
	revoke := func() error {
		for id, err := range ns.Leases.List(t.Context()) {
			if err == nil {
				_, err = ns.Leases.Revoke(t.Context(), id)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	registered, said := make(chan *flotilla.Registration, 1), make(chan error, 1)
	calls := 0
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, AttemptsMax: 1, HTTPClient: meddling(func(r *http.Request) (*http.Response, error) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/RevokeLease"):
			return nil, io.ErrUnexpectedEOF
		case !strings.HasSuffix(r.URL.Path, "/RegisterInstance"):
			return http.DefaultClient.Do(r)
		}
		if calls++; calls == 2 || calls == 3 {
			if err := revoke(); err != nil {
				return nil, err
			}
		}
		response, err := http.DefaultClient.Do(r)
		if err == nil && calls == 4 {
			instance := <-registered
			go func() { said <- instance.SetHealth(t.Context(), flotilla.HealthWarning, "slow") }()
			_ = response.Body.Close()
			return nil, io.ErrUnexpectedEOF
		}
		return response, err
	})})
	require.NoError(t, err)
	defer client.Close()
	r, err := client.Namespace("again").Registry.Register(t.Context(), flotilla.Instance{Service: "a", Address: "10.0.0.1"}, nil)
	require.NoError(t, err)
	registered <- r
	require.NoError(t, revoke())
	require.NoError(t, <-said)
	awaitInstances(t, ns.Registry, "a", func(i []flotilla.Instance) bool { return len(i) == 1 && i[0].Health == flotilla.HealthWarning })
	require.NoError(t, r.Err())
	require.NoError(t, r.Deregister(t.Context()))
}

func TestInstanceSelectionUsesZoneAndWeight(t *testing.T) {
	t.Parallel()
	count := func(instances []flotilla.Instance, zone string) string {
		chosen := make([]int, len(instances)+1)
		for range 10_000 {
			chosen[flotilla.Pick(instances, zone)+1]++
		}
		var text []string
		for _, n := range chosen {
			text = append(text, fmt.Sprint((n+500)/1000))
		}
		return strings.Join(text, " ")
	}
	instances := []flotilla.Instance{{Zone: "eu", Weight: 400}, {Zone: "eu"}, {Zone: "us"}}
	require.Equal(t, "0 7 2 2", count(instances, ""))
	require.Equal(t, "0 8 2 0", count(instances, "eu"))
	require.Equal(t, "0 3 1 7", count(instances, "us"), "a small zone spills over")
	require.Equal(t, "0 7 2 2", count(instances, "none"))
	instances[2].Health = flotilla.HealthCritical
	require.Equal(t, "0 8 2 0", count(instances, "us"))
	require.Equal(t, "10", count(nil, ""))
}

// The service discovery HTTP transport skips an unreachable instance, even for a POST request with a body.
func TestTransportsSkipUnreachableInstances(t *testing.T) {
	ns := wholeNamespace("transports")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = fmt.Fprint(w, r.Host, r.ContentLength) }))
	defer server.Close()
	var listen net.ListenConfig
	gone, err := listen.Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, gone.Close())
	for id, at := range map[string]net.Addr{"1": server.Listener.Addr(), "2": gone.Addr()} {
		address, _ := at.(*net.TCPAddr)
		_, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "b", ID: id, Address: address.IP.String(), Port: address.Port}, nil)
		require.NoError(t, err)
	}
	transport := ns.Registry.Transport(nil)
	defer transport.Close()
	post := func(host string) (*http.Response, error) {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+host+"/", strings.NewReader("hello"))
		require.NoError(t, err)
		return transport.RoundTrip(request)
	}
	for range 20 {
		response, err := post("B")
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, http.StatusOK, response.StatusCode)
	}
	_, err = post("none") //nolint:bodyclose // a failed request has no response body
	require.ErrorContains(t, err, `service "none" has no healthy instances`)
	transport.Close()
	_, err = post("c") //nolint:bodyclose // a failed request has no response body
	require.ErrorIs(t, err, flotilla.ErrClosed)
}
