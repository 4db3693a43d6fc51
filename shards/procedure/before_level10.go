package procedure

// predatesTextQuota reports whether optional text is stored even if it exceeds the storage quota.
func predatesTextQuota(tx Tx) bool { return tx.Level() < 10 }
