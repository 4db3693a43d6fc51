package joinsecret

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// clusterPrefix marks the line of a cluster secret.
const clusterPrefix = "cluster:"

type secret struct {
	random []byte
	// ofCluster is set for a cluster secret, and not for an own secret.
	ofCluster bool
}

func generate(ofCluster bool) *secret {
	s := &secret{random: make([]byte, secrets.KeyBytes), ofCluster: ofCluster}
	_, _ = rand.Read(s.random) // it never returns an error
	return s
}

// id identifies the secret without revealing it. It is "" for nil.
func (s *secret) id() string {
	if s == nil {
		return ""
	}
	return secrets.ID(s.random)
}

func (s *secret) line() string {
	line := base64.StdEncoding.EncodeToString(s.random) + "\n"
	if s.ofCluster {
		return clusterPrefix + line
	}
	return line
}

// parse reads one secret per line. Its errors never quote the text.
func parse(text string) (list []*secret, err error) {
	for number, line := range secrets.Lines(text) {
		encoded, ofCluster := strings.CutPrefix(line, clusterPrefix)
		random, ok := secrets.DecodeKey(encoded)
		if !ok {
			return nil, fmt.Errorf("line %d is not a join secret: expected %d bytes in base64 or hexadecimal, as from 'head -c 32 /dev/urandom | base64'",
				number, secrets.KeyBytes)
		}
		list = append(list, &secret{random, ofCluster})
	}
	return list, nil
}

// find returns the secret with an ID, or nil.
func find(list []*secret, id string) *secret {
	if i := slices.IndexFunc(list, func(s *secret) bool { return s.id() == id }); i >= 0 {
		return list[i]
	}
	return nil
}

// ofKind returns the cluster secrets or the own secrets.
func ofKind(list []*secret, ofCluster bool) []*secret {
	return slices.DeleteFunc(slices.Clone(list), func(s *secret) bool { return s.ofCluster != ofCluster })
}
