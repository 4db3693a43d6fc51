package flotilla_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// control runs the commands of control.txt that manage the queue. It returns no lines for any other command.
func (s jobScenario) control(ctx context.Context, verb, name, value string) (_ []string, err error) {
	q := s.ns.Queue("jobs")
	switch verb {
	case "group":
		s.sent[name], err = q.Send(ctx, []byte(name), &flotilla.SendOptions{Group: value, Attributes: map[string]string{"kind": "test"}})
		return []string{"sent"}, err
	case "try":
		messages, err := q.TryReceive(ctx, nil)
		return []string{ifSo(len(messages) == 0, "nothing")}, err
	case "pause":
		var p *flotilla.PauseResult
		if value == "" {
			p, err = q.Pause(ctx, name)
		} else {
			p, err = q.PauseGroup(ctx, value, name)
		}
		if err != nil {
			return nil, err
		}
		return []string{ifSo(p.AlreadyPaused, "already ") + describePause(&p.QueuePause)}, nil
	case "unpause":
		var was bool
		if name == "" {
			was, err = q.Unpause(ctx)
		} else {
			was, err = q.UnpauseGroup(ctx, name)
		}
		return []string{"was " + ifSo(!was, "not ") + "paused"}, err
	case "pauses", "limit":
		return s.describeQueue(ctx, verb, name)
	case "summary", "ends":
		return s.describeRecord(ctx, verb, name)
	case "allowed":
		return []string{fmt.Sprintf("%.0f h", s.received[name].AttemptTimeout.Hours())}, nil
	case "redrive":
		moved, err := s.ns.Queue("jobs/dead").RedriveFrom(ctx, name, "")
		return []string{fmt.Sprint(moved, " moved")}, err
	}
	return controlGroups(ctx, q, verb, name, value)
}

func (s jobScenario) describeQueue(ctx context.Context, verb, seconds string) ([]string, error) {
	q := s.ns.Queue("jobs")
	if limit, err := time.ParseDuration(seconds + "s"); err == nil {
		if err := q.Update(ctx, func(s *flotilla.QueueSettings) { s.AttemptTimeout = limit }); err != nil {
			return nil, err
		}
	}
	info, err := q.Info(ctx)
	switch {
	case err != nil:
		return nil, err
	case verb == "limit":
		return []string{fmt.Sprintf("%.0f s", info.Settings.AttemptTimeout.Seconds())}, nil
	case info.Pause == nil:
		return []string{fmt.Sprintf("none, %d groups", info.PausedGroups)}, nil
	}
	return []string{fmt.Sprintf("%s, %d groups", info.Pause.Reason, info.PausedGroups)}, nil
}

func (s jobScenario) describeRecord(ctx context.Context, verb, name string) ([]string, error) {
	job, err := s.ns.Queue("jobs").Job(ctx, flotilla.JobID(s.sent[name].ID))
	if err != nil {
		return nil, err
	}
	if verb == "summary" {
		return []string{fmt.Sprintf("%s, %s, %s, %d bytes", job.Summary.Kind, job.Summary.Group, job.Summary.Arguments, job.Summary.ArgumentsSize)}, nil
	}
	letters := []rune(job.Failures[0].Error)
	return []string{string(letters[:7]) + "..." + string(letters[len(letters)-6:])}, nil
}

func controlGroups(ctx context.Context, q *flotilla.Queue, verb, name, value string) (lines []string, _ error) {
	switch verb {
	case "groups":
		limit, _ := strconv.Atoi(name)
		list, err := q.Groups(ctx, limit)
		if err != nil {
			return nil, err
		}
		for _, group := range list.Groups {
			lines = append(lines, describeGroup(group))
		}
		return append(lines, strings.Fields(ifSo(list.More, "more"))...), nil
	case "show":
		group, err := q.Group(ctx, name)
		if err != nil {
			return nil, err
		}
		return []string{describeGroup(group)}, nil
	case "overridden":
		return describeAll(q.OverriddenGroups(ctx), describeGroup)
	case "concurrency", "rate":
		n, _ := strconv.ParseFloat(value, 64)
		change := map[string]flotilla.GroupLimitsChange{"concurrency": {InFlightMax: new(int(n))}, "rate": {DeliveriesPerSecond: &n}}[verb]
		limits, err := q.SetGroupLimits(ctx, name, change)
		return []string{describeLimits(limits)}, err
	}
	return nil, nil
}

func describeGroup(g *flotilla.QueueGroup) string {
	text := fmt.Sprintf("%s: %d ready, %d in flight%s", g.Name, g.Ready, g.InFlight, ifSo(!g.OldestAt.IsZero(), ", waiting"))
	if g.Pause != nil {
		text += ", " + describePause(g.Pause)
	}
	return text + ifSo(g.Limits != flotilla.GroupLimits{}, ", limited to "+describeLimits(g.Limits))
}

func describePause(p *flotilla.QueuePause) string {
	return ifSo(p.ID == 0 || p.By == "" || p.At.IsZero(), "incompletely ") + "paused: " + p.Reason
}

func describeLimits(l flotilla.GroupLimits) string {
	return fmt.Sprintf("%d in flight, %g/s", l.InFlightMax, l.DeliveriesPerSecond)
}
