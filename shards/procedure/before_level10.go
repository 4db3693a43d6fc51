package procedure

// replaysUnlimitedText reports whether optional text is stored even if it exceeds the storage quota.
func replaysUnlimitedText(tx Tx) bool { return tx.Level() < 10 }
