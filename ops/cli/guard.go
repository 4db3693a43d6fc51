package cli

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
)

// guardCommand is the subcommand that the program runs itself with. It is not for people.
const guardCommand = "guard"

// Where the guard gets its orders, and reports: behind the standard files.
const (
	guardOrders = 3 + iota
	guardReports
)

func newGuardCommand() *cobra.Command {
	return &cobra.Command{
		Use: guardCommand, Hidden: true, DisableFlagParsing: true,
		RunE: func(_ *cobra.Command, args []string) error {
			g, err := newGuard(args)
			if err != nil {
				return usageError{err}
			}
			g.run()
			return nil
		},
	}
}

// A guard is the process between a command and the one that has it run, as for a lock that this
// one holds. It ends the command, with all that this has started, before others can have the lock,
// also when the holder was stopped or killed: each of its orders says for how long the command
// may run, and the end of the orders that the holder is gone. It is in a process group of its
// own, so that the terminal, or who stops the command, does not stop it.
type guard struct {
	args []string
	// group is the process group that the command belongs to; 0 is one of its own.
	group int
	grace time.Duration
	// until is for how long the command may run, on the monotonic clock.
	until time.Duration
	// command is its process, and asked says that it was asked to end.
	command int
	asked   bool
	// remove is a directory that must not outlast the holder; "" if there is none.
	remove string
}

// forever is the time of a command that may run for as long as it likes. Signals are for it alone: a server knows what to
// do about its own processes. When it has ended by itself it may leave others behind; if it was asked to, they are ended.
const forever = time.Duration(math.MaxInt64)

func newGuard(args []string) (*guard, error) {
	if len(args) < 4 {
		return nil, errors.New("the program runs this itself, for commands that it has to end")
	}
	group, err := strconv.Atoi(args[0])
	grace, wrongGrace := time.ParseDuration(args[1])
	until, wrongUntil := time.ParseDuration(args[2])
	return &guard{args: args[3:], group: group, grace: grace, until: until}, errors.Join(err, wrongGrace, wrongUntil)
}

// run starts the command, and returns when all that it has started has ended.
func (g *guard) run() {
	// They are for others. To catch them, unlike to ignore them, leaves them as they are to the command.
	catchSignals(append(commandSignals(), syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)...)
	for _, file := range []int{guardOrders, guardReports} {
		syscall.CloseOnExec(file)
	}
	orders, reports := receiveOrders(), json.NewEncoder(os.NewFile(guardReports, "reports"))
	tell := func(r report) { _ = reports.Encode(r) } // if the holder is gone nobody needs it
	adoptOrphans()
	runtime.LockOSThread() // the command is killed with the thread that has begun it: see endWithParent
	defer runtime.UnlockOSThread()
	var err error
	if g.command, err = g.start(); err != nil {
		tell(notStarted(err))
		return
	}
	tell(report{Started: true, Process: g.command})
	end := g.watch(orders, reap(g.command))
	reapEnded() // or the holder would have them
	tell(end)
}

// watch returns when all that the command has started has ended.
func (g *guard) watch(orders <-chan order, ended <-chan lastOf) report {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		timer.Reset(g.left())
		select {
		case o, ok := <-orders:
			switch {
			case !ok:
				told := g.end(ended, false)
				_ = os.RemoveAll(g.remove) // there is nobody to report to
				return told
			case o.End:
				return g.end(ended, false)
			case o.Remove != "":
				g.remove = o.Remove
			case o.Signal != 0 && g.until == forever:
				g.asked = g.asked || o.Signal != syscall.SIGHUP // which often has a server read its settings anew
				signalAll([]int{g.command}, o.Signal)
			case o.Signal != 0:
				signalAll(descendants(), o.Signal)
			default:
				g.until = o.Until
			}
		case <-timer.C:
			if g.left() <= 0 {
				return g.end(ended, true)
			}
		case last := <-ended:
			if last.others && (g.until != forever || g.asked) {
				endDescendants(g.grace)
			}
			return report{Status: last.status}
		}
	}
}

// end ends a command that runs.
func (g *guard) end(ended <-chan lastOf, late bool) report {
	endDescendants(g.grace)
	told := report{Late: late}
	select {
	case last := <-ended:
		told.Status = last.status
	case <-time.After(killedMax): // it cannot be ended
	}
	return told
}

// left is for how long the command may run still.
func (g *guard) left() time.Duration { return g.until - monotonic(time.Now()) }

// receiveOrders gives the holder's orders, and ends when the holder does.
func receiveOrders() <-chan order {
	orders := make(chan order)
	go func() {
		defer close(orders)
		for from := json.NewDecoder(os.NewFile(guardOrders, "orders")); ; {
			var o order
			if from.Decode(&o) != nil {
				return
			}
			orders <- o
		}
	}()
	return orders
}

func (g *guard) start() (pid int, err error) {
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
func notStarted(err error) report {
	code := 126
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		code = 127
	}
	return report{Failed: err.Error(), Code: code}
}

// lastOf is how a command has ended.
type lastOf struct {
	status syscall.WaitStatus
	// others says that it has left some behind.
	others bool
}

// reap takes notice of all children that end, or they would stay, and tells how the command did.
func reap(command int) <-chan lastOf {
	ended := make(chan lastOf, 1)
	go func() {
		for options := 0; ; {
			var status syscall.WaitStatus
			pid, err := syscall.Wait4(-1, &status, options, nil)
			switch {
			case errors.Is(err, syscall.EINTR):
			case err != nil:
				return
			case pid == command:
				ended <- lastOf{status: status, others: reapEnded()}
			}
		}
	}()
	return ended
}

// reapEnded takes notice of the children that have ended, and reports whether others run.
func reapEnded() (others bool) {
	for {
		pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
		if pid <= 0 && !errors.Is(err, syscall.EINTR) {
			return err == nil
		}
	}
}

const (
	// killedMax is how long it is waited for processes that were killed: they do nothing more,
	// but may take a while to go.
	killedMax = time.Second
	// lookEvery and lookEveryMax bound the interval between checks for remaining processes. The guard must poll,
	// because it is notified only when its own children exit.
	lookEvery, lookEveryMax = 10 * time.Millisecond, 200 * time.Millisecond
)

// endDescendants ends all that comes from this process, by force after the grace.
func endDescendants(grace time.Duration) {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	left := descendants()
	signalAll(left, syscall.SIGTERM)
	signalAll(left, syscall.SIGCONT)
	// Listing all processes is expensive, so the checks become rarer while a command takes its time.
	for began := time.Now(); len(left) > 0 && time.Since(began) < grace; left = descendants() {
		waited := time.Since(began)
		<-time.After(min(lookEvery+waited/4, lookEveryMax, grace-waited))
	}
	for until := time.Now().Add(killedMax); len(left) > 0 && time.Now().Before(until); left = descendants() {
		signalAll(left, syscall.SIGKILL) // those too that were started meanwhile
		<-look.C
	}
}

func signalAll(processes []int, s syscall.Signal) {
	for _, pid := range processes {
		_ = syscall.Kill(pid, s) // it may have ended
	}
}

// A relative is a process as it is related to others.
type relative struct{ pid, parent int }

// below are those of some processes that come from one of them, without that one.
func below(ancestor int, all []relative) (pids []int) {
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
