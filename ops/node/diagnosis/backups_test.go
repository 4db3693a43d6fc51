package diagnosis_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/node/diagnosis"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestBackupProblems(t *testing.T) {
	t.Parallel()
	type health = internalv1.BackupHealth
	for name, test := range map[string]struct {
		leader, other *health
		problems      string
	}{
		"recent backup":               {&health{AgeMs: 1000}, &health{}, ""},
		"first backup has just begun": {&health{AgeMs: -1, WaitingMs: 5000, StalledMs: 5000}, &health{}, ""},
		"first backup hangs":          {&health{AgeMs: -1, WaitingMs: 20_000}, &health{}, "backup_missing a"},
		"late backup makes progress":  {&health{AgeMs: 200_000, StalledMs: 1000}, &health{}, ""},
		"late backup hangs":           {&health{AgeMs: 200_000, StalledMs: 60_000}, &health{}, "backup_overdue a"},
		"slow backup is not late":     {&health{AgeMs: 100_000, StalledMs: 40_000}, &health{}, ""},
		"unmounted":                   {&health{Failing: true, LocationLost: true}, &health{}, "backup_location_lost a"},
		"prune fails":                 {&health{PruneFailing: true}, &health{}, "backup_prune_failing a"},
		"former leader":               {&health{}, &health{PruneFailing: true, LocationLost: true, WaitingMs: 20_000}, ""},
		"one node lacks the key":      {&health{Encrypted: true}, &health{LacksKeys: true}, "backup_key_not_configured b"},
		"every node has the key":      {&health{Encrypted: true}, &health{Encrypted: true}, ""},
		"no node encrypts":            {&health{LacksKeys: true}, &health{LacksKeys: true}, ""},
	} {
		s := healthy(3)
		test.leader.Responsible, test.leader.IntervalMs = true, 60_000
		s.health("a").Backup, s.health("b").Backup, s.health("c").Backup = test.leader, test.other, &health{}
		var problems []string
		for _, p := range diagnosis.Diagnose(s.Survey).GetProblems() {
			problems = append(append(problems, p.GetKind()), p.GetNodes()...)
		}
		require.Equal(t, test.problems, strings.Join(problems, " "), name)
	}
}

func TestSecretsThatBackupsCannotRestoreAreNamed(t *testing.T) {
	t.Parallel()
	s := healthy(1)
	require.Empty(t, diagnosis.Diagnose(s.Survey).GetProblems())
	s.Directory.Cluster.BackupLacksPairKey = true
	problems := diagnosis.Diagnose(s.Survey).GetProblems()
	require.Len(t, problems, 1)
	require.Equal(t, "backup_lacks_secrets", problems[0].GetKind())
	require.Equal(t, "the last cluster backup cannot restore AWS access keys", problems[0].GetSummary())
}
