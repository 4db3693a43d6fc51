package flotilla

import "iter"

// list iterates over a paginated list, converting items with show. next fetches the page after an item, or the
// first page for the zero value. Iteration stops after an error.
func list[Page interface{ GetMore() bool }, Item, Shown any](
	next func(after Item) (Page, error), items func(Page) []Item, show func(Item) Shown,
) iter.Seq2[Shown, error] {
	return func(yield func(Shown, error) bool) {
		var last Item
		for {
			page, err := next(last)
			if err != nil {
				var none Shown
				yield(none, err)
				return
			}
			for _, last = range items(page) {
				if !yield(show(last), nil) {
					return
				}
			}
			if !page.GetMore() {
				return
			}
		}
	}
}
