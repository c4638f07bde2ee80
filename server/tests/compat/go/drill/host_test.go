package drill

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

const home = "/home/operator"

// A host has its own root file system, mounts, processes and network. The administrator's host shares its network with
// this process, whose clients therefore connect from there.
type host struct {
	t    *testing.T
	name string
	// number is the last byte of a member's address, or 0 for the administrator's host.
	number int
	init   *exec.Cmd
	// A host of the node test has no namespaces. It has a command that runs a script, or a DNS name.
	runner  []string
	dnsName string
}

func newHost(t *testing.T, name string, number int) *host {
	h := &host{t: t, name: name, number: number}
	system(supportFile("host.sh"), "create", h.dir())
	h.boot()
	return h
}

func (h *host) dir() string             { return filepath.Join(scratch, h.name) }
func (h *host) path(file string) string { return filepath.Join(h.dir(), "root", file) }
func (h *host) pid() string             { return strconv.Itoa(h.init.Process.Pid) }

func (h *host) endpoint() string {
	return "https://" + cmp.Or(h.dnsName, fmt.Sprintf("10.0.1.%d", h.number)) + ":2379"
}

// port is the host's port on the bridge. Each boot has another, because the kernel removes the old one asynchronously.
func (h *host) port() string { return "port" + h.pid() }

func (h *host) boot() {
	h.init = exec.Command(supportFile("host.sh"), "boot", h.dir())
	h.init.Stderr = os.Stderr
	h.init.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID}
	if h.number != 0 {
		h.init.SysProcAttr.Cloneflags |= syscall.CLONE_NEWNET
	}
	booted := bufio.NewReader(must(h.init.StdoutPipe()))
	must(0, h.init.Start())
	must(booted.ReadString('\n'))
	if h.number != 0 {
		// A constant MAC address keeps the other hosts' ARP caches valid.
		system("ip", "link", "add", "name", h.port(), "up", "master", "lan", "type", "veth",
			"peer", "name", "eth0", "address", fmt.Sprintf("02:00:00:00:00:%02d", h.number), "netns", h.pid())
		h.run(fmt.Sprintf("ip address add 10.0.1.%d/24 dev eth0 && ip link set eth0 up", h.number))
	}
	h.run("if systemctl is-enabled detcd &>/dev/null; then systemctl start --no-block detcd; fi")
}

// powerOff kills all processes. If it is silent, the other ends of their connections are not told.
func (h *host) powerOff(silent bool) {
	report("%s: power off (silent: %v)", h.name, silent)
	// The open namespace keeps the port in existence until it is deleted here.
	defer must(os.Open("/proc/" + h.pid() + "/ns/net")).Close()
	if silent {
		system("ip", "link", "set", h.port(), "down")
	}
	must(0, h.init.Process.Kill())
	must(h.init.Process.Wait())
	system("ip", "link", "delete", h.port())
}

// replaceDisk leaves an empty data directory that belongs to root, like the mount point of a new file system.
func (h *host) replaceDisk() {
	must(0, os.RemoveAll(h.path("/var/lib/detcd")))
	must(0, os.Mkdir(h.path("/var/lib/detcd"), 0o755))
}

// replaceMachine boots a new installation of Debian at the address of a host that is off.
func (h *host) replaceMachine() {
	system("umount", h.path("/"))
	must(0, os.RemoveAll(h.dir()))
	*h = *newHost(h.t, h.name, h.number)
}

// shell runs a script as root and without `set -e`.
func (h *host) shell(ctx context.Context, script string) *exec.Cmd {
	if h.runner != nil {
		command := exec.CommandContext(ctx, h.runner[0], slices.Concat(h.runner[1:], []string{script})...)
		command.WaitDelay = time.Second
		return command
	}
	command := exec.CommandContext(ctx, "nsenter", "--target", h.pid(), "--mount", "--net", "--pid", "--root", "--wd",
		"bash", "-c", "[ ! -e ~/.variables ] || . ~/.variables\n"+script)
	command.Env = []string{"PATH=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=" + home, "LANG=C.UTF-8"}
	command.WaitDelay = time.Second
	return command
}

func (h *host) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	output, err := h.shell(ctx, script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s# %s\n%s%w", h.name, script, output, err)
	}
	return strings.TrimSpace(string(output)), err
}

func (h *host) run(script string) string {
	h.t.Helper()
	output, err := h.try(script)
	if err != nil {
		h.t.Fatal(err)
	}
	log := h.openLog("shell")
	defer log.Close()
	fmt.Fprintf(log, "# %s\n%s\n", script, output)
	return output
}

// succeeds makes a condition for polling.
func (h *host) succeeds(script string) func() error {
	return func() error {
		_, err := h.try(script)
		return err
	}
}

// spawn starts a program that nothing restarts. It ends with its host.
func (h *host) spawn(name, script string) {
	log := h.openLog(name)
	defer log.Close()
	command := h.shell(context.Background(), script)
	command.Stdout, command.Stderr = log, log
	must(0, command.Start())
}

func (h *host) logPath(name string) string { return h.path("/var/log/drill/" + name + ".log") }

func (h *host) openLog(name string) *os.File {
	return must(os.OpenFile(h.logPath(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644))
}

// send copies files into a directory of another host. As with scp, new files belong to root and existing ones keep their owner.
func (h *host) send(pattern string, to *host, dir string) {
	must(0, os.MkdirAll(to.path(dir), 0o755))
	system("cp", append([]string{"-r", "-t", to.path(dir)}, must(filepath.Glob(h.path(pattern)))...)...)
}

func printLogs() {
	for _, path := range must(filepath.Glob(scratch + "/*/root/var/log/drill/*.log")) {
		fmt.Printf("\n==> %s <==\n", strings.TrimPrefix(path, scratch))
		lines := strings.Split(string(must(os.ReadFile(path))), "\n")
		for _, line := range lines[max(0, len(lines)-50):] {
			fmt.Printf("%.500s\n", line)
		}
	}
}

func supportFile(name string) string {
	return filepath.Join(*repository, "server/tests/compat/drill", name)
}

// system runs a program outside the hosts.
func system(program string, arguments ...string) {
	if output, err := exec.Command(program, arguments...).CombinedOutput(); err != nil {
		panic(fmt.Sprintf("%s %v: %v: %s", program, arguments, err, output))
	}
}
