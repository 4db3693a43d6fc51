package queue_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
)

// model is a simple, unoptimized reference implementation of a queue.
type model struct {
	fifo          bool
	deliveriesMax int
	clock         uint64
	messages      []*modelMessage // in the order in which they were sent
	dead          int
	// most is the limit on messages in flight in the whole queue, and mostEach is the limit in each group. 0 means no limit.
	most, mostEach int
	// mostOf holds the groups' overrides of mostEach.
	mostOf       map[string]int
	paused       bool
	pausedGroups map[string]bool
}

type modelMessage struct {
	id       uint64
	group    string
	priority uint32
	failed   int
	receipt  string // empty unless the message is in flight
	until    uint64 // the end of its visibility timeout or delay
	held     string // the receipt of the message's most recent delivery
	key      string // the unique key, if any
	moved    bool   // the message was rescheduled
	attempts uint32
	ended    flotillav1.JobState // why the message left the queue
}

func (m *model) has(one *modelMessage) bool { return slices.Contains(m.messages, one) }

// available returns the messages that could be received now if there were no limits.
func (m *model) available() (list []*modelMessage) {
	busy := make(map[string]bool)
	for _, one := range m.messages {
		if one.receipt == "" && one.until <= m.clock && !busy[one.group] {
			list = append(list, one)
		}
		if m.fifo {
			busy[one.group] = true
		}
	}
	return list
}

// left is a method that returns how many of the given messages can be delivered without exceeding the in-flight limits
// or breaking a pause.
func (m *model) left(could []*modelMessage) int {
	all, each := 0, make(map[string]int)
	for _, one := range m.messages {
		if one.receipt != "" {
			all++
			each[one.group]++
		}
	}
	count := 0
	for _, one := range could {
		if most := cmp.Or(m.mostOf[one.group], m.mostEach); !m.paused && !m.pausedGroups[one.group] && (most == 0 || each[one.group] < most) {
			each[one.group]++
			count++
		}
	}
	if m.most > 0 {
		count = min(count, max(0, m.most-all))
	}
	return count
}

// full reports whether the given group is limited or paused, and no further message of it may be delivered.
func (m *model) full(group string) bool {
	return (m.mostEach+m.mostOf[group] > 0 || m.pausedGroups[group]) && m.left([]*modelMessage{{group: group}}) == 0
}

// receive receives up to limit messages. A last attempt can be alone in its response, so that can take several requests.
func (m *model) receive(n *namespace, limit int) (got []*flotillav1.Message) {
	splits := slices.ContainsFunc(m.available(), func(one *modelMessage) bool { return one.failed > 0 && one.failed+1 == m.deliveriesMax })
	for {
		more := n.receive("q", uint32(limit-len(got)))
		if got = append(got, more...); !splits || len(more) == 0 || len(got) == limit {
			return got
		}
	}
}

// groups returns what namespace.listed must return.
func (m *model) groups() string {
	ready, inFlight := make(map[string]int), make(map[string]int)
	for _, one := range m.messages {
		if one.receipt != "" {
			inFlight[one.group]++
		} else if one.until <= m.clock || m.fifo {
			ready[one.group]++
		}
	}
	names := slices.DeleteFunc(modelGroups(), func(group string) bool { return ready[group]+inFlight[group] == 0 })
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Or(ready[b]-ready[a], inFlight[b]-inFlight[a]) })
	for i, group := range names {
		names[i] = fmt.Sprintf("%s:%d+%d", group, ready[group], inFlight[group])
	}
	return strings.Join(names, " ")
}

func modelGroups() []string { return []string{"", "a", "b", "c"} }

// fail records a delivery that was nacked or timed out.
func (m *model) fail(one *modelMessage, untried bool, until uint64) {
	one.receipt, one.until = "", until
	if untried {
		one.attempts--
	} else if one.failed++; m.deliveriesMax > 0 && one.failed >= m.deliveriesMax {
		m.remove(one, jobDead)
		m.dead++
	}
}

func (m *model) remove(one *modelMessage, why flotillav1.JobState) {
	one.ended = why
	m.messages = slices.DeleteFunc(m.messages, func(other *modelMessage) bool { return other == one })
}

func (m *model) pass(ms uint64) {
	m.clock += ms
	for _, one := range slices.Clone(m.messages) {
		if one.receipt != "" && one.until <= m.clock {
			m.fail(one, false, m.clock)
		}
	}
}

func (m *model) is() string {
	ready, inFlight, delayed := 0, 0, 0
	for _, one := range m.messages {
		switch {
		case one.receipt != "":
			inFlight++
		case one.until > m.clock && !m.fifo: // a FIFO queue delays the whole group instead
			delayed++
		default:
			ready++
		}
	}
	return fmt.Sprintf("%d ready, %d in flight, %d delayed, %d dead, 0 stopped", ready, inFlight, delayed, m.dead)
}

// requireJobs checks that every job has the same state and number of attempts as in the model, and that listing jobs by state
// matches the model too.
func (m *model) requireJobs(n *namespace, known []*modelMessage) {
	byState := make(map[flotillav1.JobState][]uint64)
	for _, one := range known {
		state := jobReady
		switch {
		case one.ended != 0:
			state = one.ended
		case one.receipt != "":
			state = jobRunning
		case one.until > m.clock:
			state = jobDelayed
		}
		byState[state] = append(byState[state], one.id)
		require.Equal(n.t, state, n.job(one.id).GetState())
		require.Equal(n.t, one.attempts, n.job(one.id).GetAttempts())
	}
	for state := jobDelayed; state <= jobExpired; state++ {
		require.ElementsMatch(n.t, byState[state], n.jobs(state), state)
	}
}

// TestQueueMatchesTheModel runs random operations, and compares the queue with the model.
func TestQueueMatchesTheModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		m := &model{fifo: rapid.Bool().Draw(r, "fifo"), deliveriesMax: rapid.SampledFrom([]int{0, 1, 3}).Draw(r, "deliveries"), clock: 1000}
		m.mostOf, m.pausedGroups = make(map[string]int), make(map[string]bool)
		settings := &flotillav1.QueueSettings{Fifo: m.fifo, DeliveriesMax: uint32(m.deliveriesMax), Visibility: durationpb.New(10 * time.Second)}
		if m.deliveriesMax > 0 {
			settings.DeadLetterQueue = "dead"
		}
		limit := func(r *rapid.T) {
			m.most, m.mostEach = rapid.SampledFrom([]int{0, 0, 2, 5}).Draw(r, "most"), 0
			if !m.fifo && m.most != 2 {
				m.mostEach = rapid.SampledFrom([]int{0, 1, 3}).Draw(r, "most of a group")
			}
			settings.InFlightMax, settings.GroupInFlightMax = uint32(m.most), uint32(m.mostEach)
		}
		limit(r)
		n := newNamespace(r, settings)
		configure, tracked := n.set, rapid.Bool().Draw(r, "tracked")
		if tracked {
			configure = n.track
		}
		configure(settings)
		var known []*modelMessage
		seconds := func(name string, most int) uint64 { return uint64(rapid.IntRange(0, most).Draw(r, name)) * 1000 }
		r.Repeat(map[string]func(*rapid.T){
			"send": func(r *rapid.T) {
				one := &modelMessage{group: rapid.SampledFrom(modelGroups()).Draw(r, "group")}
				message := &flotillav1.NewMessage{Group: one.group}
				if !m.fifo {
					one.priority = uint32(rapid.IntRange(0, 2).Draw(r, "priority"))
					delay := seconds("delay", 3)
					one.until = m.clock + delay
					message.Priority, message.Delay = one.priority, durationpb.New(time.Duration(delay)*time.Millisecond)
				}
				one.key = fmt.Sprint(len(known))
				if old := rapid.IntRange(-9, len(m.messages)-1).Draw(r, "replaces"); old >= 0 && m.messages[old].receipt == "" && m.messages[old].key != "" {
					one.key, one.moved, message.Replace = m.messages[old].key, true, true
					m.remove(m.messages[old], jobCanceled)
				}
				if message.GetReplace() || len(known)%2 == 0 {
					message.UniqueKey, message.UniqueUntil = one.key, flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN
				}
				one.key = message.GetUniqueKey()
				one.id = n.send(message)[0].GetId()
				n.Pass(r, 0)
				m.messages, known = append(m.messages, one), append(known, one)
			},
			"receive": func(r *rapid.T) {
				limit := rapid.IntRange(1, 5).Draw(r, "limit")
				could := m.available()
				got := m.receive(n, limit)
				require.Len(r, got, min(limit, m.left(could)), "a receive must return all messages that the limits allow")
				for _, received := range got {
					i := slices.IndexFunc(could, func(one *modelMessage) bool { return one.id == received.GetId() })
					require.GreaterOrEqual(r, i, 0, "the message was not available")
					one := could[i]
					require.EqualValues(r, one.failed+1, received.GetDeliveries())
					for _, other := range could {
						if m.full(other.group) {
							continue
						}
						require.False(r, other.receipt == "" && other.priority > one.priority, "a message with a higher priority was skipped")
						require.False(r, !one.moved && !other.moved && other.receipt == "" && other.failed == 0 && one.failed == 0 && other.group == one.group && other.priority == one.priority &&
							other.id < one.id && other.until == one.until, "an earlier message was skipped")
					}
					one.receipt, one.held, one.until = received.GetReceipt(), received.GetReceipt(), m.clock+10_000
					one.attempts++
				}
			},
			"cancel a running job": func(r *rapid.T) {
				if tracked && len(m.messages) > 0 {
					one := rapid.SampledFrom(m.messages).Draw(r, "message")
					do[*flotillav1.CancelMessageResponse](n, &flotillav1.CancelMessageRequest{Queue: "q", Id: one.id, Running: true})
					m.remove(one, jobCanceled)
					n.Pass(r, 0)
				}
			},
			"settle": func(r *rapid.T) {
				held := slices.DeleteFunc(slices.Clone(known), func(one *modelMessage) bool { return one.held == "" })
				if len(held) == 0 {
					return
				}
				one := rapid.SampledFrom(held).Draw(r, "message")
				valid := m.has(one) && one.receipt == one.held
				var results []*flotillav1.ReceiptResult
				switch rapid.SampledFrom([]string{"ack", "nack", "extend"}).Draw(r, "how") {
				case "ack":
					results = do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: []string{one.held}}).GetResults()
					if valid {
						m.remove(one, jobDone)
					}
				case "nack":
					delay, untried := seconds("delay", 3), rapid.Bool().Draw(r, "untried")
					results = do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{
						Queue: "q", Receipts: []string{one.held}, Untried: untried, Delay: durationpb.New(time.Duration(delay) * time.Millisecond),
					}).GetResults()
					if valid {
						m.fail(one, untried, m.clock+delay)
					}
				case "extend":
					results = do[*flotillav1.ExtendMessagesResponse](n, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: []string{one.held}}).GetResults()
					if valid {
						one.until = m.clock + 10_000
					}
				}
				require.Equal(r, valid, results[0].GetError() == nil, "%v", results[0].GetError())
			},
			"number": func(r *rapid.T) {
				if len(known) == 0 {
					return
				}
				one := rapid.SampledFrom(known).Draw(r, "message")
				delay := seconds("delay", 3)
				var err error
				cancels := m.fifo || rapid.Bool().Draw(r, "cancel")
				if cancels {
					err = n.cancel(one.id)
				} else {
					err = n.reschedule(one.id, time.Duration(delay)*time.Millisecond)
				}
				switch {
				case !m.has(one):
					require.ErrorIs(r, err, queue.ErrMessageNotFound)
				case one.receipt != "":
					require.ErrorIs(r, err, queue.ErrMessageInFlight)
				case cancels:
					require.NoError(r, err)
					m.remove(one, jobCanceled)
				default:
					require.NoError(r, err)
					one.until, one.moved = m.clock+delay, true
				}
				n.Pass(r, 0)
			},
			"limit": func(r *rapid.T) {
				limit(r)
				configure(settings)
				n.Pass(r, 0)
			},
			"pause": func(r *rapid.T) {
				pauses := rapid.IntRange(0, 2).Draw(r, "pauses") == 2
				group, was := rapid.Ptr(rapid.SampledFrom(modelGroups()), true).Draw(r, "group"), m.paused
				if group == nil {
					m.paused = pauses
				} else {
					was, m.pausedGroups[*group] = m.pausedGroups[*group], pauses
				}
				if pauses {
					require.Equal(r, was, n.pause(group).GetAlreadyPaused())
				} else {
					require.Equal(r, was, n.unpause(group))
				}
			},
			"override": func(r *rapid.T) {
				if group := rapid.SampledFrom(modelGroups()).Draw(r, "group"); !m.fifo {
					m.mostOf[group] = rapid.SampledFrom([]int{0, 1, 4}).Draw(r, "most")
					n.limit(group, uint32(m.mostOf[group]), 0)
				}
			},
			"pass": func(r *rapid.T) {
				passed := seconds("time", 6)
				m.pass(passed)
				n.Pass(r, passed)
			},
			"": func(r *rapid.T) {
				require.Equal(r, m.is(), n.is("q"))
				require.Equal(r, m.left(m.available()) > 0, n.awaits())
				require.Equal(r, m.groups(), n.listed(&flotillav1.ListGroupsRequest{}))
				if !m.fifo {
					peeked := do[*flotillav1.PeekMessagesResponse](n, &flotillav1.PeekMessagesRequest{Queue: "q", Limit: 100})
					require.Len(r, peeked.GetMessages(), min(100, len(m.available())), "pauses and limits hide nothing")
				}
				if tracked {
					m.requireJobs(n, known)
				}
			},
		})
		m.paused, m.pausedGroups = false, nil
		n.unpause(nil)
		for _, group := range modelGroups() {
			n.unpause(&group)
		}
		for len(m.messages) > 0 { // the queue must drain completely
			m.pass(10_000)
			n.Pass(r, 10_000)
			got := m.receive(n, 100)
			require.Len(r, got, m.left(m.available()))
			require.Zero(r, n.ack(got...))
			for _, received := range got {
				m.messages = slices.DeleteFunc(m.messages, func(one *modelMessage) bool { return one.id == received.GetId() })
			}
		}
		require.Equal(r, m.is(), n.is("q"))
		n.requireNothingLeft()
	})
}
