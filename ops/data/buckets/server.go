package buckets

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"sync"
)

// callerFile is the number of the file that the caller is connected to.
const callerFile = 3

// An Opener opens the bucket of an address without a path.
type Opener func(ctx context.Context, bucket *url.URL) (Objects, error)

// Caller returns the connection to the program that has started this one.
func Caller() (net.Conn, error) {
	file := os.NewFile(callerFile, "caller")
	conn, err := net.FileConn(file)
	if err != nil {
		return nil, errors.New("this binary is started by flotilla for backups in object storage: see 'flotilla backup --help'")
	}
	return conn, file.Close() // the programs that give out credentials do not get it
}

// Serve handles requests until the connection closes.
func Serve(caller net.Conn, open Opener) {
	s := &server{open: open}
	mux := http.NewServeMux()
	for verb, do := range map[string]operation{
		verbOpen: nothing, verbWrite: write, verbRead: read, verbRemove: remove, verbList: list,
		verbCanLock: locking, verbWriteLocked: locking, verbLockOf: locking, verbExtend: locking,
	} {
		mux.HandleFunc("POST "+verb, func(w http.ResponseWriter, r *http.Request) {
			if err := s.answer(w, r, do); err != nil {
				w.Header().Set(http.TrailerPrefix+failureTrailer, encodeFailure(err))
			}
		})
	}
	only := &oneConnection{next: make(chan net.Conn, 1), address: caller.LocalAddr()}
	only.next <- caller
	service := http.Server{ //nolint:gosec // its only caller is its parent
		Handler: mux, Protocols: protocols(), ErrorLog: log.New(io.Discard, "", 0),
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state == http.StateClosed {
				_ = only.Close()
			}
		},
	}
	_ = service.Serve(only) // it fails only because the connection has ended
}

// server has the one bucket that its caller uses.
type server struct {
	open Opener

	mu      sync.Mutex
	objects Objects // nil until a request could open it
}

type operation func(w http.ResponseWriter, r *http.Request, objects Objects) error

func (s *server) answer(w http.ResponseWriter, r *http.Request, do operation) (err error) {
	defer func() { // some libraries fail hard at what an address says
		if failure := recover(); failure != nil {
			err = fmt.Errorf("the storage client library cannot use this address (%v)", failure)
		}
	}()
	objects, err := s.bucket(r)
	if err != nil {
		return err
	}
	return do(w, r, objects)
}

func (s *server) bucket(r *http.Request) (Objects, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.objects != nil {
		return s.objects, nil
	}
	address, err := url.Parse(r.URL.Query().Get("bucket"))
	if err != nil {
		return nil, err
	}
	objects, err := s.open(r.Context(), address)
	if err != nil {
		return nil, err
	}
	s.objects = objects
	return objects, nil
}

func nothing(http.ResponseWriter, *http.Request, Objects) error { return nil }

func write(_ http.ResponseWriter, r *http.Request, objects Objects) error {
	data, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	return objects.Write(r.Context(), r.URL.Query().Get("name"), data)
}

func read(w http.ResponseWriter, r *http.Request, objects Objects) error {
	data, err := objects.Read(r.Context(), r.URL.Query().Get("name"), func(bytes int) {
		w.Header().Set(sizeHeader, strconv.Itoa(bytes))
		_ = http.NewResponseController(w).Flush() // a caller that is gone cancels the read
	})
	if err == nil {
		_, err = w.Write(data) //nolint:gosec // no browser reads it
	}
	return err
}

func remove(_ http.ResponseWriter, r *http.Request, objects Objects) error {
	return objects.Remove(r.Context(), r.URL.Query().Get("name"))
}

func list(w http.ResponseWriter, r *http.Request, objects Objects) error {
	query := r.URL.Query()
	page, err := objects.List(r.Context(), query.Get("name"), query.Get("folders") == "true", []byte(query.Get("from")))
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(page)
}

// oneConnection is a net.Listener that has a single connection.
type oneConnection struct {
	next    chan net.Conn
	address net.Addr
	closing sync.Once
}

func (l *oneConnection) Accept() (net.Conn, error) {
	if conn, ok := <-l.next; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l *oneConnection) Close() error {
	l.closing.Do(func() { close(l.next) })
	return nil
}

func (l *oneConnection) Addr() net.Addr { return l.address }
