package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestLockInfoIdentifiesTheHolder(t *testing.T) {
	t.Parallel()
	dev := process.Shared(t)
	ns := dev.Client(t).Namespace("default")
	host, err := os.Hostname()
	require.NoError(t, err)
	holder := func(name string) flotilla.LockClaim {
		var info *flotilla.LockInfo
		require.Eventually(t, func() bool {
			info, _ = ns.Locks.Get(t.Context(), name)
			return info != nil
		}, time.Minute, 10*time.Millisecond)
		require.Regexp(t, `^key:[\w-]+/\w+$`, info.Holders[0].Credential)
		return info.Holders[0]
	}

	_, err = ns.Locks.Acquire(t.Context(), "sdk", nil)
	require.NoError(t, err)
	require.Equal(t, flotilla.Process{Host: host, PID: os.Getpid(), Name: filepath.Base(os.Args[0])}, holder("sdk").Process)

	dev.Home.Launch(t, "election", "campaign", "cli", "--", "/bin/sleep", "1000")
	credential := holder("cli").Credential
	require.Regexp(t, regexp.QuoteMeta(host)+` +sleep\[\d+\] +`+credential, dev.Home.Run(t, "lock", "get", "cli").Stdout)

	dev.Home.Launch(t, "lock", "hidden", "--hide-process", "--", "sleep", "1000")
	require.Zero(t, holder("hidden").Process)
}
