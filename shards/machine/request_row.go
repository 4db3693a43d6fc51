package machine

import (
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/tenancy"
)

// The numbers of the protobuf fields that are accessed without decoding the whole message.
const (
	fieldNamespaces = 3 // a field of RequestAnswers
	// The fields of NamespaceAnswers, in encoding order.
	fieldNamespaceID = 1
	fieldFirst       = 2 // omitted if it is 0
	fieldAnswers     = 3
)

func answersKey(entry uint64) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 0, 8), entry)
}

func readAnswers(rows Rows, entry uint64) ([]byte, error) {
	row, ok, err := rows.Row(TableRequests, shardRows, answersKey(entry))
	if err != nil {
		return nil, fmt.Errorf("read stored responses: %w", err)
	}
	if !ok {
		return nil, fmt.Errorf("the stored responses of entry %d are missing", entry)
	}
	return row, nil
}

func writeAnswers(b Batch, entry uint64, row []byte) error {
	if err := b.SetRow(TableRequests, shardRows, answersKey(entry), row); err != nil {
		return fmt.Errorf("store responses: %w", err)
	}
	return nil
}

func dropAnswers(b Batch, entry uint64) error {
	if err := b.DeleteRow(TableRequests, shardRows, answersKey(entry)); err != nil {
		return fmt.Errorf("delete stored responses: %w", err)
	}
	return nil
}

// groupsOf returns a row's responses, grouped by namespace. A row in the older format does not record namespaces, so all its
// responses are returned in one group with the ID shardRows.
func groupsOf(row *internalv1.RequestAnswers) []*internalv1.NamespaceAnswers {
	if len(row.GetAnswers()) > 0 {
		return []*internalv1.NamespaceAnswers{{NamespaceId: uint64(shardRows), Answers: row.GetAnswers()}}
	}
	return row.GetNamespaces()
}

// answerBytes estimates a response's stored size.
func answerBytes(a *internalv1.RequestAnswer) int { return 32 + len(a.GetResponse()) }

// cutAnswers appends a copy of an encoded row to dst, leaving out the evicted responses. The callback returns the position of
// a namespace's first live response in the row. The responses are copied without being decoded, which keeps the delay for
// other commands short.
func cutAnswers(dst, row []byte, firstOf func(tenancy.NamespaceID) (first uint64, ok bool)) ([]byte, error) {
	for len(row) > 0 {
		number, field, value, err := nextField(row)
		if err != nil {
			return nil, err
		}
		row = row[len(field):]
		if number != fieldNamespaces {
			dst = append(dst, field...)
			continue
		}
		group, n := protowire.ConsumeBytes(value)
		if n < 0 {
			return nil, fmt.Errorf("decode stored responses: %w", protowire.ParseError(n))
		}
		if dst, err = cutGroup(dst, field, group, firstOf); err != nil {
			return nil, err
		}
	}
	return dst, nil
}

// cutGroup does the work of cutAnswers for the responses of one namespace. It takes the encoded NamespaceAnswers message
// twice: first with its tag and length, and then without them.
func cutGroup(dst, field, group []byte, firstOf func(tenancy.NamespaceID) (uint64, bool)) ([]byte, error) {
	var ns tenancy.NamespaceID
	var before uint64
	for len(group) > 0 {
		number, next, value, err := nextField(group)
		if err != nil {
			return nil, err
		}
		if number >= fieldAnswers {
			break
		}
		if n, _ := protowire.ConsumeVarint(value); number == fieldNamespaceID {
			ns = tenancy.NamespaceID(n)
		} else {
			before = n
		}
		group = group[len(next):]
	}

	first, ok := firstOf(ns)
	switch {
	case !ok:
		return dst, nil
	case first <= before:
		return append(dst, field...), nil
	}

	for range first - before {
		_, next, _, err := nextField(group)
		if err != nil {
			return nil, err
		}
		group = group[len(next):]
	}

	size := protowire.SizeTag(fieldNamespaceID) + protowire.SizeVarint(uint64(ns)) +
		protowire.SizeTag(fieldFirst) + protowire.SizeVarint(first) + len(group)
	dst = protowire.AppendVarint(protowire.AppendTag(dst, fieldNamespaces, protowire.BytesType), uint64(size))
	dst = protowire.AppendVarint(protowire.AppendTag(dst, fieldNamespaceID, protowire.VarintType), uint64(ns))
	dst = protowire.AppendVarint(protowire.AppendTag(dst, fieldFirst, protowire.VarintType), first)
	return append(dst, group...), nil
}

// nextField returns the number of the first field in an encoded message. It also returns the field's bytes, first with the tag
// and then without it.
func nextField(message []byte) (number protowire.Number, field, value []byte, err error) {
	number, kind, tag := protowire.ConsumeTag(message)
	if tag < 0 {
		return 0, nil, nil, fmt.Errorf("decode stored responses: %w", protowire.ParseError(tag))
	}
	n := protowire.ConsumeFieldValue(number, kind, message[tag:])
	if n < 0 {
		return 0, nil, nil, fmt.Errorf("decode stored responses: %w", protowire.ParseError(n))
	}
	return number, message[:tag+n], message[tag : tag+n], nil
}

// load rebuilds the in-memory index of stored responses from the rows of TableRequests.
func (r *requestIndex) load(rows Rows) error {
	forgotten := make(map[tenancy.NamespaceID]forgottenAnswers)
	return eachRow(rows, TableRequests, shardRows, nil, nil, func(key, value []byte) error {
		entry := binary.BigEndian.Uint64(key)
		var row internalv1.RequestAnswers
		if err := wire.Unmarshal(value, &row); err != nil {
			return fmt.Errorf("decode stored responses: %w", err)
		}
		for _, group := range row.GetNamespaces() {
			if err := loadForgotten(rows, forgotten, tenancy.NamespaceID(group.GetNamespaceId())); err != nil {
				return err
			}
		}
		r.admit(entry, &row, forgotten)
		return nil
	})
}

// loadForgotten reads the position up to which a namespace's responses have been evicted, and adds it to the map.
func loadForgotten(rows Rows, forgotten map[tenancy.NamespaceID]forgottenAnswers, ns tenancy.NamespaceID) error {
	if _, known := forgotten[ns]; known {
		return nil
	}
	var state internalv1.NamespaceState
	if err := readState(rows, ns, &state); err != nil {
		return err
	}
	forgotten[ns] = forgottenAnswers{state.GetAnswersForgottenIndex(), state.GetAnswersForgotten()}
	return nil
}
