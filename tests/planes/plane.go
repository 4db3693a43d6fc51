package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	plain "k8s.io/apiserver/pkg/storage/value/encrypt/identity"
	"k8s.io/utils/clock"
)

// store is where a control plane keeps its objects.
type store struct {
	Endpoints []string
	identity
}

// The numbers of leases and pods in a control plane. The load updates only these objects.
const (
	leases, leaseBytes = 12, 300
	pods, objectBytes  = 40, 2000
	listed             = 10
)

// plane simulates a kube-apiserver's storage traffic with the real Kubernetes storage layer. All objects use that layer's example type.
type plane struct {
	client                     *kubernetes.Client
	compactor                  etcd3.Compactor
	stopCompactor              func()
	codec                      runtime.Codec
	leases, pods, events, rest storage.Interface
	// cached holds the latest version of each written object, like the kube-apiserver watch cache.
	cached sync.Map
	// relists counts the watches that had to restart.
	relists atomic.Int64
}

func openPlane(at store, compact time.Duration) (*plane, error) {
	scheme := runtime.NewScheme()
	if err := errors.Join(example.AddToScheme(scheme), examplev1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	codecs := serializer.NewCodecFactory(scheme)
	protobuf, _ := runtime.SerializerInfoForMediaType(codecs.SupportedMediaTypes(), runtime.ContentTypeProtobuf)
	p := &plane{codec: codecs.CodecForVersions(protobuf.Serializer, protobuf.Serializer, examplev1.SchemeGroupVersion, runtime.InternalGroupVersioner)}
	tlsConfig, err := at.clientConfig()
	if err != nil {
		return nil, err
	}
	if p.client, err = kubernetes.New(clientv3.Config{Endpoints: at.Endpoints, TLS: tlsConfig, DialTimeout: 20 * time.Second, Logger: zap.NewNop()}); err != nil {
		return nil, err
	}
	compactor := etcd3.NewCompactor(p.client.Client, compact, clock.RealClock{}, nil)
	p.compactor, p.stopCompactor = compactor, compactor.Stop
	for name, into := range map[string]*storage.Interface{"leases": &p.leases, "pods": &p.pods, "events": &p.events, "configmaps": &p.rest} {
		if *into, err = p.resource(name); err != nil {
			p.close()
			return nil, err
		}
	}
	return p, nil
}

func (p *plane) resource(name string) (storage.Interface, error) {
	var versioner storage.APIObjectVersioner
	return etcd3.New(p.client, p.compactor, p.codec,
		func() runtime.Object { return new(example.Pod) }, func() runtime.Object { return new(example.PodList) },
		"/registry", "/"+name+"/", schema.GroupResource{Resource: name}, plain.NewEncryptCheckTransformer(),
		etcd3.NewDefaultLeaseManagerConfig(), etcd3.NewDefaultDecoder(p.codec, versioner), versioner)
}

func (p *plane) close() {
	p.stopCompactor()
	_ = p.client.Close() // the error is irrelevant during cleanup
}

// dueAnnotation holds the scheduled time of an object's write, in Unix nanoseconds. Watchers use it to measure event latency.
const dueAnnotation = "due"

func newObject(name string, bytes int) *example.Pod {
	payload := make([]byte, 0, bytes+32)
	for len(payload) < bytes {
		payload = append(payload, rand.Text()...)
	}
	return &example.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", Annotations: map[string]string{"payload": string(payload)}}}
}

func objectKey(resource string, i int) string {
	return fmt.Sprintf("/%s/default/object-%06d", resource, i)
}

// write creates or changes an object.
func (p *plane) write(ctx context.Context, in storage.Interface, key string, bytes int, due time.Time) error {
	last, _ := p.cached.Load(key)
	var cached runtime.Object
	if known, ok := last.(*example.Pod); ok {
		cached = known.DeepCopy()
	}
	written := new(example.Pod)
	err := in.GuaranteedUpdate(ctx, key, written, true, nil, func(stored runtime.Object, _ storage.ResponseMeta) (runtime.Object, *uint64, error) {
		object, ok := stored.DeepCopyObject().(*example.Pod)
		if !ok || object.Name == "" {
			object = newObject("object", bytes)
		}
		object.Annotations[dueAnnotation] = strconv.FormatInt(due.UnixNano(), 10)
		return object, nil, nil
	}, cached)
	if err == nil {
		p.cached.Store(key, written)
	}
	return err
}

// fill creates the control plane's initial objects.
func (p *plane) fill(ctx context.Context, objects int) (err error) {
	for i := 0; i < objects && err == nil; i++ {
		switch {
		case i < leases:
			err = p.write(ctx, p.leases, objectKey("leases", i), leaseBytes, time.Now())
		case i < leases+pods:
			err = p.write(ctx, p.pods, objectKey("pods", i-leases), objectBytes, time.Now())
		default:
			err = p.rest.Create(ctx, objectKey("configmaps", i), newObject("object", objectBytes), nil, 0)
		}
	}
	return err
}

// call makes the control plane's nth call. Of every ten calls, four renew a lease, two change a pod, one creates an event that
// expires, two read a lease, and one lists pods.
func (p *plane) call(ctx context.Context, n int, due time.Time) error {
	const eventSeconds = 3600
	switch round := n / 10; n % 10 {
	case 0, 3, 5, 8:
		return p.write(ctx, p.leases, objectKey("leases", n%leases), leaseBytes, due)
	case 1, 6:
		return p.write(ctx, p.pods, objectKey("pods", n/5%pods), objectBytes, due)
	case 2:
		return p.events.Create(ctx, objectKey("events", round), newObject("event", leaseBytes), nil, eventSeconds)
	case 4, 9:
		return p.leases.Get(ctx, objectKey("leases", round%leases), storage.GetOptions{}, new(example.Pod))
	default:
		page, list := storage.Everything, new(example.PodList)
		// With a selector, a page is read as a plain range. Otherwise it is streamed, and kine 0.17 then omits the revision.
		page.Limit, page.Field, page.GetAttrs = listed, fields.OneTermEqualSelector("metadata.namespace", "default"), storage.DefaultNamespaceScopedAttr
		err := p.pods.GetList(ctx, "/pods/", storage.ListOptions{Predicate: page, Recursive: true}, list)
		if err == nil && len(list.Items) != listed {
			return fmt.Errorf("a list has %d pods, not %d", len(list.Items), listed)
		}
		return err
	}
}

// watchAll watches leases, pods and idle resources until ctx is done. For each event, it calls seen with the write's scheduled time.
func (p *plane) watchAll(ctx context.Context, watches int, seen func(due time.Time)) error {
	names := []string{"leases", "pods"}
	for len(names) < watches {
		names = append(names, fmt.Sprint("idle", len(names)))
	}
	for _, name := range names {
		resource, err := p.resource(name)
		if err != nil {
			return err
		}
		w, err := listAndWatch(ctx, resource, name)
		if err != nil {
			return fmt.Errorf("watch %s: %w", name, err)
		}
		go func() {
			for ctx.Err() == nil {
				if err == nil {
					readEvents(w, seen)
				}
				if wait(ctx, 100*time.Millisecond) {
					p.relists.Add(1)
					w, err = listAndWatch(ctx, resource, name)
				}
			}
		}()
	}
	return nil
}

func listAndWatch(ctx context.Context, resource storage.Interface, name string) (watch.Interface, error) {
	options, list := storage.ListOptions{Predicate: storage.Everything, Recursive: true}, new(example.PodList)
	if err := resource.GetList(ctx, "/"+name+"/", options, list); err != nil {
		return nil, err
	}
	options.ResourceVersion, options.ProgressNotify = list.ResourceVersion, true
	return resource.Watch(ctx, "/"+name+"/", options)
}

func readEvents(w watch.Interface, seen func(due time.Time)) {
	defer w.Stop()
	for event := range w.ResultChan() {
		if object, ok := event.Object.(*example.Pod); ok && event.Type == watch.Modified {
			if due, err := strconv.ParseInt(object.Annotations[dueAnnotation], 10, 64); err == nil {
				seen(time.Unix(0, due))
			}
		}
	}
}
