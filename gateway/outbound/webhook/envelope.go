package webhook

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"
)

// Envelope is the JSON body of a request. Receivers depend on it, so fields can only be added.
type Envelope struct {
	// Type is "message", or "test" for a request that only checks the receiver.
	Type      string `json:"type"`
	Namespace string `json:"namespace"`
	Queue     string `json:"queue"`
	// MessageID is encoded as a string, because a JavaScript number cannot hold 64 bits.
	MessageID uint64 `json:"message_id,string"`
	Body      string `json:"body"`
	// Encoding is the encoding of Body: "utf-8" or "base64".
	Encoding   string            `json:"encoding"`
	Attributes map[string]string `json:"attributes"`
	// Kind is the kind of a typed job.
	Kind string `json:"kind,omitempty"`
	// Attempt starts at 1.
	Attempt  uint32    `json:"attempt"`
	Receipt  string    `json:"receipt"`
	SentAt   time.Time `json:"sent_at"`
	Group    string    `json:"group,omitempty"`
	Priority uint32    `json:"priority,omitempty"`
	// Schedule and DueAt are set if a schedule sent the message.
	Schedule string    `json:"schedule,omitempty"`
	DueAt    time.Time `json:"due_at,omitzero"`
	// DeadFrom is a dead letter's source queue, and Reason is why the last attempt failed.
	DeadFrom string `json:"dead_from,omitempty"`
	Reason   string `json:"reason,omitempty"`
	// Tracked is true if the message is tracked as a job, so that it can have a result.
	Tracked bool `json:"tracked,omitempty"`
}

// Message is implemented by the API's queue message, which this layer cannot import.
type Message interface {
	GetId() uint64
	GetBody() []byte
	GetAttributes() map[string]string
	GetDeliveries() uint32
	GetReceipt() string
	GetSentAt() *timestamppb.Timestamp
	GetGroup() string
	GetPriority() uint32
	GetDeadFrom() string
	GetReason() string
	GetScheduleUnverified() bool
	GetTracked() bool
}

// NewEnvelope returns the envelope for a received message.
func NewEnvelope(namespace, queue string, m Message) *Envelope {
	attributes := m.GetAttributes()
	if attributes == nil {
		attributes = map[string]string{}
	}
	e := &Envelope{
		Type: "message", Namespace: namespace, Queue: queue, MessageID: m.GetId(), Attributes: attributes, Kind: attributes["kind"],
		Attempt: m.GetDeliveries(), Receipt: m.GetReceipt(), SentAt: m.GetSentAt().AsTime(), Group: m.GetGroup(),
		Priority: m.GetPriority(), DeadFrom: m.GetDeadFrom(), Reason: m.GetReason(), Tracked: m.GetTracked(),
	}
	if name := attributes["flotilla-schedule"]; name != "" && !m.GetScheduleUnverified() {
		e.Schedule = name
		e.DueAt, _ = time.Parse("2006-01-02T15:04:05Z", attributes["flotilla-due"]) // omitted if invalid
	}
	if body := m.GetBody(); isText(body) {
		e.Body, e.Encoding = string(body), "utf-8"
	} else {
		e.Body, e.Encoding = base64.StdEncoding.EncodeToString(body), "base64"
	}
	return e
}

// TestEnvelope returns the envelope for a test request. The SDKs verify it, and respond without running a handler.
func TestEnvelope(namespace, queue string) *Envelope {
	return &Envelope{
		Type: "test", Namespace: namespace, Queue: queue, Encoding: "utf-8", Attributes: map[string]string{}, Attempt: 1,
		SentAt: time.Now().UTC().Truncate(time.Millisecond),
	}
}

// ID returns a message's webhook-id. The scope must differ wherever message IDs can repeat: between queues, forks and
// restores.
func ID(scope string, messageID uint64) string {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(scope), messageID))
	return "msg_" + hex.EncodeToString(sum[:16])
}

// isText treats control characters as binary data, because JSON needs six bytes for each of them.
func isText(body []byte) bool {
	return utf8.Valid(body) && !slices.ContainsFunc(body, func(b byte) bool { return b < ' ' && b != '\n' && b != '\r' && b != '\t' })
}

func (e *Envelope) encode() ([]byte, error) {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(e)
	return bytes.TrimSuffix(out.Bytes(), []byte("\n")), err
}
