package procedure

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// MergeSettings returns the settings to store for a request, so that a client cannot clear a setting that it does not know.
//
// If the request lists field names (update_fields), only those fields are taken from given. Otherwise, the request replaces the
// fields with numbers up to original, which every client knows, and each later field that it sets. Never raise original: a client
// clears a later field by listing it. The result may share data with both arguments, and may need to be validated again.
func MergeSettings[M proto.Message](tx Tx, stored, given M, names []string, original protoreflect.FieldNumber) M {
	from, wanted := stored.ProtoReflect(), given.ProtoReflect()
	if PredatesMergedSettings(tx) || !from.IsValid() {
		return given
	}
	merged, fields := wanted.New(), wanted.Descriptor().Fields()
	for i := range fields.Len() {
		field, source := fields.Get(i), from
		if slices.Contains(names, string(field.Name())) || len(names) == 0 && (field.Number() <= original || wanted.Has(field)) {
			source = wanted
		}
		if source.Has(field) {
			merged.Set(field, source.Get(field))
		}
	}
	return typed[M](merged.Interface())
}
