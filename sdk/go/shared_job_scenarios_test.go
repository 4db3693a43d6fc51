package flotilla_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestSharedScenariosOfJobs(t *testing.T) {
	t.Parallel()
	runScenarios(t, "../scenarios/jobs/*.txt", func(_ *testing.T, name string) scenarioStep {
		s := jobScenario{wholeNamespace("shared-" + name), map[string]*flotilla.SendResult{}, map[string]*flotilla.Message{}}
		return func(ctx context.Context, line string) []string {
			words := strings.Fields(line)
			lines, err := s.call(ctx, words[1], argument(words, 2), argument(words, 3))
			for reason, sentinel := range map[string]error{
				"JOB_DEAD": flotilla.ErrJobDead, "JOB_CANCELED": flotilla.ErrJobCanceled, "JOB_NOT_TRACKED": flotilla.ErrJobNotTracked, "TIMEOUT": context.DeadlineExceeded,
			} {
				if errors.Is(err, sentinel) {
					return []string{"error " + reason}
				}
			}
			return scenarioResult(lines, err)
		}
	})
}

type jobScenario struct {
	ns       *flotilla.Namespace
	sent     map[string]*flotilla.SendResult
	received map[string]*flotilla.Message
}

func (s jobScenario) call(ctx context.Context, verb, name, value string) (_ []string, err error) {
	q, sent, done := s.ns.Queue("jobs"), s.sent[name], []string{"done"}
	switch verb {
	case "track":
		return done, q.Set(ctx, flotilla.QueueSettings{JobRetention: time.Hour})
	case "send":
		if s.sent[name], err = q.Send(ctx, []byte(name), &flotilla.SendOptions{DedupID: cmp.Or(value, name)}); err != nil || s.sent[name].Duplicate {
			return []string{"duplicate"}, err
		}
		return []string{"sent"}, nil
	case "debounce":
		ms, _ := strconv.Atoi(value)
		s.sent[name], err = q.Send(ctx, []byte(name), &flotilla.SendOptions{UniqueKey: "k", Replace: true, Delay: time.Hour, MaxWait: time.Duration(ms) * time.Millisecond})
		return []string{"sent"}, err
	case "get":
		return describeJob(q.Job(ctx, flotilla.JobID(sent.ID)))
	case "wait", "timeout":
		ctx, cancel := context.WithTimeout(ctx, map[string]time.Duration{"wait": time.Minute, "timeout": 50 * time.Millisecond}[verb])
		defer cancel()
		result, err := flotilla.JobResult[int](ctx, q, sent)
		return []string{strconv.Itoa(result)}, err
	case "list":
		state := map[string]flotilla.JobState{"done": flotilla.JobDone, "delayed": flotilla.JobDelayed, "running": flotilla.JobRunning}[name]
		names := make(map[uint64]string)
		for name, sent := range s.sent {
			names[sent.ID] = name
		}
		return describeAll(q.Jobs(ctx, state), func(job *flotilla.JobInfo) string { return names[job.ID] })
	case "retry":
		return done, q.RetryJob(ctx, sent)
	case "cancel":
		return done, q.CancelJob(ctx, sent)
	case "start":
		messages, err := q.Receive(ctx, &flotilla.ReceiveOptions{Visibility: time.Hour})
		if err != nil {
			return nil, err
		}
		m := messages[0]
		s.received[string(m.Body)] = m
		return []string{fmt.Sprintf("%s, %stracked", m.Body, ifSo(!m.Tracked, "un"))}, nil
	}
	if lines, err := s.control(ctx, verb, name, value); lines != nil || err != nil {
		return lines, err
	}
	return done, s.work(ctx, verb, s.received[name], []byte(value))
}

func (s jobScenario) work(ctx context.Context, verb string, m *flotilla.Message, value []byte) error {
	switch verb {
	case "progress":
		return m.ReportProgress(ctx, value)
	case "oversize":
		return m.SetResult(make([]byte, flotilla.JobResultBytesMax+1))
	case "result":
		return m.SetResult(value)
	case "bury":
		return m.NackWith(ctx, &flotilla.NackOptions{DeadLetter: true, Reason: string(value)})
	case "overflow":
		return m.NackWith(ctx, &flotilla.NackOptions{DeadLetter: true, Reason: "first " + strings.Repeat("é", 2000) + " last"})
	case "snooze":
		delay, _ := time.ParseDuration(string(value) + "s")
		return m.Snooze(ctx, delay)
	case "ack":
		return errors.Join(m.SetResult(value), m.Ack(ctx))
	case "commit":
		if err := m.SetResult(value); err != nil {
			return err
		}
		_, err := s.ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{flotilla.OpAck(m)}})
		return err
	}
	return fmt.Errorf("unknown command %q", verb)
}

func describeJob(job *flotilla.JobInfo, err error) ([]string, error) {
	if errors.Is(err, flotilla.ErrJobNotFound) {
		return []string{"nothing"}, nil
	}
	if err != nil {
		return nil, err
	}
	parts := []string{fmt.Sprintf("%s, %d attempts", job.State, job.Attempts)}
	if len(job.Progress) > 0 {
		parts = append(parts, string(job.Progress))
	}
	for _, failure := range job.Failures {
		parts = append(parts, failure.Error)
	}
	return []string{strings.Join(parts, ", ")}, nil
}
