package serve

import (
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
)

// groupFlags sorts the flags of `serve` or `dev` by topic for the help. Add each new flag to one of the lists.
func groupFlags(f *pflag.FlagSet) {
	cmdline.NodeFlags.Add(f, config.FileFlag, "data-dir", "node-name", "region", "roles", "stop-on-eof", "zone")
	cmdline.ClusterFlags.Add(f, "bootstrap", "bootstrap-expect", dataShardsFlag, "election-timeout", "first-operator-file", "hold-upgrade",
		"hot-shard-percent", "join", "join-timeout", "nodes", "plan", "replace-after", "replicas", "snapshot-bytes-per-second", "tenant")
	cmdline.AddressFlags.Add(f, "advertise-api", "advertise-etcd", "advertise-peer", "advertise-raft",
		"listen-api", "listen-etcd", "listen-ops", "listen-peer", "listen-raft", "listen-sqs")
	cmdline.TLSFlags.Add(f, "api-cert-file", "api-client-ca-file", "api-key-file", "cert-dir", "cluster-ca-file", "cluster-cert-file",
		"cluster-key-file", "etcd-cert-file", "etcd-client-ca-file", "etcd-key-file", "insecure", "join-secret-file", "ops-cert-file", "ops-key-file")
	cmdline.ProxyFlags.Add(f, "proxy-protocol-from", "proxy-protocol-ports", "trusted-proxies")
	cmdline.SignInFlags.Add(f, "allow-origins", "allow-private-issuers", "public-api-url", "public-ops-url")
	cmdline.ProtocolFlags.Add(f, "etcd-operators", "etcd-server-names", "etcd-watch-progress-interval", "listen-etcd-namespaces", "sqs-region")
	cmdline.PushFlags.Add(f, "push", "push-allow", "push-concurrency", "push-proxy")
	cmdline.StorageFlags.Add(f, acceptOlderCopyFlag, "cache-bytes", "credentials-dir", "disk-reserve-bytes", "encrypted-volumes", "lost-root-key", "root-key-file", "scrub-interval")
	cmdline.BackupFlags.Add(f, "backup-encrypt-to", "backup-every", "backup-keep-within", "backup-lock-for", "backup-rate", "backup-to")
	cmdline.LoggingFlags.Add(f, "access-log", "log-format", "log-level", "slow-operation")
}
