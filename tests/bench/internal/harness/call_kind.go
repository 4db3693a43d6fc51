package harness

// CallKind identifies a kind of write in the simulated Kubernetes load.
type CallKind int

// The kinds of call. The last constant is the number of kinds.
const (
	RenewLease CallKind = iota
	CreatePod
	BindPod
	ChangeStatus
	DeletePod
	CallKinds
)

func (k CallKind) String() string {
	return [CallKinds]string{"renew lease", "create pod", "bind pod", "change status", "delete pod"}[k]
}
