package verify

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// SDK is a Port that uses the Go SDK, which retries calls automatically where that is safe.
type SDK struct{ KV *flotilla.KV }

// Ask implements Port.
func (c SDK) Ask(ctx context.Context, in Input) (Output, error) {
	key, value := KeyName(in.Group, in.Key), []byte(strconv.Itoa(in.Value))
	switch in.Kind {
	case Get:
		kv, err := c.KV.Get(ctx, key, nil)
		if errors.Is(err, flotilla.ErrKeyNotFound) {
			return Output{}, nil
		}
		if err != nil {
			return Output{}, err
		}
		return found(in, kv)
	case List:
		return c.list(ctx, in.Group)
	case Count:
		n, err := c.KV.Count(ctx, flotilla.Prefix(GroupPrefix(in.Group)), nil)
		return Output{Count: int(n)}, err
	case Put:
		result, err := c.KV.Put(ctx, key, value, nil)
		if err != nil {
			return Output{}, err
		}
		return Output{Revision: result.Revision}, nil
	case PutBoth:
		result, err := c.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{
			flotilla.OpPut(key, value, nil), flotilla.OpPut(KeyName(in.Group, in.Other), value, nil),
		}})
		if err != nil {
			return Output{}, err
		}
		return Output{Revision: result.Revision}, nil
	case Remove:
		result, err := c.KV.Delete(ctx, key, nil)
		if err != nil {
			return Output{}, err
		}
		return Output{Revision: result.Revision, Count: int(result.Deleted)}, nil
	case Replace:
		result, err := c.KV.Put(ctx, key, value, &flotilla.PutOptions{IfRevision: in.Expected})
		if errors.Is(err, flotilla.ErrRevisionMismatch) && !flotilla.OutcomeUnknown(err) {
			return Output{}, nil
		}
		if err != nil {
			return Output{}, err
		}
		return Output{Done: true, Revision: result.Revision}, nil
	default:
		return c.swap(ctx, in, key, value)
	}
}

// Unknown implements Port.
func (SDK) Unknown(err error) bool { return flotilla.OutcomeUnknown(err) }

// Outage implements Port.
func (SDK) Outage(err error) bool {
	var answered *flotilla.Error
	if !errors.As(err, &answered) {
		return false
	}
	switch answered.Code {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled, connect.CodeUnknown:
		return true
	default:
		return askedToWait(err)
	}
}

// swap runs a transaction that writes the key if it has the expected revision, and reads it otherwise.
func (c SDK) swap(ctx context.Context, in Input, key string, value []byte) (Output, error) {
	result, err := c.KV.Txn(ctx, flotilla.Txn{
		If:   []flotilla.Condition{flotilla.IfModRevision(key, flotilla.Equal, in.Expected)},
		Then: []flotilla.Op{flotilla.OpPut(key, value, nil)},
		Else: []flotilla.Op{flotilla.OpGet(key)},
	})
	switch {
	case err != nil:
		return Output{}, err
	case result.Succeeded:
		return Output{Done: true, Revision: result.Revision}, nil
	default:
		return found(in, result.Results[0].KV)
	}
}

// list reads the keys of a group.
func (c SDK) list(ctx context.Context, group int) (Output, error) {
	var out Output
	prefix := GroupPrefix(group)
	for kv, err := range c.KV.Range(ctx, flotilla.Prefix(prefix), nil) {
		if err != nil {
			return Output{}, err
		}
		key, err := strconv.Atoi(strings.TrimPrefix(kv.Key, prefix))
		if err != nil {
			return Output{}, err
		}
		if out.Found[key], err = versionOf(kv); err != nil {
			return Output{}, err
		}
	}
	return out, nil
}

func found(in Input, kv *flotilla.KeyValue) (out Output, err error) {
	out.Found[in.Key], err = versionOf(kv)
	return out, err
}

// versionOf converts a key to the model's representation.
func versionOf(kv *flotilla.KeyValue) (Version, error) {
	if kv == nil {
		return Version{}, nil
	}
	value, err := strconv.Atoi(string(kv.Value))
	return Version{Value: value, Count: kv.Version, Revision: kv.ModRevision}, err
}
