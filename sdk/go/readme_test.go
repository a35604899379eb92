package tenure_test

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func readmeBlocks(language string) (blocks []string) {
	for _, block := range strings.Split(string(must(os.ReadFile("README.md"))), "```"+language+"\n")[1:] {
		source, _, _ := strings.Cut(block, "```")
		blocks = append(blocks, source)
	}
	return blocks
}

// inProject makes a project outside the checkout as the README says, and returns the output of a script in it.
func inProject(t *testing.T, dir, script string, files map[string]string) string {
	for name, source := range files {
		check(os.WriteFile(filepath.Join(dir, name), []byte(source), 0o600))
	}
	setup := strings.ReplaceAll(readmeBlocks("console")[0], "PATH", `"$CHECKOUT"`)
	command := exec.CommandContext(t.Context(), "sh", "-ec", setup+script)
	command.Dir, command.Env = dir, append(os.Environ(), "CHECKOUT="+must(filepath.Abs("../..")))
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return string(output)
}

func TestTheElectionOfTheReadmeRunsAndPassesItsTest(t *testing.T) {
	s := newStage(t)
	blocks, dir := readmeBlocks("go"), t.TempDir()
	files := map[string]string{"main.go": blocks[0], "main_test.go": blocks[1]}
	equal(t, strings.Contains(inProject(t, dir, "go build -o app; go test -v", files), "PASS: TestFailover"), true)
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		app := exec.CommandContext(t.Context(), filepath.Join(dir, "app"))
		app.Env = []string{"TENURE_URLS=" + s.URLs()[0]}
		output := bufio.NewReader(must(app.StdoutPipe()))
		check(app.Start())
		equal(t, strings.HasPrefix(must(output.ReadString('\n')), "working with token "), true)
		check(app.Process.Signal(signal))
		check(app.Wait())
		equal(t, must(s.other.Get(t.Context(), "scheduler")).State, "FREE")
	}
}

func TestTheOtherExamplesOfTheReadmeRun(t *testing.T) {
	t.Parallel()
	blocks := readmeBlocks("go")[2:]
	lastWords := []string{"node-1 is Ready", "step 3 with token", "stepping down", "shard 3 has drained\n"}
	equal(t, len(blocks), len(lastWords))
	for i, source := range blocks {
		output := inProject(t, t.TempDir(), "go run .", map[string]string{"main.go": source})
		if !strings.Contains(output, lastWords[i]) {
			t.Fatal(output)
		}
	}
}
