package backup

// One folder per namespace would mean hours of work and millions of files, so the set of a large cluster is packed:
//
//	_cluster.20261220T114231Z/tenants-000001.zst      length-prefixed records from AdminService.ReadPacked, by name
//	                          namespaces-000001.zst   likewise: a small namespace's rows, or a large one's folder
//	                          part-000001.zst         the operators
//	                          manifest.json           each pack's name range, and the folders of large namespaces
//
// An incremental set contains only the records that were created, changed or deleted. The newest record of a name wins.

const (
	// packFrom is the namespace count at which packing starts. Smaller clusters take seconds, and keep copyable folders.
	packFrom = 500
	// packBytes is the target size of a pack. Restoring one tenant reads one or two packs per set in the chain.
	packBytes = 2 << 20

	// File name prefixes of the two kinds of pack.
	tenantPacks    = "tenants"
	namespacePacks = "namespaces"
)

// Packing is the metadata of a packed set.
type Packing struct {
	// Mark is the point from which the next set requests changes. If it is empty, the next set is a full backup.
	Mark []byte `json:"mark,omitempty"`
	// Tenants and Namespaces count the records in this set's own packs.
	Tenants    int `json:"tenants"`
	Namespaces int `json:"namespaces"`
	// Again lists the tenants and namespaces that could not be read. The next set reads them even if unchanged.
	Again []string `json:"again,omitempty"`
}
