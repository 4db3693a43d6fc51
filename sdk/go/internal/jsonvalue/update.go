package jsonvalue

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// Update returns the stored JSON with the changes that were made to its decoded value. Everything else keeps its text,
// including the members that the value's type does not have. The TypeScript and Python SDKs use the same rules.
func Update(stored []byte, changed any) ([]byte, error) {
	_, before, err := reencode(stored, reflect.TypeOf(changed))
	if err != nil {
		return nil, err
	}
	after, err := marshal(changed)
	if err != nil {
		return nil, err
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, stored); err != nil {
		return nil, err
	}
	merged, err := merge(compact.Bytes(), before, after)
	if err != nil {
		return nil, err
	}
	return merged, checkReadsAs(merged, changed, after)
}

// merge applies the difference between before and after to stored. All are compact JSON. before is nil if the type omitted it.
func merge(stored, before, after []byte) ([]byte, error) {
	switch {
	case bytes.Equal(before, after):
		return stored, nil
	case stored[0] == '{' && after[0] == '{' && (before == nil || before[0] == '{'):
		return mergeObjects(objectOf(stored), objectOf(before), objectOf(after))
	case stored[0] == '[' && after[0] == '[' && before != nil && before[0] == '[':
		return mergeArrays(arrayOf(stored), arrayOf(before), arrayOf(after))
	default:
		return after, nil
	}
}

func mergeObjects(stored, before, after object) ([]byte, error) {
	var members [][]byte
	found := make(map[string]bool)
	for _, m := range stored.members {
		name := stored.fieldFor(m.name, before, after)
		found[name] = true
		value := m.value
		if changed := after.values[name]; changed != nil {
			var err error
			if value, err = merge(value, before.values[name], changed); err != nil {
				return nil, fmt.Errorf("%s: %w", m.name, err)
			}
		} else if before.values[name] != nil {
			continue // the caller has deleted it
		}
		members = append(members, slices.Concat(m.prefix, value))
	}
	for _, m := range after.members {
		if !found[m.name] && !bytes.Equal(before.values[m.name], m.value) {
			members = append(members, slices.Concat(m.prefix, m.value))
		}
	}
	return join('{', members, '}'), nil
}

var errAmbiguous = errors.New("cannot tell whether an element with unknown fields was changed or replaced: " +
	"add those fields to the type, or change, add and remove elements in separate updates")

// mergeArrays finds the stored element of each element of after. Unchanged elements may have moved. A changed element
// must be in the same place among the unchanged elements, and resemble its old value.
func mergeArrays(stored, before, after [][]byte) ([]byte, error) {
	if len(stored) != len(before) {
		return join('[', after, ']'), nil
	}
	stored = inOrderOf(before, stored)
	sources, kept := matchUnchanged(before, after)
	merged := slices.Clone(after)
	added, allAdded := make(map[int][]int), [][]byte{} // added is indexed by the number of unchanged elements that come first
	survivors := make(map[string][]int)
	for j, i := range sources {
		if i < 0 {
			place := j - len(allAdded)
			added[place], allAdded = append(added[place], j), append(allAdded, after[j])
		} else {
			merged[j], survivors[string(before[i])] = stored[i], append(survivors[string(before[i])], i)
		}
	}
	removed, count := make([][]int, len(before)+1), 0
	for i := range before {
		if !kept[i] {
			removed[i-count] = append(removed[i-count], i)
			count++
		}
	}

	hidesData := func(i int) bool { return (stored[i][0] == '{' || stored[i][0] == '[') && hides(stored[i], before[i]) }
	for place, olds := range removed {
		news := added[place]
		for n, i := range olds {
			isTwin := func(k int) bool { return !bytes.Equal(stored[k], stored[i]) && (hidesData(i) || hidesData(k)) }
			resembles := func(element []byte) bool { return similar(before[i], element) }
			var err error
			switch {
			case len(before) != len(after) && slices.ContainsFunc(survivors[string(before[i])], isTwin):
				err = errAmbiguous
			case len(news) == len(olds) && resembles(after[news[n]]):
				merged[news[n]], err = merge(stored[i], before[i], after[news[n]])
			case hidesData(i) && (len(news) > 0 || slices.ContainsFunc(allAdded, resembles)):
				err = errAmbiguous
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return join('[', merged, ']'), nil
}

// inOrderOf reorders the stored elements as the type has done, for example because it holds them in a set.
func inOrderOf(before, stored [][]byte) [][]byte {
	respelled := slices.Clone(stored) // other languages escape other characters
	for i, element := range stored {
		var text string
		if element[0] == '"' && json.Unmarshal(element, &text) == nil {
			respelled[i], _ = marshal(text) // a string can always be encoded
		}
	}
	sources, matched := matchUnchanged(respelled, before)
	ordered, other := make([][]byte, len(stored)), 0
	for j, i := range sources {
		if i < 0 {
			other += slices.Index(matched[other:], false)
			i, matched[other] = other, true
		}
		ordered[j] = stored[i]
	}
	return ordered
}

// matchUnchanged returns the index in before of each element of after, or -1, and which elements of before were matched.
func matchUnchanged(before, after [][]byte) (sources []int, kept []bool) {
	sources, kept = slices.Repeat([]int{-1}, len(after)), make([]bool, len(before))
	free := make(map[string][]int)
	for i, element := range before {
		if len(before) == len(after) && bytes.Equal(element, after[i]) {
			sources[i], kept[i] = i, true
		} else {
			free[string(element)] = append(free[string(element)], i)
		}
	}
	for j, element := range after {
		if equal := free[string(element)]; sources[j] < 0 && len(equal) > 0 {
			sources[j], kept[equal[0]], free[string(element)] = equal[0], true, equal[1:]
		}
	}
	return sources, kept
}

// similar reports whether after looks like an edit of before: they differ in one member, or in at most half of them.
func similar(before, after []byte) bool {
	if before[0] != '{' || after[0] != '{' {
		return before[0] == '[' && after[0] == '['
	}
	a, b := objectOf(before), objectOf(after)
	all, same := len(a.members), 0
	for _, m := range b.members {
		if old := a.values[m.name]; old == nil {
			all++
		} else if bytes.Equal(old, m.value) {
			same++
		}
	}
	return all-same <= max(1, same)
}

// hides reports whether stored has members or digits that its decoded form lacks.
func hides(stored, before []byte) bool {
	switch {
	case before == nil:
		return true
	case stored[0] == '{' && before[0] == '{':
		s, b := objectOf(stored), objectOf(before)
		return slices.ContainsFunc(s.members, func(m member) bool { return hides(m.value, b.values[s.fieldFor(m.name, b, b)]) })
	case stored[0] == '[' && before[0] == '[':
		s, b := arrayOf(stored), arrayOf(before)
		for i := range s {
			if i >= len(b) || hides(s[i], b[i]) {
				return true
			}
		}
		return false
	default:
		return digitsOf(before) != "" && digitsOf(stored) != digitsOf(before)
	}
}

// digitsOf returns the significant digits of a number, or "" for any other value.
func digitsOf(value []byte) string {
	if !strings.ContainsRune("-0123456789", rune(value[0])) {
		return ""
	}
	mantissa, _, _ := strings.Cut(strings.ToLower(string(value)), "e")
	return strings.Trim(strings.Replace(mantissa, ".", "", 1), "-0")
}

type object struct {
	members []member
	values  map[string][]byte
}

type member struct {
	name string
	// prefix is the text of the name and the colon.
	prefix, value []byte
}

// objectOf splits a valid, compact JSON object. It treats nil as an empty object.
func objectOf(text []byte) object {
	o := object{values: make(map[string][]byte)}
	decoder := json.NewDecoder(bytes.NewReader(text))
	_, _ = decoder.Token()
	for decoder.More() {
		start := decoder.InputOffset()
		token, _ := decoder.Token()
		name, _ := token.(string)
		prefix := bytes.TrimPrefix(text[start:decoder.InputOffset()+1], []byte(","))
		var value json.RawMessage
		_ = decoder.Decode(&value)
		o.members, o.values[name] = append(o.members, member{name, prefix, value}), value
	}
	return o
}

// fieldFor returns the name under which the type encodes a stored member. encoding/json ignores case when it decodes a struct.
func (o object) fieldFor(name string, before, after object) string {
	if before.values[name] != nil || after.values[name] != nil {
		return name
	}
	for _, members := range [][]member{before.members, after.members} {
		for _, m := range members {
			if o.values[m.name] == nil && strings.EqualFold(m.name, name) {
				return m.name
			}
		}
	}
	return name
}

// arrayOf splits a valid JSON array.
func arrayOf(text []byte) [][]byte {
	var raw []json.RawMessage
	_ = json.Unmarshal(text, &raw)
	elements := make([][]byte, len(raw))
	for i := range raw {
		elements[i] = raw[i]
	}
	return elements
}

func join(open byte, parts [][]byte, end byte) []byte {
	return slices.Concat([]byte{open}, bytes.Join(parts, []byte{','}), []byte{end})
}
