package diagnosis

import "time"

// The node's log, debug bundles and the alert rules use these thresholds too, along with clustertime.SkewMax. A test in
// tests/monitoring compares them with ops/deploy/monitoring/alerts.yaml.
const (
	// CertificateNotice is how long before its expiry a certificate is reported. A tool that renews certificates 30 days ahead can
	// act first.
	CertificateNotice = 21 * day
	// DiskFreePercentMin is the least usable space, above the reserve, that a healthy disk has.
	DiskFreePercentMin = 10
	// BackupIntervalsMax and BackupGrace give the greatest age of the last backup: that many intervals, plus the time to take one.
	BackupIntervalsMax = 2
	BackupGrace        = 10 * time.Minute
)
