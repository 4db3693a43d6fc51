// Package heapsize estimates the heap memory that a value keeps alive.
//
// The estimate follows the value's pointers by reflection, so it stays correct when a type gains a field. The size of an encoded
// record would be a poor substitute, because a decoded record can be many times larger.
package heapsize

import (
	"math/bits"
	"reflect"
	"time"

	"google.golang.org/protobuf/runtime/protoimpl"
)

// Of returns the bytes that are reachable from a value, including the copy that an interface holds. No other goroutine may modify
// the value meanwhile. A string or slice is assumed not to be part of a larger allocation.
func Of(value any) int {
	w := walk{seen: make(map[uintptr]bool)}
	return w.behind(reflect.ValueOf(&value).Elem())
}

// walk remembers the pointers that it has followed, so that shared objects count once and cycles end.
type walk struct{ seen map[uintptr]bool }

// behind returns the bytes that v refers to, without v itself.
func (w walk) behind(v reflect.Value) (bytes int) {
	switch v.Kind() {
	case reflect.String:
		return allocated(v.Len())
	case reflect.Pointer:
		if v.IsNil() || w.seen[v.Pointer()] {
			return 0
		}
		w.seen[v.Pointer()] = true
		return w.object(v.Elem())
	case reflect.Interface:
		if v.IsNil() {
			return 0
		}
		if v.Elem().Kind() == reflect.Pointer {
			return w.behind(v.Elem())
		}
		return w.object(v.Elem())
	case reflect.Struct:
		// These types point to data that the whole process shares.
		if t := v.Type(); t == reflect.TypeFor[time.Time]() || t == reflect.TypeFor[protoimpl.MessageState]() {
			return 0
		}
		for i := range v.NumField() { //nolint:modernize // Value.Fields also builds a description of each field, which is slower
			bytes += w.behind(v.Field(i))
		}
	case reflect.Slice:
		return allocated(v.Cap()*int(v.Type().Elem().Size())) + w.elements(v)
	case reflect.Array:
		return w.elements(v)
	case reflect.Map:
		bytes = table(v)
		for it := v.MapRange(); it.Next(); {
			bytes += w.behind(it.Key()) + w.behind(it.Value())
		}
	default:
	}
	return bytes
}

// object returns the bytes of a separately allocated value, and of everything that it refers to.
func (w walk) object(v reflect.Value) int { return allocated(int(v.Type().Size())) + w.behind(v) }

func (w walk) elements(v reflect.Value) (bytes int) {
	if v.Type().Elem().Kind() <= reflect.Complex128 { // booleans and numbers refer to nothing
		return 0
	}
	for i := range v.Len() {
		bytes += w.behind(v.Index(i))
	}
	return bytes
}

// table returns the size of a map's hash table. The number of slots is a power of two, and at most 7/8 of them are used unless
// there are only eight. Each slot has a control byte.
func table(m reflect.Value) int {
	if m.IsNil() {
		return 0
	}
	const header = 48
	slots := 8
	if m.Len() > slots {
		slots = 1 << bits.Len(uint(m.Len()*8/7))
	}
	return header + allocated(slots*int(1+m.Type().Key().Size()+m.Type().Elem().Size()))
}

// allocated rounds a size up roughly as the allocator does, which has about eight size classes between two powers of two, and
// uses whole pages for large objects.
func allocated(size int) int {
	const page = 8 << 10
	step := min(max(1<<bits.Len(uint(size))/16, 16), page)
	if size <= 24 {
		step = 8
	} else if size > 4*page {
		step = page
	}
	return (size + step - 1) / step * step
}
