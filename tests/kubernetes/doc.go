// Package kubernetes tests the Helm chart in ops/deploy/helm. It needs Linux and Go.
//
// Helm is its Go module, and the API server is a real kube-apiserver, which is built from
// source and keeps its data in a Flotilla node. The rest of Kubernetes is played by the tests:
// they run the pods of StatefulSets and Jobs as processes on loopback addresses, with the rendered
// arguments, variables, volumes and probes, and answer their DNS queries from the rendered Services.
// Nothing here schedules pods, enforces disruption budgets or runs cert-manager.
package kubernetes
