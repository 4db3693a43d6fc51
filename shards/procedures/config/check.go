package config

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	nameBytesMax    = 256
	typeBytesMax    = 256
	bodyBytesMax    = 1 << 20
	schemaBytesMax  = 64 << 10
	commentBytesMax = 1 << 10
	subjectBytesMax = 1 << 10
	watcherBytesMax = 64
	labelsMax       = 16
	labelBytesMax   = 256
	namesMax        = 100
	listMax         = 1000
	historyDefault  = 100
)

var (
	// ErrNotFound means that the document or version does not exist.
	ErrNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_CONFIG_NOT_FOUND, Code: codes.NotFound,
		Message: "there is no configuration document with this name and version", Advice: "see `flotilla config list` and `flotilla config history`",
	})
	// ErrVersion rejects a new version if the document's newest version is not the version that the author expected.
	ErrVersion = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.Aborted, HTTPStatus: 412,
		Message: "another version of the document was published concurrently", Advice: "nothing was published; read the latest version, reapply your change, and try again",
	})
	// errSchema rejects a body that the gateway validated against a schema that has since been replaced. For example, an earlier
	// operation in the same transaction may have changed the schema.
	errSchema = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.Aborted, HTTPStatus: 412,
		Message: "the document's schema has changed since the body was checked",
		Advice:  "nothing was published; try again, and if the same transaction changes the schema, include the new schema in each operation on the document",
	})
	// ErrRollout rejects a request that expects a different rollout from the one that is in progress.
	ErrRollout = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_ROLLOUT_DIFFERS, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the request does not match the document's current rollout",
		Advice:  "nothing was changed; promote, abort or specify the version being rolled out, which is in the error's metadata (0 means none)",
	})
)

func checkNamed[R named](req R) error {
	return procedure.CheckName("name", req.GetName(), nameBytesMax)
}

func checkMeaning(req *flotillav1.PublishConfigRequest) error {
	return procedure.CheckSize("config_json_bytes_max", len(req.GetJson()), 2*bodyBytesMax, "this is the document's size as JSON: split it, or use fewer aliases")
}

func checkPublish(req *flotillav1.PublishConfigRequest) error {
	return cmp.Or(
		checkNamed(req),
		procedure.CheckSize("config_body_bytes_max", len(req.GetBody()), bodyBytesMax, "split the document"),
		procedure.CheckSize("config_schema_bytes_max", len(req.GetSchema()), schemaBytesMax, "remove unnecessary parts of the schema, such as descriptions"),
		checkMeaning(req),
		checkComment(req.GetComment()),
		checkRollout(req.GetRollout()),
		checkLabels("if_rollout.labels", req.GetIfRollout().GetLabels()),
		procedure.Require(!req.GetPromote() || req.GetRollout() == nil, "promote", "cannot be combined with a rollout"),
	)
}

func checkComment(comment string) error {
	return procedure.Require(len(comment) <= commentBytesMax, "comment", "must be at most %d bytes", commentBytesMax)
}

func checkRollout(r *flotillav1.Rollout) error {
	// The comparisons for the percentage are written so that they also reject NaN.
	return cmp.Or(
		procedure.Require(r.GetPercent() >= 0 && r.GetPercent() <= 100, "rollout.percent", "must be 0 to 100"),
		checkLabels("rollout.labels", r.GetLabels()),
	)
}

func checkLabels(field string, labels map[string]string) error {
	if len(labels) > labelsMax {
		return mvcc.Invalid(field, "must have at most %d entries", labelsMax)
	}
	for name, value := range labels { //tidy:order because all invalid labels give the same error
		if name == "" || len(name) > labelBytesMax || len(value) > labelBytesMax {
			return mvcc.Invalid(field, "must have names of 1 to %d bytes, and values of at most %d bytes", labelBytesMax, labelBytesMax)
		}
	}
	return nil
}

func checkRollback(req *flotillav1.RollbackConfigRequest) error {
	return cmp.Or(procedure.Require(req.GetVersion() != 0, "version", "must be set"), checkComment(req.GetComment()), checkNamed(req))
}

func checkSetRollout(req *flotillav1.SetRolloutRequest) error {
	return cmp.Or(
		checkNamed(req),
		procedure.Require(req.GetRollout().GetVersion() != 0, "rollout.version", "must be the version that is being rolled out"),
		checkRollout(req.GetRollout()),
		checkLabels("if_rollout.labels", req.GetIfRollout().GetLabels()),
	)
}

func checkEndRollout(req *flotillav1.EndRolloutRequest) error {
	return cmp.Or(procedure.Require(req.GetVersion() != 0, "version", "must be the version that is being rolled out"), checkNamed(req))
}

func checkFetch(req *flotillav1.FetchConfigsRequest) error {
	n := len(req.GetNames())
	if n == 0 || n > namesMax {
		return mvcc.Invalid("names", "must have 1 to %d elements", namesMax)
	}
	for i, name := range req.GetNames() {
		if err := procedure.CheckName(fmt.Sprintf("names[%d]", i), name, nameBytesMax); err != nil {
			return err
		}
	}
	return cmp.Or(
		procedure.Require(len(req.GetKnownSerials()) <= n, "known_serials", "must have no more elements than there are names"),
		procedure.Require(len(req.GetSubject()) <= subjectBytesMax, "subject", "must be at most %d bytes", subjectBytesMax),
		procedure.CheckWait(req),
		checkLabels("labels", req.GetLabels()),
		checkReports(req),
	)
}

func checkReports(req *flotillav1.FetchConfigsRequest) error {
	reports := req.GetReports()
	for i, report := range reports {
		repeated := slices.ContainsFunc(reports[:i], func(r *flotillav1.ConfigReport) bool { return r.GetName() == report.GetName() })
		if repeated || !slices.Contains(req.GetNames(), report.GetName()) {
			return mvcc.Invalid(fmt.Sprintf("reports[%d].name", i), "must be among the names, and have only one report")
		}
	}
	return cmp.Or(
		procedure.Require(len(req.GetWatcherId()) <= watcherBytesMax, "watcher_id", "must be at most %d bytes", watcherBytesMax),
		procedure.Require(req.GetWatcherId() != "" || len(reports) == 0 && !req.GetStopped(), "watcher_id", "is required with reports and stopped"),
		procedure.Require(!req.GetStopped() || req.GetWait().AsDuration() == 0, "stopped", "cannot be combined with wait"),
	)
}

func checkList(req *flotillav1.ListConfigsRequest) error {
	return cmp.Or(procedure.CheckPrefix(req, nameBytesMax), checkLimit(req.GetLimit()))
}

func checkLimit(limit uint32) error {
	return procedure.Require(limit <= listMax, "limit", "must be at most %d", listMax)
}

func checkHistory(req *flotillav1.ListConfigVersionsRequest) error {
	return cmp.Or(checkLimit(req.GetLimit()), checkNamed(req))
}
