package mvcc

import flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"

// CheckWatch validates a request. It rejects an empty range, which could never have events.
func CheckWatch(req *flotillav1.WatchCreate, lim Limits) error {
	switch target := req.GetTarget().(type) {
	case *flotillav1.WatchCreate_Key:
		return checkKey(target.Key, lim)
	case *flotillav1.WatchCreate_Range:
		if err := checkKeyRange(target.Range, lim); err != nil {
			return InField("range", err)
		}
		if _, _, empty := Bounds(target.Range); empty {
			return &InvalidError{Field: "range", Message: "is empty: it ends before it starts"}
		}
		return nil
	}
	return &InvalidError{Field: "target", Message: "one of key and range must be set"}
}
