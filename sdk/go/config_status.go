package flotilla

import (
	"context"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// ConfigStatus summarizes the reports of a document's watchers. A watcher is targeted if it is served Version.
type ConfigStatus struct {
	// Version is the version being rolled out, or else the current version. It is 0 if no version is served.
	Version uint64
	// Rollout is the active rollout, if any.
	Rollout *Rollout
	// Confirmed, Rejected and Pending count the targeted watchers that use Version, that rejected it, and that have not reported on
	// it yet. Lost counts those that were sent a change and have been silent for 15 seconds since, for example because they crashed.
	Confirmed, Rejected, Pending, Lost int
	// PendingSubjects and LostSubjects have up to five subjects of such watchers.
	PendingSubjects, LostSubjects []string
	// Unknown counts the watchers that send no reports, and UnknownTargeted those among them that are targeted.
	Unknown, UnknownTargeted int
	// Versions lists the versions that connected watchers use, newest first.
	Versions []ConfigVersionUse
	// Rejections has up to 20 errors. Those of the newest version come first, and among them the most frequent.
	Rejections []ConfigRejection
	// MissingNodes has the nodes whose watchers are missing from the counts, numbered from 1, each with a reason.
	MissingNodes map[string]string
}

// Targeted returns the number of targeted watchers that send reports.
func (s *ConfigStatus) Targeted() int { return s.Confirmed + s.Rejected + s.Pending + s.Lost }

// ConfigVersionUse counts the watchers that use a version.
type ConfigVersionUse struct {
	// Version is 0 for watchers that use no version.
	Version uint64
	// Watchers is their number.
	Watchers int
}

// ConfigRejection counts the watchers that rejected a version with the same error.
type ConfigRejection struct {
	// Version is the rejected version.
	Version uint64
	// Error is the text that the watchers reported. It is empty if there are too many different errors to list.
	Error string
	// Watchers is their number, and Exited is how many of them have exited.
	Watchers, Exited int
	// Subjects has up to five of their subjects.
	Subjects []string
}

// Status returns which versions of a document its watchers use, and their errors. The document does not have to exist. The call
// takes a second if a node does not respond, and requires server version 0.6.0.
func (c *Configs) Status(ctx context.Context, name string) (*ConfigStatus, error) {
	r, err := readWithRetry(ctx, c.client, &flotillav1.GetConfigStatusRequest{Namespace: c.namespace, Name: name}, c.client.configs.GetConfigStatus)
	if err != nil {
		return nil, err
	}
	status := &ConfigStatus{
		Version: r.GetVersion(), Rollout: rolloutOf(r.GetRollout()),
		Confirmed: int(r.GetConfirmed()), Rejected: int(r.GetRejected()), Pending: int(r.GetPending()), Lost: int(r.GetLost()),
		PendingSubjects: r.GetPendingSubjects(), LostSubjects: r.GetLostSubjects(),
		Unknown: int(r.GetUnknown()), UnknownTargeted: int(r.GetUnknownTargeted()), MissingNodes: r.GetMissingNodes(),
	}
	for _, v := range r.GetVersions() {
		status.Versions = append(status.Versions, ConfigVersionUse{Version: v.GetVersion(), Watchers: int(v.GetWatchers())})
	}
	for _, e := range r.GetRejections() {
		status.Rejections = append(status.Rejections, ConfigRejection{
			Version: e.GetVersion(), Error: e.GetError(), Watchers: int(e.GetWatchers()), Exited: int(e.GetExited()), Subjects: e.GetSubjects(),
		})
	}
	return status, nil
}
