package rest

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/gateway/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// conditionTagsMax is how many ETags the conditional headers of a write may name.
const conditionTagsMax = 100

// neverRevision is one that no key comes to.
const neverRevision = math.MaxUint64

// etag is a revision as HTTP spells it.
func etag(revision uint64) string { return `"` + strconv.FormatUint(revision, 10) + `"` }

// tagsOf are the members of a list of ETags (RFC 9110, 8.8.3), which may have commas
// between their quotes. What is no ETag is a member as it stands.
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

// matches reports whether a conditional header of a read names a revision. A weak ETag is
// what a proxy makes of ours when it compresses: If-None-Match takes it for the same, and
// If-Match does not (RFC 9110, 8.8.3.2).
func matches(header string, revision uint64, weak bool) bool {
	return slices.ContainsFunc(tagsOf(header), func(tag string) bool {
		if weak {
			tag = strings.TrimPrefix(tag, "W/")
		}
		return tag == "*" || tag == etag(revision)
	})
}

// notModified gives the answer to a read its ETag, and ends it if the caller has that
// already. An If-Match that does not name the revision is mismatch.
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

// condition is what must be so for a write to happen: that the key's mod revision, which
// is 0 if there is no key, is one of these, or none of these.
type condition struct {
	revisions []uint64
	noneOf    bool
	// weak says that If-Match has a weak ETag, which never holds.
	weak bool
}

// conditionOf is what the conditional headers of a write say:
//
//	If-Match: "7", "8"        the key's mod revision must be one of them
//	If-Match: *               the key must exist
//	If-None-Match: "7", "8"   the key's mod revision must be none of them
//	If-None-Match: *          the key must not exist
//
// One that says nothing is refused: who sends it means to have a condition.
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

// named is the condition that a key is at one of the revisions that a header names. An ETag
// that is not ours matches no key.
func named(r *http.Request, name string, weak bool) (condition, error) {
	tags := tagsOf(headerOf(r, name))
	if len(tags) == 1 && tags[0] == "*" {
		return condition{revisions: []uint64{0}, noneOf: true}, nil
	}
	if len(tags) == 0 || len(tags) > conditionTagsMax {
		return condition{}, &mvcc.InvalidError{Field: name, Message: fmt.Sprintf("takes 1 to %d ETags on a write, or *", conditionTagsMax)}
	}
	var c condition
	for _, tag := range tags {
		opaque, isWeak := strings.CutPrefix(tag, "W/")
		if _, err := strconv.ParseUint(tag, 10, 64); err == nil {
			opaque = `"` + tag + `"` // as people type it
		}
		if len(opaque) < 2 || opaque[0] != '"' || strings.IndexByte(opaque[1:], '"') != len(opaque)-2 {
			return condition{}, &mvcc.InvalidError{Field: name, Message: "takes the ETags that reads gave, with their quotes, or *"}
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

// and is that both hold.
func (c condition) and(d condition) condition {
	if c.noneOf && d.noneOf {
		return condition{revisions: slices.Concat(c.revisions, d.revisions), noneOf: true}
	}
	if c.noneOf {
		c, d = d, c
	}
	return condition{revisions: slices.DeleteFunc(c.revisions, func(revision uint64) bool { return !d.holds(revision) })}
}

// precondition is the condition as one write has it; ok is false if it takes a transaction.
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

// write carries out a write of a key that takes a transaction for its condition.
func (h *Handler) write(r *http.Request, t target, c condition, fence *flotillav1.Fence, op *flotillav1.TxnOperation) (*flotillav1.TxnOperationResponse, error) {
	txn := &flotillav1.TxnRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Fence: fence, Success: []*flotillav1.TxnOperation{op},
		// It is refused, and tells the key's revision.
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

// conditionError is a refusal that a conditional header asked for. For HTTP it is
// a failed precondition also when the key is what is missing (RFC 9110, 13.1.1).
type conditionError struct{ error }

// Unwrap returns the refusal.
func (e conditionError) Unwrap() error { return e.error }

// refused is the error of a write with this condition as HTTP sees it.
func (c condition) refused(err error) error {
	switch {
	case c.weak && errors.As(err, new(*mvcc.RevisionMismatchError)):
		return conditionError{&mvcc.InvalidError{Field: "If-Match", Message: "is a weak ETag, as a proxy makes of one when it compresses: " +
			"send what is between its quotes, or have the proxy compress nothing here"}}
	case c.noneOf && errors.Is(err, mvcc.ErrKeyNotFound):
		return conditionError{err}
	}
	return err
}
