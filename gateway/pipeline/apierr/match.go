package apierr

import (
	"errors"
	"io"

	"connectrpc.com/connect"
)

// matchIs matches errors that are all of the given ones; the first is told.
func matchIs(told error, others ...error) func(error) (string, bool) {
	return func(err error) (string, bool) {
		if !errors.Is(err, told) {
			return "", false
		}
		for _, other := range others {
			if !errors.Is(err, other) {
				return "", false
			}
		}
		return told.Error(), true
	}
}

// matchCode matches errors that the RPC library made with a code.
func matchCode(code connect.Code) func(error) (string, bool) {
	return func(err error) (string, bool) {
		found, ok := errors.AsType[*connect.Error](err)
		if !ok || found.Code() != code {
			return "", false
		}
		return found.Message(), true
	}
}

// matchCutOff matches what the RPC library says of a request that ended in the middle of a message.
func matchCutOff(err error) (string, bool) {
	if !errors.As(err, new(*connect.Error)) || !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return "", false
	}
	return "the request was cut off in the middle of a message", true
}
