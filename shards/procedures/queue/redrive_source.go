package queue

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// Several queues can share a dead-letter queue, whose messages are not indexed by their source. A redrive of one source therefore
// walks the lanes, takes out the matching messages, and leaves the others where they are. A page token continues the walk.

const levelRedriveBySource = 13

func declareRedrive(number uint8) procedure.Declaration[*flotillav1.RedriveMessagesRequest] {
	d := accessed(declare(number, receives, checkRedrive), func(req *flotillav1.RedriveMessagesRequest) []procedure.Access {
		return redriving(cmp.Or(req.GetTo(), req.GetSource()))
	})
	d.LevelOf = func(req *flotillav1.RedriveMessagesRequest) uint32 {
		if req.GetSource() != "" {
			return levelRedriveBySource
		}
		return 0
	}
	return d
}

// A laneCursor is the position of the next message to examine.
type laneCursor struct {
	lane  laneID
	place uint64
}

// startOf returns the position before all messages of a lane. The returned messages are served first.
func startOf(id laneID) laneCursor { return laneCursor{id, backPlaces} }

func (c laneCursor) token() string {
	raw := binary.BigEndian.AppendUint64([]byte{byte(c.lane.priority)}, c.place)
	return base64.RawURLEncoding.EncodeToString(append(raw, c.lane.group...))
}

func parseLaneCursor(token string) (c laneCursor, ok bool) {
	if token == "" || len(token) > pageTokenBytesMax {
		return startOf(laneID{}), token == ""
	}
	raw, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(raw) < 9 {
		return c, false
	}
	return laneCursor{laneID{uint32(raw[0]), string(raw[9:])}, binary.BigEndian.Uint64(raw[1:])}, true
}

// waitingFrom returns the position of the first waiting message at or after the given one, in the order of delivery.
func (l *lane) waitingFrom(place uint64) (_ uint64, ok bool) {
	if place >= backPlaces {
		if back := max(place-backPlaces, l.GetBackFirst()); back < l.GetBackEnd() {
			return backPlaces | back, true
		}
		place = 0
	}
	place = max(place, l.GetFirst())
	return place, place < l.GetEnd()
}

// redriveSource moves the waiting dead letters that came from one queue, and keeps their order within each group.
func redriveSource(tx procedure.Tx, req *flotillav1.RedriveMessagesRequest) (*flotillav1.RedriveMessagesResponse, error) {
	at, valid := parseLaneCursor(req.GetPageToken())
	if err := cmp.Or(
		checkNameLength(req.GetSource()),
		procedure.Require(req.GetSource() != req.GetQueue(), "source", "must be the queue that the dead letters came from, not the dead-letter queue"),
		procedure.Require(valid, "page_token", "must be the next_page_token of an earlier response"),
	); err != nil {
		return nil, err
	}

	s := &session{tx: tx}
	dead, to := s.open(req.GetQueue()), s.open(cmp.Or(req.GetTo(), req.GetSource()))
	response := &flotillav1.RedriveMessagesResponse{}
	limit, bytes := cmp.Or(req.GetLimit(), batchMax), 0
	l := dead.laneFrom(at.lane)
	for looked := 0; l != nil; looked++ {
		if l.id != at.lane {
			at = startOf(l.id)
		}
		if response.GetMoved() == limit || bytes >= answerBytesMax || looked > 0 && procedure.HasSpent(tx, batchUnits) {
			break
		}
		var ok bool
		// Nothing may overtake the in-flight message of a FIFO group.
		if at.place, ok = l.waitingFrom(at.place); !ok || dead.GetSettings().GetFifo() && l.GetInFlight() > 0 {
			l = dead.laneFrom(l.id.after())
			continue
		}
		key := dead.messageKey(l.id, at.place)
		if m := dead.readMessage(key); m.GetMessage().GetDeadFrom() == req.GetSource() {
			if err := to.checkRedriveTarget(req); err != nil {
				if response.GetMoved() == 0 {
					return nil, err
				}
				break
			}
			dead.takeOut(&spot{key: key, QueueMessage: m, lane: l.id, place: at.place})
			dead.sendBack(m, to)
			response.Moved++
			bytes += proto.Size(m)
		}
		at.place++
	}

	if response.More = l != nil; response.GetMore() {
		response.NextPageToken = at.token()
	}
	s.save()
	return response, nil
}
