package child

import (
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
)

// SupervisorCommand is the subcommand that the program runs itself with. It is not for people.
const SupervisorCommand = "guard"

// Where the guard gets its requests, and reports: behind the standard files.
const (
	requestsFD = 3 + iota
	reportsFD
)

// NewSupervisorCommand returns the hidden command that runs a supervisor.
func NewSupervisorCommand() *cobra.Command {
	return &cobra.Command{
		Use: SupervisorCommand, Hidden: true, DisableFlagParsing: true, Args: cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, args []string) error {
			g, err := newSupervisor(args)
			if err != nil {
				return exit.Usage(err)
			}
			g.run()
			return nil
		},
	}
}

// A supervisor is the process between a command and the one that has it run, as for a lock that this
// one holds. It ends the command, with all that this has started, before others can have the lock,
// also when the holder was stopped or killed: each of its requests says for how long the command
// may run, and the end of the requests that the holder is gone. It is in a process group of its
// own, so that the terminal, or who stops the command, does not stop it.
type supervisor struct {
	args []string
	// group is the process group that the command belongs to; 0 is one of its own.
	group int
	grace time.Duration
	// until is for how long the command may run, on the monotonic clock.
	until time.Duration
	// command is its process, and asked says that it was asked to end.
	command  int
	signaled bool
	// remove is a directory that must not outlast the holder; "" if there is none.
	remove string
}

// forever is the time of a command that may run for as long as it likes. Signals are for it alone: a server knows what to
// do about its own processes. When it has ended by itself it may leave others behind; if it was asked to, they are ended.
const forever = time.Duration(math.MaxInt64)

func newSupervisor(args []string) (*supervisor, error) {
	if len(args) < 4 {
		return nil, errors.New("the program runs this itself, for commands that it has to end")
	}
	group, err := strconv.Atoi(args[0])
	grace, wrongGrace := time.ParseDuration(args[1])
	until, wrongUntil := time.ParseDuration(args[2])
	return &supervisor{args: args[3:], group: group, grace: grace, until: until}, errors.Join(err, wrongGrace, wrongUntil)
}

// run starts the command, and returns when all that it has started has ended.
func (g *supervisor) run() {
	// They are for others. To catch them, unlike to ignore them, leaves them as they are to the command.
	CatchSignals(append(Signals(), syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)...)
	for _, file := range []int{requestsFD, reportsFD} {
		syscall.CloseOnExec(file)
	}
	requests, reports := receiveRequests(), json.NewEncoder(os.NewFile(reportsFD, "reports"))
	send := func(r Report) { _ = reports.Encode(r) } // if the holder is gone nobody needs it
	adoptOrphans()
	runtime.LockOSThread() // the command is killed with the thread that has begun it: see endWithParent
	defer runtime.UnlockOSThread()
	var err error
	if g.command, err = g.start(); err != nil {
		send(notStarted(err))
		return
	}
	send(Report{Started: true, Process: g.command})
	end := g.watch(requests, reap(g.command))
	ReapExited() // or the holder would have them
	send(end)
}

// watch returns when all that the command has started has ended.
func (g *supervisor) watch(requests <-chan request, ended <-chan commandExit) Report {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		timer.Reset(g.left())
		select {
		case o, ok := <-requests:
			switch {
			case !ok:
				report := g.terminate(ended, false)
				_ = os.RemoveAll(g.remove) // there is nobody to report to
				return report
			case o.End:
				return g.terminate(ended, false)
			case o.Remove != "":
				g.remove = o.Remove
			case o.Signal != 0 && g.until == forever:
				g.signaled = g.signaled || o.Signal != syscall.SIGHUP // which often has a server read its settings anew
				signalAll([]int{g.command}, o.Signal)
			case o.Signal != 0:
				signalAll(descendants(), o.Signal)
			default:
				g.until = o.Until
			}
		case <-timer.C:
			if g.left() <= 0 {
				return g.terminate(ended, true)
			}
		case last := <-ended:
			if last.others && (g.until != forever || g.signaled) {
				KillDescendants(g.grace)
			}
			return Report{Status: last.status}
		}
	}
}

// terminate ends a command that runs.
func (g *supervisor) terminate(ended <-chan commandExit, late bool) Report {
	KillDescendants(g.grace)
	report := Report{Late: late}
	select {
	case last := <-ended:
		report.Status = last.status
	case <-time.After(killTimeout): // it cannot be ended
	}
	return report
}

// left is for how long the command may run still.
func (g *supervisor) left() time.Duration { return g.until - monotonic(time.Now()) }

// receiveRequests gives the holder's requests, and ends when the holder does.
func receiveRequests() <-chan request {
	requests := make(chan request)
	go func() {
		defer close(requests)
		for from := json.NewDecoder(os.NewFile(requestsFD, "requests")); ; {
			var o request
			if from.Decode(&o) != nil {
				return
			}
			requests <- o
		}
	}()
	return requests
}

func (g *supervisor) start() (pid int, err error) {
	cmd := exec.Command(g.args[0], g.args[1:]...) //nolint:gosec,noctx // it is what the user wants, and has its own end
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = endWithParent()
	cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Pgid = true, g.group
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	return cmd.Process.Pid, nil
}

// notStarted is told as shells do.
func notStarted(err error) Report {
	code := 126
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		code = 127
	}
	return Report{Failed: err.Error(), Code: code}
}

// commandExit is how a command has ended.
type commandExit struct {
	status syscall.WaitStatus
	// others says that it has left some behind.
	others bool
}

// reap takes notice of all children that end, or they would stay, and tells how the command did.
func reap(command int) <-chan commandExit {
	ended := make(chan commandExit, 1)
	go func() {
		for options := 0; ; {
			var status syscall.WaitStatus
			pid, err := syscall.Wait4(-1, &status, options, nil)
			switch {
			case errors.Is(err, syscall.EINTR):
			case err != nil:
				return
			case pid == command:
				ended <- commandExit{status: status, others: ReapExited()}
			}
		}
	}()
	return ended
}

// ReapExited takes notice of the children that have ended, and reports whether others run.
func ReapExited() (others bool) {
	for {
		pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
		if pid <= 0 && !errors.Is(err, syscall.EINTR) {
			return err == nil
		}
	}
}

const (
	// killTimeout is how long it is waited for processes that were killed: they do nothing more,
	// but may take a while to go.
	killTimeout = time.Second
	// pollMin and lookEveryMax bound the interval between checks for remaining processes. The guard must poll,
	// because it is notified only when its own children exit.
	pollMin, pollMax = 10 * time.Millisecond, 200 * time.Millisecond
)

// KillDescendants ends all that comes from this process, by force after the grace.
func KillDescendants(grace time.Duration) {
	look := time.NewTicker(pollMin)
	defer look.Stop()
	left := descendants()
	signalAll(left, syscall.SIGTERM)
	signalAll(left, syscall.SIGCONT)
	// Listing all processes is expensive, so the checks become rarer while a command takes its time.
	for began := time.Now(); len(left) > 0 && time.Since(began) < grace; left = descendants() {
		waited := time.Since(began)
		<-time.After(min(pollMin+waited/4, pollMax, grace-waited))
	}
	for until := time.Now().Add(killTimeout); len(left) > 0 && time.Now().Before(until); left = descendants() {
		signalAll(left, syscall.SIGKILL) // those too that were started meanwhile
		<-look.C
	}
}

func signalAll(processes []int, s syscall.Signal) {
	for _, pid := range processes {
		_ = syscall.Kill(pid, s) // it may have ended
	}
}

// A processEntry is a process as it is related to others.
type processEntry struct{ pid, parent int }

// descendantsOf are those of some processes that come from one of them, without that one.
func descendantsOf(ancestor int, all []processEntry) (pids []int) {
	children := make(map[int][]int)
	for _, r := range all {
		children[r.parent] = append(children[r.parent], r.pid)
	}
	pids = append(pids, children[ancestor]...)
	for i := 0; i < len(pids); i++ {
		pids = append(pids, children[pids[i]]...)
	}
	return pids
}
