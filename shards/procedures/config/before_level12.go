package config

// skipWithoutGap is skipTo without procedure.Gaps. The skipped version numbers count toward versionsMax, as if they were stored
// versions. This keeps every loop over the range of versions bounded.
func (d *doc) skipWithoutGap(newest uint64) {
	oldest := max(d.GetOldest(), newest+2-min(newest+2, versionsMax))
	for version := d.GetOldest(); version < min(oldest, d.GetNewest()+1); version = d.gaps().After(version) {
		d.forget(version)
	}
	d.Oldest, d.Newest = oldest, newest
}
