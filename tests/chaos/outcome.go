package chaos

import (
	"errors"

	"connectrpc.com/connect"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// outcomeOf classifies a write by its error. It returns any error that a crash or the writer's timeout cannot explain.
func outcomeOf(err error) (outcome, error) {
	if err == nil {
		return acknowledged, nil
	}
	if flotilla.OutcomeUnknown(err) {
		return unknown, nil
	}
	var answered *flotilla.Error
	if !errors.As(err, &answered) {
		return refused, err
	}
	switch answered.Code {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return refused, nil
	default:
		return refused, err
	}
}
