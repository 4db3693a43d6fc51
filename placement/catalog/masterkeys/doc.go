// Package masterkeys manages the keys that sign tokens, derive AWS access keys and encrypt stored secrets. The [Manager] rotates and
// retires them, wraps them with the root key, and adds them to cluster backups.
package masterkeys
