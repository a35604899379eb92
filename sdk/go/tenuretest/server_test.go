//go:build unix

package tenuretest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	tenure "tenure.dev/sdk/go"
)

// TestMain also serves as a test process that pauses its server and waits to be killed.
func TestMain(m *testing.M) {
	if os.Getenv("TEST_PAUSE_AND_WAIT") == "" {
		os.Exit(m.Run())
	}
	server, err := New()
	if err != nil {
		panic(err)
	}
	server.Pause()
	fmt.Println(server.Endpoints()[0], server.process.DataDir)
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func TestAServerIgnoresTheEnvironmentAndLeavesNothing(t *testing.T) {
	t.Setenv("TENURE_TOKEN_FILE", t.TempDir()+"/missing")
	server := Start(t)
	if _, err := server.Revoke(t.Context(), "a"); err == nil || !strings.Contains(err.Error(), "no holder") {
		t.Fatal("a missing lease was revoked:", err)
	}
	lease, err := server.Client().Acquire(t.Context(), "a", tenure.LeaseOptions{})
	if err != nil {
		t.Fatal(err)
	}
	server.Pause()
	server.Close()
	if _, err := os.Stat(server.process.DataDir); !os.IsNotExist(err) || lease.Err() == nil {
		t.Fatal("the data or the lease is left:", err)
	}
}

func TestAFailedStartSaysWhatToDo(t *testing.T) {
	for binary, words := range map[string]string{"no-such-tenured": "not found", "false": "exited", "echo": "instead"} {
		t.Setenv("TENURED", binary)
		_, err := New()
		if err == nil || !strings.Contains(err.Error(), words) || !strings.Contains(err.Error(), "set TENURED") {
			t.Errorf("%s: %v", binary, err)
		}
	}
}

func TestAPausedServerDiesWithTheTestProcess(t *testing.T) {
	child := exec.CommandContext(t.Context(), os.Args[0])
	child.Env = append(os.Environ(), "TEST_PAUSE_AND_WAIT=1")
	stdin, _ := child.StdinPipe()
	defer stdin.Close()
	stdout, _ := child.StdoutPipe()
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	line, _ := bufio.NewReader(stdout).ReadString('\n')
	address, dataDir, _ := strings.Cut(strings.TrimSpace(line), " ")
	defer os.RemoveAll(dataDir)
	connection, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	_, _ = child.Process.Kill(), child.Wait()
	_ = connection.SetReadDeadline(time.Now().Add(30 * time.Second))
	if _, err := io.Copy(io.Discard, connection); os.IsTimeout(err) {
		t.Fatal("the server is still there")
	}
}
