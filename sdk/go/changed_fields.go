package flotilla

import "google.golang.org/protobuf/proto"

// changedFields returns the names of the fields in which two messages of settings differ, for a request's update_fields.
func changedFields[M proto.Message](before, after M) (names []string) {
	old, changed := before.ProtoReflect(), after.ProtoReflect()
	fields := old.Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); !old.Get(field).Equal(changed.Get(field)) {
			names = append(names, string(field.Name()))
		}
	}
	return names
}

// allFields returns the names of all fields of a message of settings, for a request's update_fields.
func allFields(settings proto.Message) (names []string) {
	fields := settings.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		names = append(names, string(fields.Get(i).Name()))
	}
	return names
}
