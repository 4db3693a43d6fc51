package procedure

// ReplaysReplacedSettings reports whether a request replaces all stored settings, including those that its sender does not know.
func ReplaysReplacedSettings(tx Tx) bool { return tx.Level() < 13 }
