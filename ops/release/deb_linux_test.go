package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The debian type represents a fresh Debian container that runs systemd and has no network.
type debian struct {
	t *testing.T
	// root is the container's root directory. The init field is the PID of the container's init process.
	root, init string
}

func bootDebian(t *testing.T) *debian {
	t.Helper()
	d := &debian{t: t, root: filepath.Join(t.TempDir(), "debian")}
	must(t, "debootstrap", "--variant=minbase", "--include=systemd,dbus,man-db,bash-completion", "bookworm", d.root)
	container, _ := background(t, "systemd-nspawn", "--quiet", "--directory", d.root, "--register=no", "--keep-unit", "--private-network", "--console=passive",
		"--boot", "systemd.show_status=false")
	require.Eventually(t, func() bool {
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", container.Pid))
		d.init = strings.TrimSpace(string(children))
		if name, _ := os.ReadFile("/proc/" + d.init + "/comm"); string(name) != "systemd\n" { // until then, the process sees the host's files
			return false
		}
		state, _ := d.try("systemctl is-system-running --wait")
		return state == "running" || state == "degraded"
	}, patience, 100*time.Millisecond)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(d.try("journalctl --unit flotilla --lines 50"))
		}
	})
	return d
}

func (d *debian) try(script string) (string, error) {
	d.t.Helper()
	return try(d.t, "nsenter", "--all", "--target", d.init, "env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "bash", "-ec", script)
}

func (d *debian) run(script string) string {
	d.t.Helper()
	printed, err := d.try(script)
	require.NoError(d.t, err, "%s\n%s", script, printed)
	return printed
}

func (d *debian) awaitLog(text string) {
	d.t.Helper()
	require.Eventually(d.t, func() bool {
		log, _ := d.try("journalctl --unit flotilla")
		return strings.Contains(log, text)
	}, patience, 200*time.Millisecond, text)
}

// files lists the files that a package could leave behind, except those owned by dpkg, man and the journal.
func (d *debian) files() string {
	d.t.Helper()
	return d.run("find /etc /usr /var -xdev -ipath '*flotilla*' ! -path '/var/cache/man/*'; getent passwd flotilla || true; getent group flotilla || true")
}

// formerPackage builds a Debian package with the binary of the last release. Its version is 0.1.0, so that the current package counts as an
// upgrade.
func formerPackage(t *testing.T) []byte {
	t.Helper()
	program := read(t, os.Getenv("FLOTILLA_LAST_RELEASE"))
	r := standIn()
	r.version = "0.1.0"
	packed, err := r.deb(build{platform: platform{"linux", runtime.GOARCH}, programs: []file{{"flotilla", modeProgram, program}}})
	require.NoError(t, err)
	return packed
}

// TestDebianPackageLifecycle installs, runs, upgrades and removes the package. Data survives the upgrade, and an accidental downgrade
// is prevented.
func TestDebianPackageLifecycle(t *testing.T) {
	dir, version := made(t)
	d := bootDebian(t)
	require.NoError(t, os.WriteFile(d.root+"/root/new.deb", read(t, dir, "flotilla_"+version+"_"+runtime.GOARCH+".deb"), modeText))
	require.NoError(t, os.WriteFile(d.root+"/root/old.deb", formerPackage(t), modeText))
	const (
		ready = "/root/flotilla node ready --wait 2m"
		as    = `export FLOTILLA_API_URL=http://127.0.0.1:7700 FLOTILLA_API_KEY=$(grep -o 'flk_[a-z0-9_]*' /var/lib/flotilla/tenant-acme.json); `
		pid   = "systemctl show --value --property MainPID flotilla"
	)

	t.Log("a new installation starts nothing, and a node without a cluster says what it lacks")
	require.Contains(t, d.run("dpkg -i /root/new.deb; cp /usr/bin/flotilla /root"), "systemctl enable --now flotilla")
	require.Equal(t, "0", d.run(pid))
	require.Empty(t, d.run("systemd-analyze verify /lib/systemd/system/flotilla.service"))
	security := d.run("systemd-analyze security --offline=true /lib/systemd/system/flotilla.service | tail -n 1")
	t.Log(security)
	require.Regexp(t, `: \d\.\d OK`, security)
	require.Contains(t, d.run("MANWIDTH=200 man --warnings flotilla-serve"), "FLOTILLA_LISTEN_API for --listen-api")
	require.Empty(t, d.run("for page in /usr/share/man/man1/flotilla*; do MANWIDTH=200 man --warnings -l $page 2>&1 >/dev/null; done"))
	require.Contains(t, d.run(`set +e; . /usr/share/bash-completion/bash_completion; __load_completion flotilla; COMP_WORDS=(flotilla backu); COMP_CWORD=1; COMP_LINE='flotilla backu'
		COMP_POINT=14; __start_flotilla 2>/dev/null; echo "${COMPREPLY[@]}"`), "backup")
	require.Equal(t, "root flotilla 640", d.run("stat -c '%U %G %a' /etc/flotilla/root.key"))
	require.Equal(t, "flotilla flotilla 600", d.run("stat -c '%U %G %a' /etc/flotilla/join.secret"))
	d.run("systemctl start flotilla")
	d.awaitLog("first node with --bootstrap")
	d.run("dpkg --purge flotilla; rm -rf /var/lib/flotilla")
	d.run("dpkg -i /root/new.deb; dpkg --purge flotilla")
	require.Empty(t, d.files(), "without data nothing is left")

	t.Log("an upgrade restarts the node, with its settings and data")
	// Packages before 0.5.0 did not create these files.
	d.run("dpkg -i /root/old.deb; cd /etc/flotilla; rm -r root.key root-key.env credentials")
	d.run("printf 'bootstrap: true\\ntenant: acme\\n' >> /etc/flotilla/flotilla.yaml; systemctl enable --now flotilla; " + ready)
	d.run("timeout 120 sh -c 'until [ -s /var/lib/flotilla/tenant-acme.json ]; do sleep 0.1; done'")
	d.run(as + "flotilla kv put greeting hello; flotilla queue send mails welcome")
	before := d.run(pid)
	d.run("dpkg -i /root/new.deb; " + ready)
	require.NotEqual(t, before, d.run(pid))
	require.Eventually(t, func() bool { // the node becomes ready before the catalog lists its new version
		nodes, _ := d.try("flotilla node list")
		return strings.Contains(nodes, "v"+version+"+")
	}, patience, 200*time.Millisecond)
	require.Equal(t, "hello", d.run(as+"flotilla kv get greeting"))
	require.Contains(t, d.run(as+"flotilla queue receive mails"), "welcome")
	require.Equal(t, "flotilla 700", d.run("stat -c '%U %a' /var/lib/flotilla"))
	require.Regexp(t, `NoNewPrivs:\s+1\s+Seccomp:\s+2`, d.run("cat /proc/$("+pid+")/status"))

	t.Log("a killed node is restarted, and can run flotilla-buckets in its systemd sandbox")
	d.run(`echo "backup_to: s3://ships?endpoint=http://127.0.0.1:1&region=here" >> /etc/flotilla/flotilla.yaml
		printf 'AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY=test\n' > /etc/flotilla/environment; kill -KILL $(` + pid + ")")
	d.awaitLog("127.0.0.1:1: connect: connection refused")
	d.run("rm /etc/flotilla/environment; sed -i /^backup_to/d /etc/flotilla/flotilla.yaml; systemctl restart flotilla; " + ready)

	t.Log("a node is restarted after it exits with the status of a panic")
	before = d.run(pid)
	d.run("kill -QUIT " + before)
	d.awaitLog("status=2/INVALIDARGUMENT")
	d.run(ready)
	require.NotEqual(t, before, d.run(pid))

	t.Log("a downgrade is rejected before anything changes")
	before = d.run(pid)
	refusal, err := d.try("dpkg -i /root/old.deb")
	require.Error(t, err)
	require.Contains(t, refusal, "FLOTILLA_GO_BACK=1")
	require.Equal(t, before, d.run(pid))
	require.Equal(t, "ii  "+version, d.run("dpkg-query --show --showformat '${db:Status-Abbrev} ${Version}' flotilla"))
	d.run("FLOTILLA_GO_BACK=1 dpkg -i /root/old.deb")
	d.awaitLog("newer version") // the old version detects the newer data and leaves it unchanged
	require.Equal(t, "hello", d.run("dpkg -i /root/new.deb >/dev/null; systemctl restart flotilla; "+ready+" >/dev/null 2>&1; "+as+"flotilla kv get greeting"))

	t.Log("removing stops the node, and purging keeps only its data and its join secret")
	d.run("dpkg --remove flotilla")
	require.Equal(t, "0", d.run(pid))
	require.Contains(t, d.run("dpkg --purge flotilla"), "Kept the files in /var/lib/flotilla /etc/flotilla, and")
	require.Equal(t, "join.secret", d.run("ls -A /etc/flotilla"))
	d.run("rm -r /var/lib/flotilla /etc/flotilla; userdel flotilla")
	require.Empty(t, d.files())
}
