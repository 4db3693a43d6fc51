package chaos

import "testing"

const outageSymptom = `unavailable: .*`

// plantedOutages lists deliberately injected bugs. Each bug removes a mechanism that keeps a degraded cluster available.
var plantedOutages = []plantedBug{
	{"the election timeout is too short for slow disks", 0, outageSymptom, [][3]string{
		{"shards/host/config.go", "c.LogStores = cmp.Or(", "if PLANTED { c.ElectionTimeout = 300 * time.Millisecond }; c.LogStores = cmp.Or("},
	}},
	{"nodes do not route around broken links", 2, outageSymptom, [][3]string{
		{"ops/node/links/monitor.go", "!probed &&", "!probed && !PLANTED &&"},
	}},
	{"the SDK stays with a node that hangs", 1, outageSymptom, [][3]string{
		{"sdk/go/hedge.go", "c.cfg.AttemptsMax == 1 {", "c.cfg.AttemptsMax == 1 || PLANTED {"},
	}},
	{"watches stay on a node that is cut off", 1, outageSymptom, [][3]string{
		{"gateway/pipeline/route/watch.go", "!w.AllowStale,", "!w.AllowStale && !PLANTED,"},
	}},
}

func TestPlantedOutages(t *testing.T) {
	findPlanted(t, plantedOutages, randomTest{dir: ".", name: "TestAvailability", seedVariable: availabilityVariable})
}
