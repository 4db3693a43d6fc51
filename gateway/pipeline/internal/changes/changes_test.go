package changes

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// A new operation fails this test until someone has decided whether it is audited.
func TestEveryWriteHasAnAuditDescriptionOrIsExempt(t *testing.T) {
	exempt := []string{
		"LeaseService.GrantLease", "LeaseService.KeepAlive", "LockService.AcquireLock", "LockService.ReleaseLock",
		"ElectionService.Campaign", "ElectionService.Proclaim", "ElectionService.Resign",
		"QueueService.ReceiveMessages", "QueueService.NackMessages", "QueueService.ExtendMessages",
		"WorkGroupService.JoinWorkGroup", "WorkGroupService.ReleasePartitions", "WorkGroupService.ReportProgress", "WorkGroupService.LeaveWorkGroup",
		"RateLimitService.CheckRateLimit", "RateLimitService.RefundRateLimit",
	}
	var undescribed []string
	protoregistry.GlobalFiles.RangeFilesByPackage("flotilla.v1", func(file protoreflect.FileDescriptor) bool {
		for s := range file.Services().Len() {
			methods := file.Services().Get(s).Methods()
			for m := range methods.Len() {
				kind, err := protoregistry.GlobalTypes.FindMessageByName(methods.Get(m).Input().FullName())
				require.NoError(t, err)
				req, name := kind.New().Interface(), strings.TrimPrefix(string(methods.Get(m).FullName()), "flotilla.v1.")
				switch op, list := machine.OpOf(req), Of(req, nil); {
				case op == nil || op.Reads() || op.Audit != nil:
					require.Empty(t, list, name)
				case len(list) == 0:
					undescribed = append(undescribed, name)
				default:
					require.Equal(t, name, list[0].Act)
				}
			}
		}
		return true
	})
	require.Equal(t, slices.Sorted(slices.Values(exempt)), slices.Sorted(slices.Values(undescribed)))
}

func TestAuditEntryOfATransactionDescribesTheBranchThatRan(t *testing.T) {
	put := func(key string) *flotillav1.TxnOperation {
		return &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: &flotillav1.PutRequest{Key: []byte(key)}}}
	}
	nested := &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{put("b")}, Failure: []*flotillav1.TxnOperation{put("c")}}
	txn := &flotillav1.TxnRequest{
		Success: []*flotillav1.TxnOperation{put("a")},
		Failure: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Txn{Txn: nested}}},
	}
	require.Equal(t, []Change{{Act: "KVService.Put", Subject: "b", Detail: "key written"}}, Of(txn, &flotillav1.TxnResponse{
		Responses: []*flotillav1.TxnOperationResponse{{Response: &flotillav1.TxnOperationResponse_Txn{Txn: &flotillav1.TxnResponse{Succeeded: true}}}},
	}))
	possible := Of(txn, nil)
	require.Len(t, possible, 3)
	require.True(t, possible[2].Conditional)
}

func FuzzSubjectsAreShortText(f *testing.F) {
	f.Add(bytes.Repeat([]byte{0xff}, 4096))
	f.Add([]byte("a" + strings.Repeat("é", 2000)))
	f.Add([]byte("a\x1b[2J"))
	f.Fuzz(func(t *testing.T, key []byte) {
		subject := Of(&flotillav1.PutRequest{Key: key}, nil)[0].Subject
		require.True(t, utf8.ValidString(subject))
		require.NotContains(t, subject, "\x1b")
		require.LessOrEqual(t, len(subject), 1<<10)
	})
}
