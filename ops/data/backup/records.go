package backup

import (
	"slices"
)

// The data that belongs to no tenant backup has a folder of its own, which the cluster set names:
//
//	_records.20261220T114231Z/history-000001.zst   the audit log and usage, from ClusterBackupService.ReadRecords
//	                          part-000001.zst      the other records, such as sessions
//	                          part-000002.zst      the last part: the state from ClusterBackupService.ExportCluster
//	                          manifest.json        the mark for the next incremental backup
//
// The folder is chained, verified, locked and pruned like a namespace backup. Older releases restore the set without it.
//
// F3: unencrypted master keys and sessions are requested only if the files are encrypted. Other backups have the master keys only
// if a root key encrypts them. They are never in a manifest.

// recordsName is the folder prefix of a cluster's records. It is not a valid tenant name.
const recordsName = "_records"

// IsRecords reports whether this is the backup of a cluster's records, which is part of a cluster backup.
func (m *Manifest) IsRecords() bool { return m.Tenant == recordsName }

// An Omission is something that a restore in another cluster does not bring back.
type Omission string

// The omissions. Their values are stored in manifests.
const (
	OmitsOperators     Omission = "operators"
	OmitsAWSAccessKeys Omission = "aws-access-keys"
	OmitsPushSecrets   Omission = "push-secrets"
	OmitsSSOSecrets    Omission = "sso-secrets"
	OmitsSessions      Omission = "sessions"
	OmitsAuditLog      Omission = "audit-log"
	OmitsUsage         Omission = "usage"
	OmitsEtcdRoles     Omission = "unassigned-etcd-roles"
	OmitsDeletedUsage  Omission = "usage-of-deleted-namespaces"
)

// Describe says what is missing, and what users must do about it after a restore.
func (o Omission) Describe() string {
	switch o {
	case OmitsOperators:
		return "operator credentials, and the operators' single sign-on provider"
	case OmitsAWSAccessKeys:
		return "AWS access keys: SQS clients are rejected until their keys are rotated with 'flotilla key rotate --aws'"
	case OmitsPushSecrets:
		return "signing secrets and secret headers of push targets: supply them again with 'flotilla push set'"
	case OmitsSSOSecrets:
		return "single sign-on client secrets: nobody can sign in until they are supplied again with 'flotilla sso set'"
	case OmitsSessions:
		return "single sign-on sessions: people must sign in again"
	case OmitsAuditLog:
		return "the audit log"
	case OmitsUsage:
		return "usage and bills, and the last-use times of API keys"
	case OmitsEtcdRoles:
		return "etcd roles that no user has"
	case OmitsDeletedUsage:
		return "the storage usage of recently deleted namespaces on shards that were unavailable"
	default: // from a newer version
		return string(o)
	}
}

// Omissions lists what a tenant or cluster backup lacks for a restore in another cluster, provided that this has its RootKey.
func (m *Manifest) Omissions() []Omission {
	switch {
	case !m.IsSet() || m.IsRecords():
		return nil
	case m.Tenant != "":
		return tenantOmissions()
	case m.Records == "":
		return m.omissionsWithoutRecords()
	case m.RootKey != "":
		return slices.DeleteFunc(slices.Clone(m.Omitted), Omission.NeedsMasterKey)
	default:
		return m.Omitted
	}
}

// NeedsMasterKey reports whether the data is in the backup, but cannot be used without a master key.
func (o Omission) NeedsMasterKey() bool {
	return o == OmitsAWSAccessKeys || o == OmitsPushSecrets || o == OmitsSSOSecrets
}

func tenantOmissions() []Omission {
	return []Omission{OmitsAWSAccessKeys, OmitsPushSecrets, OmitsSSOSecrets, OmitsSessions, OmitsAuditLog, OmitsUsage}
}

// omissionsWithoutRecords lists what a cluster set lacks without the folder of its records.
func (m *Manifest) omissionsWithoutRecords() (list []Omission) {
	if slices.Contains(m.Omitted, OmitsOperators) {
		list = append(list, OmitsOperators)
	}
	return append(append(list, tenantOmissions()...), OmitsEtcdRoles)
}
