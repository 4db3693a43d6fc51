package cert

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/internal/textfile/bom"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

func newListCommand(env *term.Env) *cobra.Command {
	return api.CertificateCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List node certificates and revoked certificates",
		Long: `Lists the certificates of current and removed nodes, by the SHA-256 fingerprint of their public
keys. It also lists all fingerprints that were revoked with 'cert revoke'.`,
		Example: "  $ flotilla cert list",
	}, func(ctx context.Context, client adminv1connect.CertificateServiceClient, out *output.Printer, _ []string) error {
		list, err := client.ListCertificates(ctx, &adminv1.ListCertificatesRequest{})
		if err != nil {
			return err
		}
		var rows [][]string
		for _, c := range list.GetCertificates() {
			nodes, revoked := c.GetNodes(), "-"
			for _, name := range c.GetRemovedNodes() {
				nodes = append(nodes, name+" (removed)")
			}
			if c.GetRevokeTime() != nil {
				revoked = c.GetRevokeTime().AsTime().Format(time.RFC3339)
			}
			rows = append(rows, []string{c.GetFingerprint(), cmp.Or(strings.Join(nodes, ", "), "-"), revoked})
		}
		return out.PrintEither(list, []string{"FINGERPRINT", "NODES", "REVOKED"}, rows)
	})
}

func newRevokeCommand(env *term.Env) *cobra.Command {
	return api.CertificateCommand(env, &cobra.Command{
		Use:   "revoke CERTIFICATE",
		Short: "Revoke a node or client certificate",
		Long: `Makes all nodes reject a certificate, and close its connections. CERTIFICATE is a PEM file, or the
SHA-256 fingerprint of the certificate or its public key. Prefer a file or a fingerprint from
'cert list', which revoke every certificate that has the same key.

The command requires an owner credential. It is rejected while a node uses the certificate, so
remove the node or give it a new key first.`,
		Example: "  $ flotilla cert revoke certs/node-n3.crt",
	}, func(ctx context.Context, client adminv1connect.CertificateServiceClient, out *output.Printer, args []string) error {
		f, err := fingerprintsOf(args[0])
		if err != nil {
			return err
		}
		if _, err := client.RevokeCertificate(ctx, &adminv1.RevokeCertificateRequest{Fingerprint: f.Key}); err != nil {
			return err
		}
		return out.PrintDone("revoked " + f.Key)
	})
}

func newUnrevokeCommand(env *term.Env) *cobra.Command {
	return api.CertificateCommand(env, &cobra.Command{
		Use:   "unrevoke CERTIFICATE",
		Short: "Delete the revocation of a certificate",
		Long: `Undoes 'cert revoke', after a mistake or once the certificate has expired. CERTIFICATE is a PEM
file, or a fingerprint from 'cert list'. The command requires an owner credential.`,
		Example: "  $ flotilla cert unrevoke certs/node-n3.crt",
	}, func(ctx context.Context, client adminv1connect.CertificateServiceClient, out *output.Printer, args []string) error {
		f, err := fingerprintsOf(args[0])
		if err != nil {
			return err
		}
		list, err := client.ListCertificates(ctx, &adminv1.ListCertificatesRequest{})
		if err != nil {
			return err
		}
		var revoked []string
		for _, c := range list.GetCertificates() {
			if listed := c.GetFingerprint(); c.GetRevokeTime() != nil && (listed == f.Key || listed == f.Certificate) {
				revoked = append(revoked, listed)
			}
		}
		if len(revoked) == 0 {
			revoked = []string{f.Key} // the server also resolves the fingerprint of a node's whole certificate
		}
		for _, fingerprint := range revoked {
			if _, err := client.UnrevokeCertificate(ctx, &adminv1.UnrevokeCertificateRequest{Fingerprint: fingerprint}); err != nil {
				return err
			}
		}
		return out.PrintDone(revoked[0] + " is no longer revoked")
	})
}

// fingerprintsOf accepts the path of a PEM file with one leaf certificate, or a fingerprint, which it returns in both fields.
func fingerprintsOf(arg string) (f revocation.Fingerprints, _ error) {
	if fingerprint, ok := revocation.Parse(arg); ok {
		return revocation.Fingerprints{Key: fingerprint, Certificate: fingerprint}, nil
	}
	text, err := textfile.Read(arg)
	if err != nil {
		return f, exit.Usagef("expected a SHA-256 fingerprint or a certificate file: %w", err)
	}
	var lines []byte
	for line := range bytes.Lines(text) { // in concatenated files, a byte order mark would hide a certificate
		lines = append(lines, bom.DecodeString(string(line))...)
	}
	noLeaf := exit.Usagef("%s contains no PEM certificate", arg)
	for block, rest := pem.Decode(lines); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		switch parsed, err := x509.ParseCertificate(block.Bytes); {
		case err != nil:
			return f, exit.Usagef("invalid certificate in %s: %w", arg, err)
		case parsed.IsCA:
			noLeaf = exit.Usagef("%s is a CA, which cannot be revoked: remove it from the nodes' CA files instead", arg)
		case f.Key != "" && f != revocation.Of(parsed):
			return f, exit.Usagef("%s contains several node or client certificates: pass one at a time", arg)
		default:
			f = revocation.Of(parsed)
		}
	}
	if f.Key == "" {
		return f, noLeaf
	}
	return f, nil
}
