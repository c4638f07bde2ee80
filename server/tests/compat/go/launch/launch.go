// Package launch runs member processes for the Go suites. The program is detcd, etcd or ../peer, which take the same flags.
package launch

import (
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Config describes a member.
type Config struct {
	Program, Name, DataDir, ClientURL, PeerURL string
	// ListenPeerURL is needed only if PeerURL is the address of a proxy.
	ListenPeerURL string
	// InitialCluster defaults to this member alone.
	InitialCluster string
	Flags          []string
	// Log receives the member's standard error, to which all three programs log.
	Log io.Writer
}

// Start starts the member. It does not wait until the member serves, because a cluster needs a quorum first.
func (c Config) Start() (*Process, error) {
	command := exec.Command(c.Program, "--name="+c.Name, "--data-dir="+c.DataDir,
		"--listen-client-urls="+c.ClientURL, "--advertise-client-urls="+c.ClientURL,
		"--listen-peer-urls="+cmp.Or(c.ListenPeerURL, c.PeerURL), "--initial-advertise-peer-urls="+c.PeerURL,
		"--initial-cluster="+cmp.Or(c.InitialCluster, c.Name+"="+c.PeerURL))
	command.Args = append(command.Args, c.Flags...)
	command.Stderr = c.Log
	return Run(command)
}

// Process is a child process.
type Process struct {
	*os.Process
	// Exited is closed when the process has exited.
	Exited <-chan struct{}
	status error
}

// Run starts any command. The child is killed if this process dies, so that a panic leaves no port in use.
func Run(command *exec.Cmd) (*Process, error) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := command.Start(); err != nil {
		return nil, err
	}
	exited := make(chan struct{})
	p := &Process{Process: command.Process, Exited: exited}
	go func() {
		p.status = command.Wait()
		close(exited)
	}()
	return p, nil
}

// The errors of Await.
var (
	ErrExited  = errors.New("the process exited")
	ErrTimeout = errors.New("the process was not ready in time")
)

// Await polls until isReady returns true.
func (p *Process) Await(timeout time.Duration, isReady func() bool) error {
	deadline := time.After(timeout)
	for !isReady() {
		select {
		case <-p.Exited:
			return ErrExited
		case <-deadline:
			return ErrTimeout
		case <-time.After(10 * time.Millisecond):
		}
	}
	return nil
}

// Stop sends SIGTERM and waits. It returns an error unless the exit status is 0.
func (p *Process) Stop() error {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	<-p.Exited
	return p.status
}

// Kill sends SIGKILL and waits. It does nothing if the process has exited.
func (p *Process) Kill() {
	_ = p.Process.Kill()
	<-p.Exited
}
