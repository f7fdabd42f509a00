// Package seeded has the switches of the seeded bugs.
//
// $SEEDED_BUGS names the bugs that are on, separated by commas. If $SEEDED_REACHED names a folder, each bug creates a
// file there when it is reached. A bug that is off does so too, so one run shows all bugs that a command reaches.
package seeded

import (
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

var (
	known   string // the names of all bugs, set by the linker
	enabled = strings.Split(os.Getenv("SEEDED_BUGS"), ",")
	folder  = os.Getenv("SEEDED_REACHED")
	reached sync.Map
)

func init() {
	for _, bug := range enabled {
		if bug != "" && !slices.Contains(strings.Split(known, ","), bug) {
			log.Fatalf("SEEDED_BUGS names the unknown bug %q: give some of %s", bug, known)
		}
	}
}

// Bug records that a bug is reached, and returns whether it is on. Call it only if the bug would change a decision.
func Bug(name string) bool {
	if _, recorded := reached.LoadOrStore(name, true); !recorded && folder != "" {
		if err := os.WriteFile(filepath.Join(folder, name), nil, 0o644); err != nil {
			log.Printf("cannot record that %s was reached: %v", name, err)
		}
	}
	return slices.Contains(enabled, name)
}
