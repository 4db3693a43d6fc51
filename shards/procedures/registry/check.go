package registry

import (
	"cmp"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// nameBytesMax limits the length of a service name. It is below the limit for DNS names, to leave space for the domain
	// suffix.
	nameBytesMax     = 200
	labelBytesMax    = 63
	idBytesMax       = 128
	addressBytesMax  = 253
	portMax          = 1<<16 - 1
	weightMax        = 1000
	metadataMax      = 64
	instanceBytesMax = 4 << 10
	noteBytesMax     = 1 << 10
	listMax          = 1000
	keepForMax       = 24 * time.Hour
)

var (
	// ErrNoInstance means that the instance no longer exists.
	ErrNoInstance = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_INSTANCE_NOT_FOUND, Code: codes.NotFound,
		Message: "the service has no such instance: its lease has ended, it was deregistered, or another process has registered under its id",
		Advice:  "register it again if it is still running",
	})
	// ErrTaken rejects an instance that tries to register again under its old ID after another process has registered with that
	// ID.
	ErrTaken = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_NAME_TAKEN, Code: codes.AlreadyExists,
		Message: "another process has registered with the same instance ID",
		Advice:  "nothing was changed; give each process a unique ID",
	})
)

// checkName accepts only lowercase DNS names, so that a service can be served over DNS and has a single spelling.
func checkName(name string) error {
	const shape = "must be a DNS name in lower case, such as orders or orders.eu"
	if name == "" || len(name) > nameBytesMax {
		return mvcc.Invalid("service", "%s, of 1 to %d bytes", shape, nameBytesMax)
	}
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || len(label) > labelBytesMax || strings.HasPrefix(label, "-") || strings.HasSuffix(label, "-") {
			return mvcc.Invalid("service", "%s, with labels of 1 to %d bytes that do not start or end with a hyphen", shape, labelBytesMax)
		}
		for _, r := range label {
			if (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '-' && r != '_' {
				return mvcc.Invalid("service", "%s: it has %q", shape, r)
			}
		}
	}
	return nil
}

func checkID(id string) error { return procedure.CheckName("id", id, idBytesMax) }

// checkAddress accepts an IP address or a host name. It rejects an address that includes a scheme, a port or a zone, and a host
// name that clients could not resolve.
func checkAddress(address string) error {
	ip, err := netip.ParseAddr(address)
	switch {
	case err == nil && ip.Zone() != "":
		return mvcc.Invalid("address", "must have no zone: %%%s is a local interface that other machines cannot use", ip.Zone())
	case err == nil:
		return nil
	case address == "":
		return mvcc.Invalid("address", "must be set to the instance's IP address or host name")
	case strings.ContainsAny(address, "/ \t\r\n"):
		return mvcc.Invalid("address", "must be an IP address or a host name, without a scheme such as http://")
	case strings.Count(address, ":") == 1 || strings.HasPrefix(address, "["):
		return mvcc.Invalid("address", "must have no port and no brackets: use the port field")
	case strings.Contains(address, ":"):
		return mvcc.Invalid("address", "contains colons, but is not a valid IP address")
	}
	return checkHost(address)
}

// checkHost accepts the host names that resolvers can look up, in upper or lower case, and with an optional trailing dot.
func checkHost(host string) error {
	host = strings.TrimSuffix(host, ".")
	if len(host) > addressBytesMax {
		return mvcc.Invalid("address", "must be a host name of up to %d bytes", addressBytesMax)
	}
	last := ""
	for label := range strings.SplitSeq(host, ".") {
		if label == "" || len(label) > labelBytesMax || strings.HasPrefix(label, "-") || strings.HasSuffix(label, "-") {
			return mvcc.Invalid("address", "must be a host name with labels of 1 to %d bytes that do not start or end with a hyphen", labelBytesMax)
		}
		for _, r := range label {
			if (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_' {
				return mvcc.Invalid("address", "must be an IP address, or a host name of letters from a to z, digits, hyphens and underscores: it has %q", r)
			}
		}
		last = label
	}
	if last != host && strings.Trim(last, "0123456789") == "" {
		return mvcc.Invalid("address", "is not a valid IP address")
	}
	return nil
}

func checkRegister(req *flotillav1.RegisterInstanceRequest) error {
	return cmp.Or(
		procedure.Require(req.GetInstance() != nil, "instance", "must be set"),
		mvcc.InField("instance", checkInstance(req.GetInstance())),
		procedure.Require(req.GetLease() > 0, "lease", "must be a lease ID: grant a lease first, and keep it alive while the instance runs"),
		procedure.Require(req.GetToken() == 0 || req.GetFormerToken() == 0, "former_token", "cannot be combined with token"),
	)
}

func checkInstance(i *flotillav1.Instance) error {
	err := cmp.Or(
		checkOne(i),
		checkAddress(i.GetAddress()),
		procedure.Require(i.GetPort() <= portMax, "port", "must be 1 to %d, or 0 for none", portMax),
		procedure.Require(i.GetWeight() <= weightMax, "weight", "must be 1 to %d, or 0 for 100", weightMax),
		checkMetadata(i.GetMetadata()),
		checkHealth(i.GetHealth(), i.GetHealthNote(), "health_note"),
	)
	if err != nil {
		return err
	}
	said := proto.CloneOf(i)
	// The health fields do not count toward the size limit, so that an instance can register again with any values that SetHealth
	// accepted.
	said.Health, said.HealthNote = 0, ""
	return procedure.CheckSize("instance_bytes_max", proto.Size(said), instanceBytesMax, "store large data under a key, and put that key in the metadata")
}

func checkMetadata(metadata map[string]string) error {
	return procedure.Require(len(metadata) <= metadataMax, "metadata", "must have at most %d entries", metadataMax)
}

func checkHealth(health flotillav1.Health, note, field string) error {
	return cmp.Or(
		procedure.Require(flotillav1.Health_name[int32(health)] != "", "health", "has the unknown value %d", health),
		procedure.Require(len(note) <= noteBytesMax, field, "must be at most %d bytes", noteBytesMax),
	)
}

func checkSetHealth(req *flotillav1.SetHealthRequest) error {
	return cmp.Or(checkOne(req), checkHealth(req.GetHealth(), req.GetNote(), "note"))
}

// checkOne validates the service name and ID that identify an instance.
func checkOne[R interface {
	GetService() string
	GetId() string
}](req R) error {
	return cmp.Or(checkName(req.GetService()), checkID(req.GetId()))
}

func checkAwait(req *flotillav1.AwaitInstanceRequest) error {
	return cmp.Or(procedure.Require(req.GetToken() != 0, "token", "must be the registration's token"), procedure.CheckWait(req), checkOne(req))
}

func checkResolve(req *flotillav1.ResolveServiceRequest) error {
	return cmp.Or(procedure.CheckWait(req), checkMetadata(req.GetMetadata()), checkName(req.GetService()))
}

func checkList(req *flotillav1.ListServicesRequest) error {
	return procedure.CheckPage(req, listMax, nameBytesMax)
}

func checkSet(req *flotillav1.SetServiceRequest) error {
	s := req.GetSettings()
	return cmp.Or(
		procedure.Require(s.GetKeepPercent() <= 99, "settings.keep_percent", "must be 1 to 99, or 0 for off"),
		procedure.Require(procedure.Within(s.GetKeepFor(), time.Minute, keepForMax), "settings.keep_for", "must be 1 min to 24 h"),
		checkName(req.GetService()),
	)
}
