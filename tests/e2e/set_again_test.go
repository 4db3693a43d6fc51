package e2e

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestSetChangesOnlyTheGivenFlags(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		ctx, ns := t.Context(), dev.Client(t).Namespace("default")
		run := func(commands ...string) {
			for _, command := range commands {
				operate(t, dev, done, command)
			}
		}

		trigger := func() flotilla.TriggerSettings { return succeeds(ns.Triggers.Get(ctx, "t"))(t).Settings }
		run("trigger set t a/ q --kinds expire", "trigger set t b/ q --include-values")
		require.Equal(t, flotilla.TriggerSettings{Prefix: "b/", Queue: "q", Kinds: []flotilla.ChangeKind{flotilla.ChangeExpire}, IncludeValues: true}, trigger())
		run("trigger set t b/ q --kinds= --include-values=false")
		require.Equal(t, flotilla.TriggerSettings{Prefix: "b/", Queue: "q"}, trigger())

		group := func() flotilla.WorkGroupSettings { return succeeds(ns.WorkGroups.Get(ctx, "g"))(t).Settings }
		run("workgroup set g --partitions 4 --grace 1m", "workgroup set g --progress-within 5m")
		require.Equal(t, flotilla.WorkGroupSettings{Partitions: 4, Grace: time.Minute, ProgressWithin: 5 * time.Minute}, group())
		require.NoError(t, ns.WorkGroups.Update(ctx, "g", func(s *flotilla.WorkGroupSettings) {
			run("workgroup set g --grace 0") // between the read and the write
			s.Partitions = 8
		}))
		require.Equal(t, flotilla.WorkGroupSettings{Partitions: 8, ProgressWithin: 5 * time.Minute}, group())

		services := func() (all []flotilla.ServiceSettings) {
			for s, err := range ns.Registry.Services(ctx, "") {
				require.NoError(t, err)
				all = append(all, s.Settings)
			}
			return all
		}
		run("service set s --keep-for 5m", "service set s --keep-percent 37")
		require.Equal(t, []flotilla.ServiceSettings{{KeepPercent: 37, KeepFor: 5 * time.Minute}}, services())
		run("service set s --keep-percent 0", "service set s --keep-for 0")
		require.Empty(t, services())

		run("push set p "+newPushReceiver(t, nil).url+" --timeout 5m --concurrency 3", "push set p --timeout 0")
		target := succeeds(ns.PushTargets.Get(ctx, "p"))(t).Settings
		require.Equal(t, []any{30 * time.Second, 3}, []any{target.Timeout, target.Concurrency})

		run("namespace create shop")
		inContext := func(args ...string) string {
			result := dev.Home.Run(t, args...)
			require.Zero(t, result.Code, result.Stderr)
			return result.Stdout
		}
		inContext("context", "set", "c", "--api-url", dev.Info.APIURL, "--api-token-file", "missing", "--namespace", "shop")
		inContext("context", "set", "c", "--api-key", dev.Info.APIKey)
		inContext("kv", "put", "where", "shop", "--context", "c")
		inContext("context", "set", "c", "--namespace=")
		inContext("kv", "put", "where", "default", "--context", "c")
		require.Contains(t, inContext("kv", "get", "where", "--context", "c", "--namespace", "shop"), "shop")
	})
}

func TestSettingAPushTargetEndsOnlyThePauseOfARevokedCredential(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		r, u := newPushReceiver(t, nil), newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		loseOwner := func() {
			key := succeeds(u.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{}))(t)
			newPushUser(t, dev.Info.APIURL, key.GetSecret(), "").set(&flotillav1.PushSettings{Url: r.url})
			succeeds(u.RevokeAPIKey(t.Context(), &flotillav1.RevokeAPIKeyRequest{Id: key.GetApiKey().GetId()}))(t)
			r.quiet(t)
			u.requirePaused(r, pausedAsRevoked)
		}
		loseOwner()
		require.NotContains(t, operate(t, dev, done, "push set q "+r.url), "nothing is delivered")
		require.Equal(t, "held", r.next(t).Body)

		loseOwner()
		require.Contains(t, operate(t, dev, done, "push set q --timeout 1m"), "nothing is delivered", "the URL is not confirmed")
		u.set(&flotillav1.PushSettings{Url: r.url})
		u.requirePaused(r, flotillav1.PushPauseReason_PUSH_PAUSE_REASON_REQUESTED)
	})
}

func TestSchedulesFollowTheTimeZoneRulesOfAnUpgradedServer(t *testing.T) {
	t.Parallel()
	zones := t.TempDir()
	setOffset := func(hours uint32) { // writes a TZif file without transitions
		file := append([]byte("TZif"+strings.Repeat("\x00", 32)), 0, 0, 0, 1, 0, 0, 0, 4)
		file = append(binary.BigEndian.AppendUint32(file, hours*3600), "\x00\x00TST\x00"...)
		require.NoError(t, os.WriteFile(filepath.Join(zones, "Test"), file, 0o600))
	}
	setOffset(1)
	dev := process.NewHome(t).With("ZONEINFO="+zones).Dev(t, filepath.Join(t.TempDir(), "data"))
	for _, name := range []string{"active", "paused"} {
		next := succeeds(dev.Client(t).Namespace("default").Schedules.Put(t.Context(), flotilla.Schedule{
			Name: name, Cron: "0 12 29 2 *", Zone: "Test", Queue: "q", Paused: name == "paused",
		}))(t)
		require.Equal(t, 11, next.UTC().Hour())
	}
	dev.Stop(t)
	setOffset(3)
	dev.Start(t)
	schedules := dev.Client(t).Namespace("default").Schedules
	for _, name := range []string{"active", "paused"} {
		require.Eventually(t, func() bool {
			s, err := schedules.Get(t.Context(), name, 2)
			return err == nil && s.Next[0].UTC().Hour() == 9 && s.Next[1].UTC().Hour() == 9
		}, time.Minute, 100*time.Millisecond)
	}
}
