package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMoveToAnotherClusterIsRejectedIfItWouldUndoARevocation(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		east, west := process.Dev(t), process.Dev(t)
		move := fmt.Sprintf("namespace move acme/default --to-ops-url %s --to-operator-token-file %s", west.Info.OpsURL, filepath.Join(west.DataDir, "operator.token"))
		operate(t, east, done, "tenant create acme")
		leaked := regexp.MustCompile(`flk_([a-z2-7]+)_`).FindStringSubmatch(operate(t, east, done, "key create --tenant acme --allow read"))[1]
		require.NotContains(t, operate(t, east, done, move+" --prepare"), "AWS")
		operate(t, west, done, "key create --tenant acme --allow read") // an extra API key at the destination does not block the move

		for change, want := range map[string]string{"key revoke --tenant acme " + leaked: leaked + " is revoked here", "tenant suspend acme": "suspended here"} {
			operate(t, east, done, change)
			require.Contains(t, operate(t, east, failed, move+" --without-keys"), want)
			operate(t, west, done, change)
		}
		operate(t, east, done, "tenant resume acme")
		operate(t, west, done, "tenant resume acme")

		suspends := connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
			return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
				if strings.Contains(fmt.Sprint(req.Any()), "SEND_STEP_BEGIN") {
					operate(t, east, done, "tenant suspend acme")
				}
				return next(ctx, req)
			}
		})
		_, err := (&backup.Move{Tenant: "acme", Namespace: "default", From: adminOf(t, east, suspends), To: adminOf(t, west)}).Run(t.Context())
		require.ErrorContains(t, err, "suspended here", "it was suspended during the copy")
		operate(t, east, done, "tenant resume acme")
		operate(t, east, done, move)
	})
}

func TestMoveToAnotherClusterWarnsThatAWSAccessKeysStopWorking(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		east, west := process.Dev(t), process.Dev(t)
		operate(t, east, done, "tenant create acme")
		operate(t, east, done, "key create --tenant acme --aws")
		move := fmt.Sprintf("namespace move acme/default --to-ops-url %s --to-operator-token-file %s", west.Info.OpsURL, filepath.Join(west.DataDir, "operator.token"))
		for _, command := range []string{move + " --prepare", move} {
			require.Contains(t, operate(t, east, done, command), "AWS access keys of acme do not work in the other cluster")
		}
	})
}
