package flotilla_test

import (
	"errors"
	"fmt"
	"iter"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestAnApplicationThatModifiesADocumentStillGetsTheNextVersion(t *testing.T) {
	t.Parallel()
	configs := wholeNamespace("modified-document").Configs
	next, stop := iter.Pull2(configs.Observe(t.Context(), []string{"text"}, nil))
	defer stop()
	for release := range 4 {
		body := fmt.Sprint(strings.Repeat("a line that stays the same\n", 100), release)
		_, err := configs.Publish(t.Context(), "text", []byte(body), &flotilla.PublishOptions{ContentType: "text/plain"})
		require.NoError(t, err)
		served, err, _ := next()
		require.NoError(t, err)
		require.Equal(t, body, string(served["text"].Body))
		if release == 1 {
			clear(served["text"].Body)
		}
	}
}

// The client gives its lease up during an outage, while the server keeps it. Here, another client keeps it alive.
func TestAnInstanceContinuesOnALeaseThatHasSurvived(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("resumed-instance")
	var cutOff atomic.Bool
	registered := make(chan struct{}, 100)
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: meddling(func(r *http.Request) (*http.Response, error) {
		if cutOff.Load() && strings.Contains(r.URL.Path, "KeepAlive") {
			return nil, errors.New("cut off")
		}
		response, err := http.DefaultClient.Do(r)
		if strings.HasSuffix(r.URL.Path, "/RegisterInstance") {
			registered <- struct{}{}
		}
		return response, err
	})})
	require.NoError(t, err)
	defer client.Close()
	cutOff.Store(true)
	instance := flotilla.Instance{Service: "a", Address: "10.0.0.1"}
	r, err := client.Namespace("resumed-instance").Registry.Register(t.Context(), instance, &flotilla.RegisterOptions{TTL: 5 * time.Second})
	require.NoError(t, err)
	<-registered
	before, err := ns.Registry.Resolve(t.Context(), "a", nil)
	require.NoError(t, err)
	kept, err := ns.Leases.Resume(t.Context(), before[0].Lease)
	require.NoError(t, err)
	defer kept.Release()

	<-flotilla.LeaseOf(r).Lost()
	cutOff.Store(false)
	<-registered
	after, err := ns.Registry.Resolve(t.Context(), "a", nil)
	require.NoError(t, err)
	require.Equal(t, before, after)
}
