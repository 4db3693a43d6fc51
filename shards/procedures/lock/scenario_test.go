package lock_test

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// TestScenarios runs the scenarios in testdata. They use a lock or election named "a", in a namespace with leases 1 to 10. The
// expected output after "----" is the response, then the tokens as "holders | waiters", and then the signals.
//
//	acquire   lease=N [shared] [permits=N] [line-up]
//	campaign  lease=N value=V [line-up]
//	release   token=N
//	resign    token=N
//	end       lease=N
//	force     [token=N]
//	await     token=N [until-lost]
//	proclaim  token=N value=V
//	leader    [known=N]
func TestScenarios(t *testing.T) {
	t.Parallel()
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		t.Helper()
		t.Parallel()
		n := newNamespace()
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			t.Helper()
			if d.Cmd == "end" {
				n.EndLease(t, int64(number(t, d, "lease")))
				return n.state(t, n.Signals)
			}
			req := request(t, d)
			if !n.Ready(t, req) {
				return "not yet\n"
			}
			answer, err := n.Do(t, req)
			if mvcc.IsRefusal(err) {
				return fmt.Sprintf("refused: %v\n", err)
			}
			require.NoError(t, err)
			signals := n.Signals
			return told(answer) + n.state(t, signals)
		})
	})
}

func number(t *testing.T, d *datadriven.TestData, name string) (n uint64) {
	t.Helper()
	if d.HasArg(name) {
		d.ScanArgs(t, name, &n)
	}
	return n
}

func text(t *testing.T, d *datadriven.TestData, name string) (s string) {
	t.Helper()
	d.ScanArgs(t, name, &s)
	return s
}

func request(t *testing.T, d *datadriven.TestData) proto.Message {
	t.Helper()
	lease, token := int64(number(t, d, "lease")), number(t, d, "token")
	switch d.Cmd {
	case "acquire":
		return &flotillav1.AcquireLockRequest{
			Name: "a", Lease: lease, Shared: d.HasArg("shared"), Permits: uint32(number(t, d, "permits")), LineUp: d.HasArg("line-up"),
		}
	case "campaign":
		return &flotillav1.CampaignRequest{Name: "a", Lease: lease, Value: []byte(text(t, d, "value")), LineUp: d.HasArg("line-up")}
	case "release":
		return &flotillav1.ReleaseLockRequest{Name: "a", Token: token}
	case "resign":
		return &flotillav1.ResignRequest{Name: "a", Token: token}
	case "force":
		return &flotillav1.ForceReleaseLockRequest{Name: "a", Token: token}
	case "await":
		return &flotillav1.AwaitLockRequest{Name: "a", Token: token, UntilLost: d.HasArg("until-lost")}
	case "proclaim":
		return &flotillav1.ProclaimRequest{Name: "a", Token: token, Value: []byte(text(t, d, "value"))}
	case "leader":
		req := &flotillav1.LeaderRequest{Name: "a"}
		if d.HasArg("known") {
			req.KnownVersion = new(number(t, d, "known"))
		}
		return req
	default:
		t.Fatalf("%s: no command %s", d.Pos, d.Cmd)
		return nil
	}
}

// told formats the relevant fields of a response.
func told(answer proto.Message) string {
	switch a := answer.(type) {
	case interface {
		GetToken() uint64
		GetWaiting() bool
		GetAhead() uint32
	}:
		if a.GetWaiting() {
			return fmt.Sprintf("token %d waits, %d ahead\n", a.GetToken(), a.GetAhead())
		}
		return fmt.Sprintf("token %d\n", a.GetToken())
	case *flotillav1.LeaderResponse:
		return fmt.Sprintf("token %d, value %q, version %d\n", a.GetLeader().GetToken(), a.GetLeader().GetValue(), a.GetVersion())
	case *flotillav1.ForceReleaseLockResponse:
		return fmt.Sprintf("released %v\n", tokens(a.GetReleased()))
	default:
		return ""
	}
}

func tokens(claims []*flotillav1.LockClaim) []uint64 {
	list := make([]uint64, len(claims))
	for i, c := range claims {
		list[i] = c.GetToken()
	}
	return list
}

// state formats the lock's holders and waiters, and the signals that were sent.
func (n *namespace) state(t *testing.T, signals []string) string {
	t.Helper()
	l := must[*flotillav1.GetLockResponse](t, n, &flotillav1.GetLockRequest{Name: "a"}).GetLock()
	require.Len(t, l.GetHolders(), int(l.GetHolderCount()))
	require.Len(t, l.GetWaiters(), int(l.GetWaiterCount()))
	text := "free\n"
	if l != nil {
		text = fmt.Sprintf("%v | %v\n", tokens(l.GetHolders()), tokens(l.GetWaiters()))
	} else {
		require.Empty(t, n.Rows, "a free lock has no rows")
		require.Empty(t, n.Attached)
	}

	var who []string
	for _, name := range signals {
		if strings.HasPrefix(name, "a\xff") {
			who = append(who, fmt.Sprint(binary.BigEndian.Uint64([]byte(name[2:]))))
		} else {
			require.Equal(t, "\x01a", name)
			who = append(who, "observers")
		}
	}

	if len(who) > 0 {
		text += "signalled " + strings.Join(who, ", ") + "\n"
	}
	return text
}
