package drill

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var markedBlock = regexp.MustCompile("(?s)<!-- runbook: (\\S+) -->\n *```sh\n(.*?)\n *```")

type manual struct {
	blocks   map[string]string
	executed map[string]bool
}

func readManual() *manual {
	m := &manual{blocks: map[string]string{}, executed: map[string]bool{}}
	for _, page := range must(filepath.Glob(*repository + "/docs/*.md")) {
		for _, match := range markedBlock.FindAllStringSubmatch(string(must(os.ReadFile(page))), -1) {
			m.blocks[match[1]] = match[2]
		}
	}
	return m
}

func (m *manual) block(name string) string {
	if m.blocks[name] == "" {
		panic("the manual has no block " + name)
	}
	m.executed[name] = true
	return m.blocks[name]
}

// checkCoverage verifies the list from which runbooks/run.sh knows the blocks that it need not execute.
func (m *manual) checkCoverage(list string) error {
	listed := strings.Fields(string(must(os.ReadFile(supportFile(list)))))
	if executed := slices.Sorted(maps.Keys(m.executed)); !slices.Equal(listed, executed) {
		return fmt.Errorf("drill/%s has %v, but the drill executed %v", list, listed, executed)
	}
	return nil
}

// paste executes a block, and keeps the manual's variables for later commands on that host, as a terminal would.
func (d *drill) paste(h *host, name string) {
	d.Helper()
	report("%s: %s", h.name, name)
	h.run(`trap 'declare -p ARCHIVE PUBLIC_KEY NAME HOST ${!ETCDCTL_@} >~/.variables 2>/dev/null' EXIT` + "\n" + d.manual.block(name))
}
