// Package applications checks that unmodified etcd applications stay stable during routine operations on a cluster. It runs
// Patroni with PostgreSQL, Traefik and CoreDNS with the settings in docs/migrate/applications.md, on Linux.
//
// `make test-applications` installs them, runs the test and saves their logs in bin/applications/logs. Each phase is a subtest.
// The cluster starts with the last release, so include the upgrade when you select phases:
//
//	make test-applications TESTFLAGS="-run '/(upgrade|rotation)'"
package applications
