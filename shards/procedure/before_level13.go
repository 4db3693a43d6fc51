package procedure

// PredatesMergedSettings reports whether a request replaces all stored settings, including those that its sender does not know.
func PredatesMergedSettings(tx Tx) bool { return tx.Level() < 13 }

// predatesTimedVersions reports whether NewVersion returns plain tokens.
func predatesTimedVersions(tx Tx) bool { return tx.Level() < 13 }
