package flotilla_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// readTTL executes the scenario commands "getttl" and "extend".
func (t *typist) readTTL(ctx context.Context, verb, key string, ttl time.Duration) (_ []string, err error) {
	var read *flotilla.TTLResult
	if verb == "extend" {
		read, err = t.ns.KV.ExtendTTL(ctx, key, &flotilla.ExtendTTLOptions{TTL: ttl})
	} else {
		read, err = t.ns.KV.GetWithTTL(ctx, key)
	}
	switch {
	case errors.Is(err, flotilla.ErrKeyNotFound):
		return []string{"nothing"}, nil
	case err != nil:
		return nil, err
	case !read.Expires:
		return []string{fmt.Sprintf("%s, no TTL", read.Value)}, nil
	}
	return []string{fmt.Sprintf("%s, %.0fh left", read.Value, read.RemainingTTL.Hours())}, nil
}

// typed executes the commands for typed values.
func (t *typist) typed(ctx context.Context, words []string, ttl time.Duration) ([]string, error) {
	type counted struct {
		Count int `json:"count"`
	}
	values, key := flotilla.JSON[counted](t.ns.KV), words[1]
	count, _ := strconv.Atoi(words[2])
	switch words[0] {
	case "putjson":
		return revisionLine(values.Put(ctx, key, counted{count}, &flotilla.PutOptions{TTL: ttl}))
	case "getjson":
		value, _, err := values.Get(ctx, key, nil)
		if errors.Is(err, flotilla.ErrKeyNotFound) {
			return []string{"nothing"}, nil
		}
		return []string{strconv.Itoa(value.Count)}, err
	}
	conflicting, _ := strconv.Atoi(words[3])
	value, err := values.Update(ctx, key, func(value *counted, _ bool) (err error) {
		if conflicting != 0 {
			_, err = values.Put(ctx, key, counted{conflicting}, nil)
			conflicting = 0
		}
		value.Count += count
		return err
	}, &flotilla.UpdateOptions{TTL: ttl})
	return []string{strconv.Itoa(value.Count)}, err
}

// compareNumber executes the scenario command "number".
func (t *typist) compareNumber(ctx context.Context, words []string) ([]string, error) {
	relations := map[string]flotilla.Relation{"less": flotilla.Less, "greater": flotilla.Greater, "equal": flotilla.Equal, "notequal": flotilla.NotEqual}
	number, _ := strconv.ParseInt(words[3], 10, 64)
	result, err := t.ns.KV.Txn(ctx, flotilla.Txn{If: []flotilla.Condition{flotilla.IfNumber(words[1], relations[words[2]], number)}})
	if err != nil {
		return nil, err
	}
	return []string{strconv.FormatBool(result.Succeeded)}, nil
}

// rateLimit executes the commands for rate limits.
func (t *typist) rateLimit(ctx context.Context, words []string, saveAs string) ([]string, error) {
	number := func(i int) uint32 {
		n, _ := strconv.ParseUint(words[i], 10, 32)
		return uint32(n)
	}
	limit := func(i int) flotilla.RateLimit {
		saved, _ := t.held[words[i]].(flotilla.RateLimit)
		return saved
	}
	limiter := t.ns.RateLimiter(limit(1), nil)
	call := limiter.Check
	switch words[0] {
	case "limiter":
		t.held[saveAs] = flotilla.RateLimit{Rate: number(1), Period: time.Duration(number(2)) * time.Second, Burst: number(3)}
		return []string{"done"}, nil
	case "refill":
		return []string{"done"}, limiter.Reset(ctx, words[2], nil)
	case "guarded":
		result, err := t.ns.KV.Txn(ctx, flotilla.Txn{
			If:   []flotilla.Condition{flotilla.IfRateLimit(words[3], limit(2), 1), flotilla.IfRateLimit(words[5], limit(4), 1)},
			Then: []flotilla.Op{flotilla.OpSend(words[1], []byte("guarded"), nil)},
		})
		if err != nil {
			return nil, err
		}
		return []string{ifSo(!result.Succeeded, "not ") + "done", bucketLine(result.RateLimits[0]), bucketLine(result.RateLimits[1])}, nil
	case "tokens":
		call = limiter.Get
	case "refund":
		call = limiter.Refund
	}
	result, err := call(ctx, words[2], &flotilla.BucketOptions{Cost: number(3)})
	if err != nil {
		return nil, err
	}
	return []string{bucketLine(result)}, nil
}

func bucketLine(r *flotilla.RateLimitResult) string {
	if r.Allowed {
		return fmt.Sprintf("allowed, %d left, full in %.0fh", r.Remaining, r.ResetAfter.Hours())
	}
	return fmt.Sprintf("denied, %d left, full in %.0fh, retry in %.0fh", r.Remaining, r.ResetAfter.Hours(), r.RetryAfter.Hours())
}

func revisionLine(result *flotilla.PutResult, err error) ([]string, error) {
	if err != nil {
		return nil, err
	}
	return []string{fmt.Sprint("revision ", result.Revision)}, nil
}
