package config

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// versionsMax and versionsBytesMax limit the number and total size of a document's stored versions.
	versionsMax      = 1000
	versionsBytesMax = 64 << 20
)

// A doc is a transaction's view of a document.
type doc struct {
	tx   procedure.Tx
	name string
	*internalv1.ConfigState
}

func open(tx procedure.Tx, name string) *doc { return &doc{tx, name, readState(tx, name)} }

func (d *doc) save() {
	d.signal()
	procedure.WriteRow(d.tx, stateKey(d.name), d.ConfigState)
}

func (d *doc) signal() {
	d.tx.Signal(changed)
	d.tx.Signal(stateKey(d.name))
}

func publish(tx procedure.Tx, req *flotillav1.PublishConfigRequest) (*flotillav1.PublishConfigResponse, error) {
	d := open(tx, req.GetName())
	if err := cmp.Or(d.expect(req.ExpectedVersion, req.GetReplacesRollout()), d.requireAudience(req.GetIfRollout())); err != nil {
		return nil, err
	}
	if req.Schema != nil {
		d.setSchema(req.GetSchema())
	} else if err := d.wasChecked(req.GetCheckedSchema()); err != nil {
		return nil, err
	}
	version := d.add(&flotillav1.ConfigDocument{
		Body: req.GetBody(), Json: req.GetJson(), ContentType: req.GetContentType(), Comment: req.GetComment(), Author: req.GetAuthor(),
	}, cmp.Or(req.GetRollout(), d.keptRollout(req)))
	response := &flotillav1.PublishConfigResponse{Version: version}
	if !predatesWarnings(tx) {
		response.Warnings = req.GetWarnings()
	}
	return response, nil
}

func rollback(tx procedure.Tx, req *flotillav1.RollbackConfigRequest) (*flotillav1.RollbackConfigResponse, error) {
	d := open(tx, req.GetName())
	if err := d.expect(req.ExpectedVersion, req.GetReplacesRollout()); err != nil {
		return nil, err
	}
	if err := d.wasChecked(req.GetCheckedSchema()); err != nil {
		return nil, err
	}
	back := readDocument(tx, req.GetName(), req.GetVersion())
	if back == nil {
		return nil, ErrNotFound
	}
	tx.Rewrote(len(back.GetBody()))
	back.Aborted = false
	back.Name, back.Comment, back.Author, back.RollbackTo = "", req.GetComment(), req.GetAuthor(), req.GetVersion()
	return &flotillav1.RollbackConfigResponse{Version: d.add(back, d.keptRollout(req))}, nil
}

// keptRollout returns the audience (the set of clients) of the rollout that a request replaces, if the new version is to be
// served to that same audience. It returns nil if the new version is for all clients.
func (d *doc) keptRollout(req replacing) *flotillav1.Rollout {
	if !keepsAudience(req) || predatesKeptAudience(d.tx) {
		return nil
	}
	return d.GetRollout().GetRollout()
}

// expect returns an error if the newest version or the rollout that a request expects differs from the document's actual state.
func (d *doc) expect(version *uint64, rollout uint64) error {
	if version != nil && *version != d.GetNewest() {
		return ErrVersion.With(refusal.Metadata{"version": d.GetNewest()})
	}
	return d.requireRollout(rollout)
}

// requireRollout returns ErrRollout unless the given version is being rolled out. 0 requires that there is no rollout.
func (d *doc) requireRollout(version uint64) error {
	if is := d.GetRollout().GetRollout().GetVersion(); is != version {
		return ErrRollout.With(refusal.Metadata{"version": is})
	}
	return nil
}

// wasChecked rejects a body that was validated against a schema other than the current one (D3).
func (d *doc) wasChecked(schema uint64) error {
	if schema != d.GetSchemaSerial() {
		return errSchema.With(refusal.Metadata{"version": d.GetNewest()})
	}
	return nil
}

func (d *doc) setSchema(schema string) {
	if schema == "" {
		d.SchemaSerial = 0
		d.tx.DeleteRow(schemaKey(d.name))
		return
	}
	d.SchemaSerial = d.tx.NextToken()
	d.tx.SetRow(schemaKey(d.name), []byte(schema))
}

// add stores a new version and returns its number. The version is served to the rollout's audience, or to all
// clients if rollout is nil.
func (d *doc) add(version *flotillav1.ConfigDocument, rollout *flotillav1.Rollout) uint64 {
	if d.GetNewest() == 0 {
		deleted := max(deletedUpTo(d.tx), d.tx.LostUpTo())
		if d.tx.LostUpTo() != 0 {
			d.skipTo(deleted) // the gap shows that this is the first version
		}
		d.Newest, d.Oldest = deleted, deleted+1
	}
	d.skipTo(d.tx.LostUpTo())
	d.Newest++
	version.Serial, version.PublishTime = procedure.NewVersion(d.tx), procedure.Time(d.tx.TimeMS())
	former := d.GetCurrent()
	if replaced := d.GetRollout().GetRollout().GetVersion(); replaced != 0 {
		d.noteAborted(replaced)
	}

	if rollout == nil {
		d.serve(d.GetNewest(), version.GetSerial())
		d.Rollout = nil
	} else {
		rollout = proto.CloneOf(rollout)
		rollout.Version = d.GetNewest()
		seed := d.GetNewest()
		if d.GetRollout() != nil {
			seed = d.GetRollout().GetSeed()
		}
		d.Rollout = &internalv1.ConfigRollout{Rollout: rollout, Serial: version.GetSerial(), Seed: seed}
	}

	body := &internalv1.ConfigBody{Body: version.GetBody(), Json: version.GetJson()}
	version.Version, version.Body, version.Json = d.GetNewest(), nil, nil
	procedure.WriteRow(d.tx, versionKey(bodyRows, d.name, d.GetNewest()), body)
	procedure.WriteRow(d.tx, versionKey(versionRows, d.name, d.GetNewest()), version)
	d.Bytes += sizeOf(body)
	d.forgetOld(former)
	d.save()
	return d.GetNewest()
}

// skipTo makes sure that the next version has a higher number than the given one.
func (d *doc) skipTo(version uint64) {
	d.Gaps, d.Newest = d.gaps().Skip(d.GetNewest(), version), max(d.GetNewest(), version)
}

func (d *doc) gaps() procedure.Gaps { return d.GetGaps() }

// serve makes a version the current version for all clients.
func (d *doc) serve(version, serial uint64) {
	d.Former, d.Current, d.CurrentSerial = d.GetCurrent(), version, serial
}

// noteAborted marks a version whose rollout ended without being promoted.
func (d *doc) noteAborted(version uint64) {
	if info := readInfo(d.tx, d.name, version); info != nil {
		info.Name, info.Aborted = "", true
		procedure.WriteRow(d.tx, versionKey(versionRows, d.name, version), info)
	}
}

func sizeOf(body *internalv1.ConfigBody) uint64 {
	return uint64(len(body.GetBody()) + len(body.GetJson()))
}

// forgetOld deletes the oldest versions until the document is within the limits (D4). Its argument is the version that was
// current before this change. That version may have been kept beyond the limits because it was being served. If so, it is now
// deleted too.
func (d *doc) forgetOld(former uint64) {
	for d.GetOldest() < d.GetNewest() && (d.GetOldest() <= d.gaps().Back(d.GetNewest(), versionsMax) || d.GetBytes() > versionsBytesMax) {
		d.forget(d.GetOldest())
		d.Oldest = d.gaps().After(d.GetOldest())
	}
	d.Gaps = d.gaps().From(d.GetOldest() - 1)
	if former != 0 && former < d.GetOldest() {
		d.forget(former)
	}
}

// forget deletes a stored version, unless it is the document's current version.
func (d *doc) forget(version uint64) {
	body := procedure.ReadRow[internalv1.ConfigBody](d.tx, versionKey(bodyRows, d.name, version))
	if body == nil || version == d.GetCurrent() {
		return
	}
	d.Bytes -= min(sizeOf(body), d.GetBytes())
	d.tx.DeleteRow(versionKey(bodyRows, d.name, version))
	d.tx.DeleteRow(versionKey(versionRows, d.name, version))
}

func remove(tx procedure.Tx, req *flotillav1.DeleteConfigRequest) (*flotillav1.DeleteConfigResponse, error) {
	d := open(tx, req.GetName())
	if d.GetNewest() == 0 {
		return &flotillav1.DeleteConfigResponse{}, nil
	}
	current := d.GetCurrent()
	d.Current = 0
	for version := d.GetOldest(); version <= d.GetNewest(); version = d.gaps().After(version) {
		d.forget(version)
	}
	d.forget(current)
	tx.DeleteRow(schemaKey(d.name))
	noteDeleted(tx, d.GetNewest())
	d.signal()
	tx.DeleteRow(stateKey(d.name))
	return &flotillav1.DeleteConfigResponse{Deleted: true}, nil
}

// CheckNewDocument returns the error that a request's contents would get if its document did not exist. It lets a client validate a
// document offline. It fills in the request as a gateway does.
func CheckNewDocument(req *flotillav1.PublishConfigRequest) error {
	if err := fill(req, procedure.Filling{Caller: func() string { return "" }}); err != nil {
		return err
	}
	if err := checkPublish(req); err != nil {
		return err
	}
	return preflightPublish(req, nil)
}
