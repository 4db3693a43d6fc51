package monitoring

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/ops/node/diagnosis"
)

func TestAlertsUseTheThresholdsOfTheStatusCommand(t *testing.T) {
	t.Parallel()
	expressions := make(map[string]string)
	for _, a := range alerts(t) {
		expressions[a.Alert] = strings.TrimSpace(a.Expr)
	}
	for name, threshold := range map[string]string{
		"FlotillaClockSkew":              fmt.Sprint("> ", clustertime.SkewMax.Seconds()),
		"FlotillaDiskNearlyFull":         fmt.Sprint("< ", diagnosis.DiskFreePercentMin/100.0),
		"FlotillaCertificateExpiresSoon": fmt.Sprintf("< %d * 86400", diagnosis.CertificateNotice/(24*time.Hour)),
		"FlotillaBackupTooOld": fmt.Sprintf("> %d * max by (cluster) (flotilla_backup_interval_seconds) + %v",
			diagnosis.BackupIntervalsMax, diagnosis.BackupGrace.Seconds()),
	} {
		require.True(t, strings.HasSuffix(expressions[name], threshold), "%s must end with %s", name, threshold)
	}
}
