package provider

import (
	"github.com/hashicorp/terraform-plugin-framework-validators/int64validator"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// keyLimitArgument rejects 0, which would be read back as null.
func keyLimitArgument(description string) schema.Int64Attribute {
	return schema.Int64Attribute{
		Description: description + " By default, only the tenant's limit applies.", Optional: true,
		Validators: []validator.Int64{int64validator.AtLeast(1)},
	}
}

// limits sets every field, so that an update removes the limits that are no longer configured.
func (k *apiKey) limits() *flotillav1.APIKeyLimits {
	of := func(limit types.Int64) *uint64 { return new(uint64(limit.ValueInt64())) }
	return &flotillav1.APIKeyLimits{RequestsPerSecond: of(k.RequestsPerSecond), BytesPerSecond: of(k.BytesPerSecond), ConnectionsMax: of(k.ConnectionsMax)}
}

func (k *apiKey) readLimits(stored *flotillav1.APIKeyLimits) {
	of := func(limit uint64) types.Int64 {
		if limit == 0 {
			return types.Int64Null()
		}
		return types.Int64Value(int64(limit))
	}
	k.RequestsPerSecond, k.BytesPerSecond, k.ConnectionsMax = of(stored.GetRequestsPerSecond()), of(stored.GetBytesPerSecond()), of(stored.GetConnectionsMax())
}
