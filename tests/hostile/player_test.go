package hostile

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	// requestBytesMax leaves some of a request's 4 MiB for its other fields.
	requestBytesMax = 4<<20 - 128<<10
	// rejectedPause is far shorter than the delay that the server asks for. It only leaves some CPU time to the node.
	rejectedPause = 20 * time.Millisecond
)

// A player runs a script in a loop, and moves to the next namespace after each pass.
type player struct {
	*tactic
	random     *rand.Rand
	connection *http.Client
	number     int
	namespace  string
	serial     int

	// These come from the responses to earlier steps.
	lease               int64
	leases              []int64
	revision, token, id uint64
	version             uint64
	receipts            []string
}

func (t *tactic) newPlayer(number int, connection *http.Client) *player {
	return &player{
		tactic: t, random: rand.New(rand.NewPCG(t.seed, uint64(number))), connection: connection, number: number,
		namespace: t.tenant.namespaces[number%t.namespaces],
	}
}

func (p *player) play(ctx context.Context) {
	for pass := 1; ctx.Err() == nil; pass++ {
		for i, next := range p.script.steps {
			for n := 0; n < p.repeats[i] && ctx.Err() == nil; n++ {
				err := p.send(ctx, next(p))
				if err == nil {
					continue
				}
				sleep(ctx, rejectedPause)
				if !strings.Contains(err.Error(), "_per_second") {
					break // unlike a rate limit, the other errors would only repeat
				}
				n--
			}
		}
		p.namespace, p.leases = p.tenant.namespaces[(p.number+pass*p.players)%p.namespaces], nil
	}
}

// send sends a request to the player's namespace, and remembers the IDs in the response.
func (p *player) send(ctx context.Context, request proto.Message) error {
	// A request ID makes the shard store the response.
	p.set(request, "request_id", fmt.Sprintf("%064x", p.random.Uint64()))
	p.set(request, "namespace", p.namespace)
	_, needed := request.(*v1.GrantLeaseRequest)
	response, err := p.call(ctx, p.connection, request, needed || !p.unread)
	if err != nil {
		return err
	}
	if r, ok := response.(interface{ GetRevision() uint64 }); ok {
		p.revision = r.GetRevision()
	}
	if r, ok := response.(interface{ GetToken() uint64 }); ok {
		p.token = r.GetToken()
	}
	switch r := response.(type) {
	case *v1.GrantLeaseResponse:
		p.lease, p.leases = r.GetId(), append(p.leases, r.GetId())
	case *v1.PublishConfigResponse:
		p.version = r.GetVersion()
	case *v1.SendMessagesResponse:
		p.id = r.GetResults()[0].GetId()
	case *v1.ReceiveMessagesResponse:
		p.receipts = nil
		for _, m := range r.GetMessages() {
			p.id, p.receipts = m.GetId(), append(p.receipts, m.GetReceipt())
		}
	}
	return nil
}

func (*player) set(request proto.Message, name protoreflect.Name, value string) {
	if field := request.ProtoReflect().Descriptor().Fields().ByName(name); field != nil {
		request.ProtoReflect().Set(field, protoreflect.ValueOfString(value))
	}
}

// name returns the name of the lock, queue or other object that the player works on.
func (p *player) name() string {
	if p.shared {
		return p.script.name
	}
	return fmt.Sprint(p.script.name, "-", p.number)
}

// label returns a key or ID of up to limit bytes. Labels differ within a request, and with tactic.fresh also between requests.
func (p *player) label(i, limit int) string {
	if p.fresh {
		p.serial++
		i = p.serial
	}
	label := fmt.Sprintf("%s.%d.%d.", p.name(), p.number, i)
	return label + string(noise()[:max(0, min(p.keyBytes, limit)-len(label))])
}

func (p *player) key(i int) []byte { return []byte(p.label(i, p.limits.KeyBytesMax)) }

func (p *player) keys() *v1.KeyRange { return &v1.KeyRange{Prefix: []byte(p.name() + ".")} }

// noise is text that compresses poorly.
var noise = sync.OnceValue(func() []byte {
	raw := make([]byte, 6<<20)
	_, _ = cryptorand.Read(raw)
	return base64.RawURLEncoding.AppendEncode(nil, raw)
})

// value returns text of up to limit bytes.
func (p *player) value(limit int) []byte {
	size := min(p.valueBytes, limit)
	return noise()[p.random.IntN(len(noise())-size):][:size:size]
}

// metadata returns up to limit entries.
func (p *player) metadata(limit int) map[string]string {
	entries := map[string]string{}
	for i := range min(p.count, limit) {
		entries[fmt.Sprint("label", i)] = "value"
	}
	return entries
}

func (p *player) duration() *durationpb.Duration { return durationpb.New(p.delay) }

func (p *player) dueTime() *timestamppb.Timestamp {
	if p.aligned {
		return timestamppb.New(time.Now().Truncate(p.delay).Add(2 * p.delay))
	}
	return timestamppb.New(time.Now().Add(p.delay + time.Duration(p.random.Int64N(int64(time.Second)))))
}

// many returns as many items as the tactic asks for, and as fit into one request.
func many[T proto.Message](p *player, limit int, item func(i int) T) []T {
	var items []T
	for size := 0; len(items) < min(p.count, limit); {
		next := item(len(items))
		if size += proto.Size(next) + 8; size > requestBytesMax {
			break
		}
		items = append(items, next)
	}
	return items
}
