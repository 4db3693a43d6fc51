package gateway

import "github.com/flotillakv/flotilla/gateway/pipeline/top"

type (
	// Top summarizes a node's recent traffic for `flotilla top`.
	Top = top.Tracker
	// TopConfig configures a Top.
	TopConfig = top.Config
)

// NewTop returns a Top. The caller must also call its Run method.
func NewTop(cfg TopConfig) *Top { return top.New(cfg) }
