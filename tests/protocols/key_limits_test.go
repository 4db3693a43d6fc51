package protocols_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// One API key, limited to 10 requests per second, sends 100 per second across three nodes. The tenant's limit is 50 per second. A second
// key sends 25 per second, and none of its requests may be rejected.
func TestAPIKeyThatExceedsItsRateLimitDoesNotSlowOtherKeys(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("the rates depend on the fake clock")
		}
		const limit, seconds = 10, 4
		addresses := func() []string {
			return []string{process.FreeAddress(t), process.FreeAddress(t), process.FreeAddress(t)}
		}
		etcd, sqs := addresses(), addresses()
		dev := process.Dev(t, "--nodes", "3", "--data-shards", "1", "--listen-etcd", strings.Join(etcd, ","), "--listen-sqs", strings.Join(sqs, ","))
		run := func(command string) string {
			result := dev.Home.Run(t, strings.Fields(command)...)
			require.Zero(t, result.Code, result.Stderr)
			return result.Stdout
		}
		run("tenant set-limits dev --limit requests_per_second=50")

		for _, p := range protocols {
			clientsOfNewKey := func(flags string) (clients []client) {
				var key flotillav1.CreateAPIKeyResponse
				require.NoError(t, protojson.Unmarshal([]byte(run("key create --aws -o json "+flags)), &key))
				for i, api := range dev.Info.APIURLs {
					clients = append(clients, p.connect(&fixture{
						t: t, inCluster: true, api: strings.TrimPrefix(api, "http://"), etcd: etcd[i], sqs: sqs[i],
						keyID: key.GetApiKey().GetId(), key: key.GetSecret(), awsSecret: key.GetAws().GetSecretAccessKey(),
					}))
				}
				return clients
			}
			noisy, other := clientsOfNewKey("--limit requests_per_second=10"), clientsOfNewKey("")
			var calls sync.WaitGroup
			flood, others := make([]string, 10*limit*seconds), make([]string, 10*limit*seconds/4)
			for i := range flood {
				calls.Go(func() { flood[i] = noisy[i%3].write("noisy", "v") })
				if i%4 == 0 {
					calls.Go(func() { others[i/4] = other[i%3].write("other", "v") })
				}
				<-time.After(time.Second / (10 * limit))
			}
			calls.Wait()
			require.Equal(t, []string{ok}, slices.Compact(others), p.name)
			admitted := 0
			for _, outcome := range flood {
				if outcome == ok {
					admitted++
				} else {
					require.Regexp(t, throttled[p.family], outcome, p.name)
				}
			}
			t.Logf("%s: %d of %d admitted", p.name, admitted, len(flood))
			require.InEpsilon(t, limit*(seconds+1), admitted, 0.2, p.name)
		}
	})
}
