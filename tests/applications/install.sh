#!/bin/sh
# Installs the missing applications: Patroni and PostgreSQL from Debian, and Traefik and CoreDNS from conda-forge into the
# directory $1. No server is started.
set -eu

# If python3-openssl is installed, Patroni needs python3-idna to verify certificates. No package declares that.
missing=
for package in patroni python3-etcd python3-idna postgresql; do
	[ "$(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing="$missing $package"
done
if [ -n "$missing" ]; then
	if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
		echo "install these Debian packages, which the tests need:$missing" >&2
		exit 1
	fi
	echo "Installing$missing"
	# By default, the PostgreSQL package creates a database and starts it. Patroni's service stays off until it is configured.
	setting=/etc/postgresql-common/createcluster.d/flotilla-tests.conf
	mkdir -p "$(dirname "$setting")"
	trap 'rm -f "$setting"' EXIT
	trap 'exit 1' HUP INT TERM
	echo 'create_main_cluster = false' >"$setting"
	apt-get update -qq
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing >/dev/null
fi

if ! command -v traefik >/dev/null || ! command -v coredns >/dev/null; then
	echo "Installing Traefik and CoreDNS"
	micromamba create -q -y -p "$1" -c conda-forge 'traefik=3' coredns || {
		echo "install micromamba, or put traefik and coredns in the PATH" >&2
		exit 1
	}
fi
