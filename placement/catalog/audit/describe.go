package audit

import (
	"fmt"
	"strings"
)

// ListBytesMax limits the size of a list.
const ListBytesMax = 512

// ItemBytesMax limits the size of a list item or a field.
const ItemBytesMax = 200

// SplitDetail spreads items over as many entries as necessary, and at least one. Each has the heading and the suffix.
func SplitDetail(heading, separator string, items []string, suffix string) (details []string) {
	details = Pack(items, "; ", ListBytesMax)
	if len(details) == 0 {
		return []string{heading + suffix}
	}
	for i, part := range details {
		if details[i] = heading + separator + part + suffix; len(details) > 1 {
			details[i] += fmt.Sprintf(" (entry %d of %d)", i+1, len(details))
		}
	}
	return details
}

// Pack joins items into parts of at most bytesMax bytes. Each item is truncated to ItemBytesMax.
func Pack(items []string, separator string, bytesMax int) (parts []string) {
	for _, item := range items {
		item = Truncate(item, min(ItemBytesMax, bytesMax))
		if last := len(parts) - 1; last >= 0 && len(parts[last])+len(separator)+len(item) <= bytesMax {
			parts[last] += separator + item
		} else {
			parts = append(parts, item)
		}
	}
	return parts
}

// JoinTruncated joins as many items as fit in bytesMax, but at least one, and appends the number of omitted items.
// Each item is truncated to ItemBytesMax.
func JoinTruncated(items []string, separator string, bytesMax int) string {
	var text strings.Builder
	for i, item := range items {
		item = Truncate(item, min(ItemBytesMax, bytesMax))
		if i > 0 && text.Len()+len(separator)+len(item) > bytesMax {
			fmt.Fprintf(&text, "%sand %d more", separator, len(items)-i)
			break
		}
		if i > 0 {
			text.WriteString(separator)
		}
		text.WriteString(item)
	}
	return text.String()
}

// Truncate shortens text to at most bytesMax bytes.
func Truncate(text string, bytesMax int) string {
	const more = "..."
	if len(text) <= bytesMax {
		return text
	}
	return strings.ToValidUTF8(text[:bytesMax-len(more)], "") + more
}
