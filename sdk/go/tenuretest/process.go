//go:build unix

package tenuretest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"
)

const (
	arguments    = "dev --base-port 0 --temporary --replicas 1 --json --exit-with-parent --log-level warn"
	startTimeout = 30 * time.Second
	// maxOutputBytes is the most that is kept of each output of the server.
	maxOutputBytes = 64 << 10
)

// process is a running tenured. The exported fields are what it prints when it is ready.
type process struct {
	URLs, Endpoints []string
	DataDir         string

	command *exec.Cmd
	exited  chan struct{}
}

// limitedBuffer keeps the beginning of an output.
type limitedBuffer struct{ text []byte }

func (b *limitedBuffer) Write(data []byte) (int, error) {
	b.text = append(b.text, data[:min(len(data), maxOutputBytes-len(b.text))]...)
	return len(data), nil
}

func startProcess(binary string) (*process, error) {
	stdout, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	var stderr limitedBuffer
	p := &process{command: exec.Command(binary, strings.Fields(arguments)...), exited: make(chan struct{})}
	p.command.Stdout, p.command.Stderr, p.command.WaitDelay = writer, &stderr, time.Second
	p.command.SysProcAttr = processAttributes()
	started := make(chan error)
	go p.run(started)
	err = <-started
	writer.Close()
	if err != nil {
		stdout.Close()
		return nil, err
	}
	if err := p.readReady(stdout); err != nil {
		p.kill()
		stdout.Close()
		return nil, fmt.Errorf("%w (stderr: %q)", err, strings.TrimSpace(string(stderr.text)))
	}
	go func() {
		<-p.exited
		stdout.Close()
	}()
	return p, nil
}

// run starts the server, and waits for its exit.
func (p *process) run(started chan<- error) {
	defer close(p.exited)
	// Linux takes the end of this thread for the death of the parent.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := p.command.Start()
	if started <- err; err == nil {
		// The server always ends by a signal or a failure, which its output explains.
		_ = p.command.Wait()
	}
}

func (p *process) readReady(stdout *os.File) error {
	if err := stdout.SetReadDeadline(time.Now().Add(startTimeout)); err != nil {
		return err
	}
	line, err := bufio.NewReader(io.LimitReader(stdout, maxOutputBytes)).ReadString('\n')
	switch {
	case os.IsTimeout(err):
		return fmt.Errorf("it was not ready within %v", startTimeout)
	case line == "":
		return fmt.Errorf("it exited before it was ready")
	case json.Unmarshal([]byte(line), p) != nil || len(p.URLs) == 0 || len(p.Endpoints) == 0:
		p.DataDir = ""
		return fmt.Errorf("it printed %q instead of its endpoints", line)
	}
	return nil
}

// signal does nothing if the process has exited.
func (p *process) signal(signal syscall.Signal) { _ = p.command.Process.Signal(signal) }

func (p *process) kill() {
	p.signal(syscall.SIGKILL)
	<-p.exited
	// A leftover temporary directory is no reason to fail a test.
	_ = os.RemoveAll(p.DataDir)
}
