package kubernetes

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

// The machines type simulates the kubelets and the StatefulSet and Job controllers, on the test's goroutine.
//
// It makes two changes to the rendered pods. Volume paths point into a temporary directory, and each pod listens on free ports of a new
// loopback address.
type machines struct {
	*server
	t     *testing.T
	dns   *nameServer
	dir   string
	ports map[string]string
	last  netip.Addr
	pods  map[string]*pod
	// zones holds each pod's zone, by ordinal.
	zones []string
	// The jobs field holds the output of the Kubernetes Jobs.
	jobs string
	// unschedulable names a pod that is not started.
	unschedulable string
}

type pod struct {
	*process
	object   *corev1.Pod
	template corev1.PodTemplateSpec
	ip       netip.Addr
	env      []string
	ready    bool
	// reason is the last response to the readiness probe.
	reason string
}

func startMachines(t *testing.T, zones ...string) *machines {
	t.Helper()
	m := &machines{
		server: startServer(t), t: t, dns: startNameServer(t), dir: t.TempDir(), zones: zones,
		ports: map[string]string{}, pods: map[string]*pod{}, last: netip.AddrFrom4([4]byte{127, byte(1 + rand.IntN(250)), byte(rand.IntN(250)), 1}),
	}
	for i, free := range freePorts(t, 7) {
		m.ports[[]string{"7700", "7701", "7702", "7703", "2379", "2381", "9324"}[i]] = free
	}
	for i, zone := range zones {
		_, err := m.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{
			Name: fmt.Sprint("machine-", i), Labels: map[string]string{corev1.LabelTopologyZone: zone},
		}}, metav1.CreateOptions{})
		require.NoError(t, err)
	}
	m.addStorageClass(t, "usual", true)
	return m
}

// podOf builds a pod from a template, with its own volume claims.
func podOf(name string, template corev1.PodTemplateSpec, claims ...string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: *template.ObjectMeta.DeepCopy(), Spec: *template.Spec.DeepCopy()}
	p.Name = name
	for _, claim := range claims {
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim + "-" + name},
		}})
	}
	return p
}

// do runs a Helm command, and then waits until all pods are up to date and ready.
func (m *machines) do(command func() error) (err error) {
	m.t.Helper()
	done := make(chan error, 1)
	go func() { done <- command() }()
	until(m.t, "Helm is done", func() bool {
		m.runJobs()
		select {
		case err = <-done:
			return true
		default:
			return false
		}
	})
	m.settle()
	return err
}

func (m *machines) settle() {
	m.t.Helper()
	until(m.t, "all pods are ready", m.reconcile)
}

// reconcile performs one step of the StatefulSet controller, and reports whether nothing is left to do.
//
// Starting at the highest ordinal, it deletes the first outdated pod or waits for the first unready pod. This mirrors updateStatefulSet
// in the Kubernetes package pkg/controller/statefulset, with the Parallel policy and without the MaxUnavailableStatefulSet feature gate.
func (m *machines) reconcile() bool {
	sets, err := m.AppsV1().StatefulSets(namespace).List(m.t.Context(), metav1.ListOptions{})
	require.NoError(m.t, err)
	var names []string
	var template corev1.PodTemplateSpec
	for _, set := range sets.Items {
		template = set.Spec.Template
		for i := range int(*set.Spec.Replicas) {
			name := fmt.Sprint(set.Name, "-", i)
			if names = append(names, name); m.pods[name] == nil && name != m.unschedulable {
				object := podOf(name, template, set.Spec.VolumeClaimTemplates[0].Name)
				object.Spec.Hostname, object.Spec.Subdomain = name, set.Spec.ServiceName
				m.pods[name] = m.run(object, i)
				m.pods[name].template = template
			}
		}
	}
	m.delete(syscall.SIGTERM, slices.DeleteFunc(slices.Collect(maps.Keys(m.pods)), func(name string) bool { return slices.Contains(names, name) })...)
	m.probe()
	for _, name := range slices.Backward(names) {
		p := m.pods[name]
		if p != nil && !equality.Semantic.DeepEqual(p.template, template) {
			m.delete(syscall.SIGTERM, name)
			return false
		}
		if p == nil || !p.ready {
			return false
		}
	}
	return true
}

// probe updates the pods' Secrets, readiness and DNS records, and reports whether all pods are ready.
func (m *machines) probe() bool {
	all := true
	for name, p := range m.pods {
		require.True(m.t, p.running(), "%s has ended", name)
		m.mount(p.object)
		was := p.ready
		if p.ready, p.reason = m.ask(p, p.object.Spec.Containers[0].ReadinessProbe); p.ready != was {
			m.setReady(m.t, name, p.ready)
		}
		all = all && p.ready
	}
	m.publish()
	return all
}

// setReady sets the condition Ready of a pod, as its kubelet does.
func (s *server) setReady(t *testing.T, name string, ready bool) {
	t.Helper()
	status := map[bool]corev1.ConditionStatus{true: corev1.ConditionTrue, false: corev1.ConditionFalse}[ready]
	patch := fmt.Appendf(nil, `{"status": {"conditions": [{"type": "Ready", "status": %q}]}}`, status)
	_, err := s.CoreV1().Pods(namespace).Patch(t.Context(), name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	require.NoError(t, err)
}

// ask runs a probe against a pod.
func (m *machines) ask(p *pod, probe *corev1.Probe) (ok bool, text string) {
	ports := p.object.Spec.Containers[0].Ports
	port := ports[slices.IndexFunc(ports, func(port corev1.ContainerPort) bool { return port.Name == probe.HTTPGet.Port.StrVal })]
	client := http.Client{Timeout: time.Duration(probe.TimeoutSeconds) * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // as the kubelet does
	}}
	response, err := client.Get(fmt.Sprintf("%s://%s:%s%s", probe.HTTPGet.Scheme, p.ip, m.ports[strconv.Itoa(int(port.ContainerPort))], probe.HTTPGet.Path))
	if err != nil {
		return false, err.Error()
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return response.StatusCode == http.StatusOK, string(body)
}

// publish updates the DNS records of pods and Services. A Service resolves directly to one of its pods.
func (m *machines) publish() {
	services, err := m.CoreV1().Services(namespace).List(m.t.Context(), metav1.ListOptions{})
	require.NoError(m.t, err)
	names := map[string]netip.Addr{}
	for _, service := range services.Items {
		host := service.Name + "." + namespace + ".svc.cluster.local"
		for _, p := range m.pods {
			if labels.SelectorFromSet(service.Spec.Selector).Matches(labels.Set(p.object.Labels)) && (p.ready || service.Spec.PublishNotReadyAddresses) {
				names[host] = p.ip
				if service.Spec.ClusterIP == corev1.ClusterIPNone && p.object.Spec.Subdomain == service.Name {
					names[p.object.Spec.Hostname+"."+host] = p.ip
				}
			}
		}
	}
	m.dns.names.Store(&names)
}

// delete stops pods concurrently and keeps their volumes.
func (m *machines) delete(signal syscall.Signal, names ...string) {
	var ending []*pod
	for _, name := range names {
		ending = append(ending, m.pods[name])
		delete(m.pods, name)
	}
	m.publish()
	for _, p := range ending {
		require.NoError(m.t, p.cmd.Process.Signal(signal))
	}
	for _, p := range ending {
		if code := p.wait(m.t); signal == syscall.SIGTERM {
			require.Zero(m.t, code, p.object.Name)
		}
		m.forget(p)
	}
}

func (m *machines) forget(p *pod) {
	require.NoError(m.t, m.CoreV1().Pods(namespace).Delete(m.t.Context(), p.object.Name, *metav1.NewDeleteOptions(0)))
}

// claim returns the directory that backs a volume claim.
func (m *machines) claim(name string) string { return filepath.Join(m.dir, "claims", name) }

// runJobs runs new Jobs to completion, while it keeps reconciling the StatefulSet.
func (m *machines) runJobs() {
	jobs := m.BatchV1().Jobs(namespace)
	list, err := jobs.List(m.t.Context(), metav1.ListOptions{})
	require.NoError(m.t, err)
	for _, job := range list.Items {
		if job.Status.StartTime != nil {
			continue
		}
		now := metav1.Now()
		p := m.run(podOf(job.Name, job.Spec.Template), 0)
		until(m.t, job.Name+" has ended", func() bool {
			m.reconcile()
			return !p.running()
		})
		m.jobs += p.output()
		m.forget(p)
		job.Status = batchv1.JobStatus{StartTime: &now, Succeeded: 1, CompletionTime: &now}
		conditions := []batchv1.JobConditionType{batchv1.JobSuccessCriteriaMet, batchv1.JobComplete}
		if p.wait(m.t) != 0 {
			job.Status, conditions = batchv1.JobStatus{StartTime: &now, Failed: 1}, []batchv1.JobConditionType{batchv1.JobFailureTarget, batchv1.JobFailed}
		}
		for _, condition := range conditions {
			job.Status.Conditions = append(job.Status.Conditions, batchv1.JobCondition{Type: condition, Status: corev1.ConditionTrue})
		}
		_, err := jobs.UpdateStatus(m.t.Context(), &job, metav1.UpdateOptions{})
		require.NoError(m.t, err)
	}
}

// run creates a pod in the API server, binds it to a machine, and starts its container.
func (m *machines) run(object *corev1.Pod, machine int) *pod {
	ctx, pods := m.t.Context(), m.CoreV1().Pods(namespace)
	_, err := pods.Create(ctx, object, metav1.CreateOptions{})
	require.NoError(m.t, err)
	require.NoError(m.t, pods.Bind(ctx, &corev1.Binding{
		ObjectMeta: metav1.ObjectMeta{Name: object.Name}, Target: corev1.ObjectReference{Kind: "Node", Name: fmt.Sprint("machine-", machine)},
	}, metav1.CreateOptions{}))
	m.last = m.last.Next()
	p := &pod{ip: m.last, env: []string{"TEST_NAME_SERVER=" + m.dns.address}}
	p.object, err = pods.Get(ctx, object.Name, metav1.GetOptions{})
	require.NoError(m.t, err)

	container, replacements := p.object.Spec.Containers[0], m.mount(p.object)
	require.Empty(m.t, container.Command, "the image has only its entry point")
	for rendered, free := range m.ports {
		replacements = append(replacements, "=:"+rendered, fmt.Sprintf("=%s:%s", p.ip, free), ":"+rendered, ":"+free)
	}
	local, variables := strings.NewReplacer(replacements...), map[string]string{}
	expand := func(text string) string {
		return regexp.MustCompile(`\$\(\w+\)`).ReplaceAllStringFunc(text, func(reference string) string {
			name := reference[2 : len(reference)-1]
			require.Contains(m.t, variables, name)
			return variables[name]
		})
	}
	for _, from := range container.EnvFrom {
		for name, value := range m.secret(m.t, from.SecretRef.Name) {
			variables[name] = string(value)
		}
	}
	for _, v := range container.Env {
		variables[v.Name] = expand(v.Value) + m.valueFrom(p.object, v.ValueFrom)
	}
	for name, value := range variables {
		p.env = append(p.env, name+"="+local.Replace(value))
	}
	var args []string
	for _, arg := range container.Args {
		args = append(args, local.Replace(expand(arg)))
	}
	p.process = start(m.t, object.Name, p.env, flotilla, args...)
	return p
}

func (m *machines) valueFrom(object *corev1.Pod, from *corev1.EnvVarSource) string {
	switch {
	case from == nil:
		return ""
	case from.ConfigMapKeyRef != nil:
		settings, err := m.CoreV1().ConfigMaps(namespace).Get(m.t.Context(), from.ConfigMapKeyRef.Name, metav1.GetOptions{})
		require.NoError(m.t, err)
		require.Contains(m.t, settings.Data, from.ConfigMapKeyRef.Key)
		return settings.Data[from.ConfigMapKeyRef.Key]
	case from.FieldRef.FieldPath == "metadata.name":
		return object.Name
	}
	return object.Labels[strings.TrimSuffix(strings.TrimPrefix(from.FieldRef.FieldPath, "metadata.labels['"), "']")]
}

// mount updates a pod's volumes, and returns pairs of mount path and local path.
func (m *machines) mount(object *corev1.Pod) (paths []string) {
	for _, mount := range object.Spec.Containers[0].VolumeMounts {
		volume := object.Spec.Volumes[slices.IndexFunc(object.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })]
		dir := filepath.Join(m.dir, string(object.UID), mount.Name)
		if claim := volume.PersistentVolumeClaim; claim != nil {
			dir = m.claim(claim.ClaimName)
			require.NoError(m.t, os.MkdirAll(dir+"/lost+found", 0o700))
		} else {
			m.project(dir, volume.Secret)
		}
		paths = append(paths, mount.MountPath, dir)
	}
	return paths
}

// The project method writes a Secret to a volume as the kubelet does. The files are symlinks that point into `..data`, which is replaced
// atomically.
func (m *machines) project(dir string, source *corev1.SecretVolumeSource) {
	files, changed := m.secret(m.t, source.SecretName), false
	if all := files; source.Items != nil {
		files = map[string][]byte{}
		for _, item := range source.Items {
			files[item.Path] = all[item.Key]
		}
	}
	for name, data := range files {
		was, _ := os.ReadFile(filepath.Join(dir, name))
		changed = changed || !bytes.Equal(was, data)
	}
	if !changed {
		return
	}
	require.NoError(m.t, os.MkdirAll(dir, 0o700))
	version, err := os.MkdirTemp(dir, "..")
	require.NoError(m.t, err)
	for name, data := range files {
		require.NoError(m.t, os.WriteFile(filepath.Join(version, name), data, 0o400))
		_ = os.Symlink(filepath.Join("..data", name), filepath.Join(dir, name)) // the link already exists after the first call
	}
	require.NoError(m.t, os.Symlink(version, dir+"/..next"))
	require.NoError(m.t, os.Rename(dir+"/..next", dir+"/..data"))
}

// exec is the equivalent of `kubectl exec POD -- flotilla`, and requires success.
func (m *machines) exec(name string, args ...string) string {
	m.t.Helper()
	p := start(m.t, strings.Join(args, " "), m.pods[name].env, flotilla, args...)
	require.Zero(m.t, p.wait(m.t), p.output())
	return p.output()
}
