// Package tlsfiles builds TLS configurations from PEM files, and reloads a certificate when its files change.
// Errors name the flag that specified the file, and suggest a fix.
//
//	files, err := tlsfiles.InDir(tlsfiles.Setting{Flag: "--cert-dir", Value: dir}, name)
//	identity, err := tlsfiles.Load(files, tlsfiles.Env{Now: time.Now, Log: log})
//	server, client, err := identity.Nodes() // ports between nodes
//	api := identity.API()                   // no client certificates
//	etcd := identity.Etcd()                 // optional client certificates
//
// The CA file is read only once. To rotate the CA, put both the old and the new CA in the file, restart each
// node, and then replace the node certificates.
package tlsfiles

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/flotillakv/flotilla/ops/tls/cert"
)

// A Setting is a flag, such as --cert-file, and the value that it has.
type Setting struct{ Flag, Value string }

// Files are where a node's certificate is, all in PEM.
type Files struct {
	// Cert and Key are the certificate and its key; others that vouch for the
	// certificate may follow it.
	Cert, Key Setting
	// CA is the authority, or several. Between nodes it vouches for all of
	// them; for the etcd v3 API, for the clients that are let in. It may be
	// empty for ports that ask for no certificates.
	CA Setting
}

// Validate names the settings that need each other.
func (f Files) Validate() error {
	switch {
	case (f.Cert.Value == "") != (f.Key.Value == ""):
		return fmt.Errorf("%s and %s must be set together", f.Cert.Flag, f.Key.Flag)
	case f.CA.Value != "" && f.Cert.Value == "":
		return fmt.Errorf("%s requires %s", f.CA.Flag, f.Cert.Flag)
	}
	return nil
}

// InDir are the files of a directory as 'flotilla cert' writes them: the
// authority, and the certificate of the named node. If no node is named there
// must be one only.
func InDir(dir, node Setting) (Files, error) {
	name := node.Value
	if name == "" {
		names, err := cert.NodesIn(dir.Value)
		switch {
		case err != nil:
			return Files{}, &FileError{Flag: dir.Flag, Path: dir.Value, Err: err, Advice: adviceMake}
		case len(names) == 0:
			return Files{}, &FileError{Flag: dir.Flag, Path: dir.Value, Err: errors.New("no node certificate found"), Advice: adviceMake}
		case len(names) > 1:
			return Files{}, &FileError{
				Flag: dir.Flag, Path: dir.Value, Err: fmt.Errorf("found certificates for %s", strings.Join(names, ", ")),
				Advice: fmt.Sprintf("select this node's certificate with %s", node.Flag),
			}
		}
		name = names[0]
	}
	own := cert.NodeFiles(dir.Value, name)
	return Files{
		Cert: Setting{dir.Flag, own.Cert}, Key: Setting{dir.Flag, own.Key},
		CA: Setting{dir.Flag, cert.AuthorityFile(dir.Value)},
	}, nil
}

const (
	adviceMake = "create one with 'flotilla cert node NAME --host HOST'"
	adviceCA   = "create one with 'flotilla cert ca'"
)

// A FileError is a file that is not what its flag needs.
type FileError struct {
	// Flag named the file, and Path is where it is.
	Flag, Path string
	// Err is what is wrong.
	Err error
	// Advice is what to do.
	Advice string
}

func (e *FileError) Error() string {
	if _, ok := errors.AsType[*os.PathError](e.Err); ok { // it includes the path
		return fmt.Sprintf("%s: %v: %s", e.Flag, e.Err, e.Advice)
	}
	return fmt.Sprintf("%s: %s: %v: %s", e.Flag, e.Path, e.Err, e.Advice)
}

func (e *FileError) Unwrap() error { return e.Err }

// wrong is an error about a setting's file.
func (s Setting) wrong(err error, advice string) error {
	return &FileError{Flag: s.Flag, Path: s.Value, Err: err, Advice: advice}
}
