package rest

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// conditionTagsMax limits the ETags in a write's conditional header.
const conditionTagsMax = 100

// neverRevision is a revision that no key reaches.
const neverRevision = math.MaxUint64

// etag formats a revision as an ETag.
func etag(revision uint64) string { return `"` + strconv.FormatUint(revision, 10) + `"` }

// tagsOf splits a list of ETags (RFC 9110, 8.8.3), which may contain quoted commas. Malformed elements are
// returned unchanged.
func tagsOf(header string) []string {
	var tags []string
	for {
		header = strings.TrimLeft(header, ", \t")
		if header == "" {
			return tags
		}
		end := 0
		if opened, ok := strings.CutPrefix(strings.TrimPrefix(header, "W/"), `"`); ok {
			end = len(header) - len(opened) + strings.IndexByte(opened, '"') + 1
		}
		if comma := strings.IndexByte(header[end:], ','); comma >= 0 {
			end += comma
		} else {
			end = len(header)
		}
		tags = append(tags, strings.TrimSpace(header[:end]))
		header = header[end:]
	}
}

// matches reports whether a read's conditional header matches a revision. Compressing proxies make ETags weak.
// If-None-Match accepts weak ETags, but If-Match does not (RFC 9110, 8.8.3.2).
func matches(header string, revision uint64, weak bool) bool {
	return slices.ContainsFunc(tagsOf(header), func(tag string) bool {
		if weak {
			tag = strings.TrimPrefix(tag, "W/")
		}
		return tag == "*" || tag == etag(revision)
	})
}

// notModified sets the ETag of a read, and responds with 304 if the client already has that revision. It returns
// mismatch if If-Match fails.
func notModified(w http.ResponseWriter, r *http.Request, revision uint64, mismatch error) (ended bool, err error) {
	if tags := headerOf(r, "If-Match"); tags != "" && !matches(tags, revision, false) {
		return false, mismatch
	}
	w.Header().Set("ETag", etag(revision))
	if !matches(headerOf(r, "If-None-Match"), revision, true) {
		return false, nil
	}
	w.WriteHeader(http.StatusNotModified)
	return true, nil
}

// condition requires a key's mod revision to be one of a set, or none of it. A missing key has revision 0.
type condition struct {
	revisions []uint64
	noneOf    bool
	// weak is true if If-Match contains a weak ETag, which never matches.
	weak bool
}

// conditionOf parses the conditional headers of a write:
//
//	If-Match: "7", "8"        the key's mod revision must be one of them
//	If-Match: *               the key must exist
//	If-None-Match: "7", "8"   the key's mod revision must be none of them
//	If-None-Match: *          the key must not exist
//
// An empty header is rejected, because the client clearly intended a condition.
func conditionOf(r *http.Request) (condition, error) {
	match, noneMatch := condition{noneOf: true}, condition{noneOf: true}
	var err error
	if len(r.Header.Values("If-Match")) > 0 {
		if match, err = named(r, "If-Match", false); err != nil {
			return condition{}, err
		}
	}
	if len(r.Header.Values("If-None-Match")) > 0 {
		if noneMatch, err = named(r, "If-None-Match", true); err != nil {
			return condition{}, err
		}
		noneMatch.noneOf = !noneMatch.noneOf
	}
	both := match.and(noneMatch)
	both.weak = match.weak
	return both, nil
}

// named returns the condition that a key has one of the header's revisions. Foreign ETags match no key.
func named(r *http.Request, name string, weak bool) (condition, error) {
	tags := tagsOf(headerOf(r, name))
	if len(tags) == 1 && tags[0] == "*" {
		return condition{revisions: []uint64{0}, noneOf: true}, nil
	}
	if len(tags) == 0 || len(tags) > conditionTagsMax {
		return condition{}, &mvcc.InvalidError{Field: name, Message: fmt.Sprintf("must contain 1 to %d ETags on a write, or *", conditionTagsMax)}
	}
	var c condition
	for _, tag := range tags {
		opaque, isWeak := strings.CutPrefix(tag, "W/")
		if _, err := strconv.ParseUint(tag, 10, 64); err == nil {
			opaque = `"` + tag + `"` // accepts an unquoted revision
		}
		if len(opaque) < 2 || opaque[0] != '"' || strings.IndexByte(opaque[1:], '"') != len(opaque)-2 {
			return condition{}, &mvcc.InvalidError{Field: name, Message: "must contain quoted ETags from earlier responses, or *"}
		}
		revision, err := strconv.ParseUint(opaque[1:len(opaque)-1], 10, 64)
		switch {
		case isWeak && !weak:
			c.weak = true
		case err == nil && revision > 0 && opaque == etag(revision):
			c.revisions = append(c.revisions, revision)
		}
	}
	return c, nil
}

func (c condition) holds(revision uint64) bool {
	return slices.Contains(c.revisions, revision) != c.noneOf
}

// and returns the conjunction of two conditions.
func (c condition) and(d condition) condition {
	if c.noneOf && d.noneOf {
		return condition{revisions: slices.Concat(c.revisions, d.revisions), noneOf: true}
	}
	if c.noneOf {
		c, d = d, c
	}
	return condition{revisions: slices.DeleteFunc(c.revisions, func(revision uint64) bool { return !d.holds(revision) })}
}

// precondition converts the condition for a single write. ok is false if it requires a transaction.
func (c condition) precondition() (p *flotillav1.Precondition, ok bool) {
	switch {
	case len(c.revisions) > 1:
		return nil, false
	case len(c.revisions) == 0 && c.noneOf:
		return nil, true
	case len(c.revisions) == 0:
		return &flotillav1.Precondition{ModRevision: new(uint64(neverRevision))}, true
	case c.revisions[0] == 0:
		return &flotillav1.Precondition{MustExist: c.noneOf, MustNotExist: !c.noneOf}, true
	default:
		return &flotillav1.Precondition{ModRevision: &c.revisions[0]}, !c.noneOf
	}
}

// write runs a write whose condition requires a transaction.
func (h *Handler) write(r *http.Request, t target, c condition, fence *flotillav1.Fence, op *flotillav1.TxnOperation) (*flotillav1.TxnOperationResponse, error) {
	txn := &flotillav1.TxnRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Fence: fence, Success: []*flotillav1.TxnOperation{op},
		// This always fails, with an error that reports the key's revision.
		Failure: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Delete{Delete: &flotillav1.DeleteRequest{
			Target: &flotillav1.DeleteRequest_Key{Key: t.key}, Precondition: &flotillav1.Precondition{ModRevision: new(uint64(neverRevision))},
		}}}},
	}
	for _, revision := range c.revisions {
		txn.Compare = append(txn.Compare, &flotillav1.Compare{
			Subject: &flotillav1.Compare_Key{Key: t.key}, Relation: flotillav1.Compare_RELATION_NOT_EQUAL, Target: &flotillav1.Compare_ModRevision{ModRevision: revision},
		})
	}
	if !c.noneOf {
		txn.Success, txn.Failure = txn.Failure, txn.Success
	}
	response, err := route.Do[*flotillav1.TxnResponse](r.Context(), h.exec, txn)
	if err != nil {
		return nil, err
	}
	return response.GetResponses()[0], nil
}

// conditionError is a failed conditional header. Its status is 412 even for a missing key (RFC 9110, 13.1.1).
type conditionError struct{ error }

// Unwrap returns the underlying error.
func (e conditionError) Unwrap() error { return e.error }

// refused adapts the error of a conditional write to HTTP semantics.
func (c condition) refused(err error) error {
	switch {
	case c.weak && errors.As(err, new(*mvcc.RevisionMismatchError)):
		return conditionError{&mvcc.InvalidError{Field: "If-Match", Message: "is a weak ETag, probably from a proxy that compresses responses: " +
			"remove the W/ prefix, or disable compression in the proxy"}}
	case c.noneOf && !c.holds(0) && errors.Is(err, mvcc.ErrKeyNotFound):
		return conditionError{err}
	}
	return err
}
