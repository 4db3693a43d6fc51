package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// progressInterval is the interval between watch progress notifications that kubeadm configures.
const progressInterval = "5s"

// startEtcds starts a single-member etcd cluster for each control plane.
func startEtcds(ctx context.Context, s *site) (*system, error) {
	certificate := s.authority.server
	return startEach(ctx, s, "etcd", func(name, address string) *exec.Cmd {
		peer := "http://" + s.address(ctx)
		return s.command(ctx, filepath.Join(s.bin, "etcd"), "--data-dir", filepath.Join(s.dir, name), "--log-level", "warn",
			"--listen-client-urls", "https://"+address, "--advertise-client-urls", "https://"+address,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer,
			"--cert-file", certificate.Cert, "--key-file", certificate.Key, "--trusted-ca-file", certificate.CA, "--client-cert-auth",
			"--watch-progress-notify-interval", progressInterval)
	})
}

// startKines starts one PostgreSQL server, and a kine process with its own database for each control plane, as Kamaji does.
func startKines(ctx context.Context, s *site) (*system, error) {
	if _, err := exec.LookPath(s.kine); err != nil {
		return nil, fmt.Errorf("give the program with -kine: %w", err)
	}
	postgres, at, err := startPostgres(ctx, s)
	if err != nil {
		return nil, err
	}
	certificate := s.authority.server
	sys, err := startEach(ctx, s, "kine", func(name, address string) *exec.Cmd {
		return s.command(ctx, s.kine, "--listen-address", address, "--metrics-bind-address", "0",
			"--endpoint", fmt.Sprintf("postgres://planes@%s/%s?sslmode=disable", at, strings.ReplaceAll(name, "-", "")),
			"--server-cert-file", certificate.Cert, "--server-key-file", certificate.Key, "--trusted-ca-file", certificate.CA,
			"--watch-progress-notify-interval", progressInterval)
	})
	sys.servers = append(sys.servers, postgres)
	return sys, err
}

// startEach starts a server for each control plane.
func startEach(ctx context.Context, s *site, kind string, command func(name, address string) *exec.Cmd) (*system, error) {
	sys := &system{servers: make([]*process, s.planes), stores: make([]store, s.planes)}
	client, err := s.authority.issue("client", "client")
	if err != nil {
		return sys, err
	}
	return sys, inParallel(ctx, "start servers", 6, s.planes, func(i int) (err error) {
		name, address := fmt.Sprintf("%s-%d", kind, i), s.address(ctx)
		sys.stores[i] = store{[]string{"https://" + address}, client}
		if sys.servers[i], err = s.start(name, command(name, address)); err != nil {
			return err
		}
		return sys.servers[i].await(ctx, listens(address))
	})
}

// startPostgres starts PostgreSQL with default settings, except for the connection limit.
func startPostgres(ctx context.Context, s *site) (p *process, address string, err error) {
	programs := s.postgres
	if programs == "" {
		found, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
		if len(found) == 0 {
			return nil, "", errors.New("install Debian's postgresql, or give -postgres")
		}
		programs = found[len(found)-1]
	}
	data := filepath.Join(s.dir, "postgres")
	if err := os.Mkdir(data, 0o700); err != nil {
		return nil, "", err
	}
	var as *syscall.Credential
	if os.Geteuid() == 0 {
		nobody, err := user.Lookup("nobody")
		if err != nil {
			return nil, "", err
		}
		id, _ := strconv.ParseUint(nobody.Uid, 10, 31) // it is a number on Linux
		as = &syscall.Credential{Uid: uint32(id), Gid: uint32(id)}
		if err := os.Chown(data, int(id), int(id)); err != nil {
			return nil, "", err
		}
	}
	command := func(ctx context.Context, program string, args ...string) *exec.Cmd {
		cmd := s.command(ctx, filepath.Join(programs, program), args...)
		cmd.Dir, cmd.SysProcAttr.Credential = data, as
		cmd.SysProcAttr.Pdeathsig = syscall.SIGQUIT // on SIGQUIT, PostgreSQL stops its children and frees its shared memory
		return cmd
	}
	if _, err := output(command(ctx, "initdb", "--no-sync", "--auth", "trust", "--username", "planes", data)); err != nil {
		return nil, "", err
	}
	address = s.address(ctx)
	host, port, _ := strings.Cut(address, ":")
	p, err = s.start("postgres", command(ctx, "postgres", "-D", data, "-h", host, "-p", port, "-k", "", "-N", strconv.Itoa(10*s.planes+4*s.flooders+200)))
	if err != nil {
		return nil, "", err
	}
	return p, address, p.await(ctx, func(ctx context.Context) error {
		_, err := output(command(ctx, "pg_isready", "-h", host, "-p", port, "-U", "planes"))
		return err
	})
}
