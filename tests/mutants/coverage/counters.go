// Saves the counters of the coverage in $COVERAGE_COUNTERS while etcd runs, because tests kill their nodes.
package main

import (
	"log"
	"os"
	"path/filepath"
	"runtime/coverage"
	"time"
)

func init() {
	if folder := os.Getenv("COVERAGE_COUNTERS"); folder != "" {
		go saveCounters(folder)
	}
}

func saveCounters(parent string) {
	folder, err := os.MkdirTemp(parent, "")
	if err != nil {
		log.Fatal(err)
	}
	for range time.Tick(250 * time.Millisecond) {
		outdated, _ := filepath.Glob(filepath.Join(folder, "covcounters.*"))
		if coverage.WriteCountersDir(folder) == nil {
			for _, path := range outdated {
				os.Remove(path)
			}
		}
	}
}
