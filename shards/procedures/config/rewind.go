package config

import (
	"cmp"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// issued implements procedure.Rewind.Issued. It returns the document's newest version number, followed by the serial numbers of
// its current version and of its rollout.
func issued(rows procedure.Reader, key []byte) (numbers []uint64, skipTo []byte) {
	if key[0] != stateRows && key[0] != deletedRow {
		// Only state rows and deletedRow hold issued numbers, so tell the rewind to skip all other rows. It also skips deletedRow
		// here, which is listed as Rewind.First and has therefore been reconciled already.
		return nil, []byte{deletedRow + 1}
	}
	state := procedure.ReadRow[internalv1.ConfigState](rows, key)
	return []uint64{state.GetNewest(), state.GetCurrentSerial(), state.GetRollout().GetSerial()}, nil
}

// reconcile implements procedure.Rewind.Reconcile. If a document was changed or deleted after the rewind point, its rewound
// content is published again, under a version number that is higher than any that the document has ever had.
func reconcile(tx procedure.Tx, key []byte, live []uint64) {
	newest := deletedUpTo(tx)
	if len(live) > 0 {
		newest = live[0]
	}
	switch d := open(tx, string(key[1:])); {
	case key[0] == deletedRow, d.GetNewest() == 0:
		noteDeleted(tx, newest)
	case d.GetNewest() <= newest:
		d.republishAbove(newest)
	}
}

// republishAbove publishes the current version and the version that is being rolled out again, with version numbers above the
// given number. Each client is served the same body as before.
func (d *doc) republishAbove(newest uint64) {
	former, rollout := d.GetFormer(), d.GetRollout()
	current, staged := d.copyOf(d.GetCurrent()), d.copyOf(rollout.GetRollout().GetVersion())
	if procedure.PredatesGaps(d.tx) {
		d.skipWithoutGap(newest)
	} else {
		d.skipTo(newest)
	}
	d.Rollout = nil
	if current != nil {
		d.add(current, nil)
	}
	if staged != nil {
		d.add(staged, rollout.GetRollout())
		d.Rollout.Seed = rollout.GetSeed()
	}
	if cmp.Or(current, staged) == nil {
		d.Newest++
	}
	d.Former = former
	d.save()
}

// copyOf returns a copy of a stored version, with a comment saying that a rewind restored it. It returns nil if the version is
// not stored.
func (d *doc) copyOf(version uint64) *flotillav1.ConfigDocument {
	document := readDocument(d.tx, d.name, version)
	if document != nil {
		document.Name, document.Comment, document.RollbackTo = "", "restored by a rewind", version
	}
	return document
}
