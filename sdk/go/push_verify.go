package flotilla

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// pushTolerance limits the difference between a request's timestamp and the local clock, which limits replays.
const pushTolerance = 5 * time.Minute

// ErrPushSignature means that a request's signature is missing, wrong or too old.
var ErrPushSignature = errors.New("flotilla: invalid push signature")

// PushInfo describes the request that delivered a message to a push target.
type PushInfo struct {
	// ID is the webhook-id header. It is the same for every attempt, so use it as an idempotency key.
	ID string
	// Namespace and Queue are the message's source.
	Namespace, Queue string
	// Schedule and DueAt are set if a schedule sent the message.
	Schedule string
	DueAt    time.Time
	// Test is true for a request that only checks the target. It has no message to process.
	Test bool
}

// PushVerifier verifies requests to a push target. Most applications use NewPushHandler instead.
type PushVerifier struct {
	// signers are closures, so that printing a verifier does not reveal its secrets.
	signers []func(prefix string, body []byte) string
}

// NewPushVerifier returns a verifier that accepts any of the signing secrets.
func NewPushVerifier(secrets ...string) (*PushVerifier, error) {
	if len(secrets) == 0 {
		return nil, invalid("secrets", "a signing secret is required")
	}
	v := &PushVerifier{}
	for _, secret := range secrets {
		secret = strings.TrimPrefix(secret, "\ufeff") // from a file with a byte order mark
		key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(strings.TrimSpace(secret), "whsec_"))
		if err != nil || len(key) < 24 {
			return nil, invalid("secrets", "expected the target's signing secret, which starts with whsec_")
		}
		v.signers = append(v.signers, func(prefix string, body []byte) string {
			mac := hmac.New(sha256.New, key)
			_, _ = mac.Write([]byte(prefix)) // never fails
			_, _ = mac.Write(body)
			return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
		})
	}
	return v, nil
}

// Verify returns the message in a request's raw body. It returns ErrPushSignature unless the request was signed within
// five minutes of now. Do not process the message if Message.Push.Test is set.
func (v *PushVerifier) Verify(header http.Header, body []byte) (*Message, error) {
	id, timestamp := header.Get("Webhook-Id"), header.Get("Webhook-Timestamp")
	seconds, err := strconv.ParseInt(timestamp, 10, 64)
	if id == "" || err != nil {
		return nil, fmt.Errorf("%w: the webhook-id or webhook-timestamp header is missing or invalid", ErrPushSignature)
	}
	if time.Since(time.Unix(seconds, 0)).Abs() > pushTolerance {
		return nil, fmt.Errorf("%w: the timestamp differs from this machine's clock by more than five minutes", ErrPushSignature)
	}
	for _, sign := range v.signers {
		expected := []byte(sign(id+"."+timestamp+".", body))
		for signature := range strings.FieldsSeq(header.Get("Webhook-Signature")) {
			if hmac.Equal([]byte(signature), expected) {
				return decodePush(id, body)
			}
		}
	}
	return nil, fmt.Errorf("%w: check the signing secret, and that the body is unmodified", ErrPushSignature)
}

type pushEnvelope struct {
	Type       string            `json:"type"`
	Namespace  string            `json:"namespace"`
	Queue      string            `json:"queue"`
	MessageID  uint64            `json:"message_id,string"`
	Body       string            `json:"body"`
	Encoding   string            `json:"encoding"`
	Attributes map[string]string `json:"attributes"`
	Attempt    int               `json:"attempt"`
	Receipt    string            `json:"receipt"`
	SentAt     time.Time         `json:"sent_at"`
	Group      string            `json:"group"`
	Priority   int               `json:"priority"`
	Schedule   string            `json:"schedule"`
	DueAt      time.Time         `json:"due_at"`
	DeadFrom   string            `json:"dead_from"`
	Reason     string            `json:"reason"`
	Tracked    bool              `json:"tracked"`
}

func decodePush(id string, body []byte) (*Message, error) {
	var e pushEnvelope
	err := json.Unmarshal(body, &e)
	payload := []byte(e.Body)
	if err == nil && e.Encoding == "base64" {
		payload, err = base64.StdEncoding.DecodeString(e.Body)
	}
	if err != nil || (e.Type != "message" && e.Type != "test") {
		return nil, invalid("body", "expected a Flotilla push envelope")
	}
	return &Message{
		ID: e.MessageID, Body: payload, Attributes: e.Attributes, Priority: e.Priority, Group: e.Group, Deliveries: e.Attempt,
		SentAt: e.SentAt, DeadFrom: e.DeadFrom, Reason: e.Reason, Receipt: e.Receipt, Tracked: e.Tracked,
		Push:  &PushInfo{ID: id, Namespace: e.Namespace, Queue: e.Queue, Schedule: e.Schedule, DueAt: e.DueAt, Test: e.Type == "test"},
		queue: &Queue{namespace: e.Namespace, name: e.Queue}, settled: new(atomic.Bool), attempt: newJobAttempt(e.Tracked, visibilityUnknown),
	}, nil
}

// pushedMessageError is returned by the methods that require a client, which a pushed message does not have.
func pushedMessageError() error {
	return invalid("message", "the HTTP response settles a pushed message: return from the handler, or use OpAck or Queue.Received")
}
