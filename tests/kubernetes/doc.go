// Package kubernetes tests the Helm chart in ops/deploy/helm, and a control plane whose history Flotilla
// shortens. It needs Linux and Go.
//
// The tests use Helm as a Go library, and a real kube-apiserver that is built from source and backed by
// Flotilla. They simulate the rest of Kubernetes. Pods of StatefulSets and Jobs run as processes on loopback
// addresses, with the rendered arguments, variables, volumes and probes. DNS is served from the rendered
// Services. Scheduling, disruption budgets and cert-manager are not covered.
package kubernetes
